//! Two teams on an isolated node. `isolation/teams.sh` has the checks, for a plain node and for that of the package.

use relais_tests::cluster::program::program;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::packaged::Packaged;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const CHECKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nodes/isolation/teams.sh");
/// Every Debian has these users.
const USERS: &str = "games,backup,nobody";

fn with_job_users() -> Options {
    Options { slots: 4, env: vec![(0, "RELAIS_JOB_USERS", USERS.to_owned())], ..Options::default() }
}

#[test]
#[ignore = "needs root"]
fn a_team_reads_nothing_of_the_node_or_of_another_team() {
    let cluster = Cluster::start(1, with_job_users());
    let node = &cluster.nodes[0];

    let mut checks = Command::new("sh");
    checks.arg(CHECKS).env("PROGRAM", program()).env("DATA", &node.data_dir);
    let output = checks.env("RELAIS_ADDR", node.http.to_string()).output().expect("a shell");
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), node.log());
}

#[test]
#[ignore = "needs root"]
fn a_node_whose_data_a_job_could_replace_is_not_isolated() {
    let shared = tempfile::tempdir_in("/tmp").unwrap();
    fs::set_permissions(&shared, Permissions::from_mode(0o777)).unwrap();
    let cluster = Cluster::start(1, Options { data_dirs: vec![(0, shared.path().join("data"))], ..with_job_users() });
    let node = &cluster.nodes[0];

    cluster.until("the reason in the log", |_| node.log().contains("user `games` can modify").then_some(()));
    let listed = cluster.until("the list of nodes", |_| node.read("/v1/nodes")).to_string();
    assert!(listed.contains("relais/users") && !listed.contains("relais/isolated"), "{listed}");
}

#[test]
#[ignore = "needs the guest"]
fn the_set_up_of_the_package_keeps_teams_apart() {
    let node = Packaged::install();
    node.start();

    node.set(&format!("job_users = '{USERS}'\nslots = 4\nimages = 'localhost/*'\ncontainer_mounts = '/tmp'"));
    node.run(
        "relais cluster set lease=60s
         systemctl stop relais
         mkdir -p /etc/systemd/system/relais.service.d
         ln -s /usr/share/relais/isolated.conf /etc/systemd/system/relais.service.d/
         systemctl daemon-reload

         cd $(mktemp -d) && chmod 755 . && mkdir bin && cp /bin/busybox bin
         for name in sh cat grep; do ln -s busybox bin/$name; done
         tar -c . | podman import - localhost/teams",
    );
    node.start();
    node.run(&format!("PROGRAM=/usr/bin/relais DATA=/var/lib/relais/data IMAGE=localhost/teams sh '{CHECKS}'"));
}
