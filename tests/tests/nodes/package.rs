//! The Debian package, on machines with systemd: it is built, installed, started, upgraded and removed.

mod containers;
mod release_files;
mod upkeep;

use crate::interfaces::docs::page::Page;
use relais_tests::cluster::TestPermit;
use relais_tests::cluster::program::program;
use relais_tests::cluster::wait::until;
use relais_tests::machine::Machine;
use relais_tests::network_namespaces::Namespaces;
use relais_tests::packaged::guest_package;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// How long a part of the test may take on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// Lists all files of the package and of the node.
const TRACES: &str = "find /etc /home /opt /run /srv /usr /var -name '*relais*' | sort";

/// Builds the package of the program under test.
fn build(folder: &Path, revision: &str) -> PathBuf {
    let cargo_deb = Command::new(env!("CARGO")).args(["deb", "--version"]).output();
    assert!(cargo_deb.is_ok_and(|output| output.status.success()), "this needs `cargo install cargo-deb`");

    let package = folder.join(format!("relais_{revision}.deb"));
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/debian/build"))
        .args(["--no-build", "--fast", "--deb-revision", revision, "--output"])
        .arg(&package)
        .env("CARGO_TARGET_DIR", folder)
        .output()
        .expect("the script can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    package
}

fn boot(wires: &Namespaces) -> Vec<Machine> {
    let places = wires.places();
    std::thread::scope(|scope| {
        let boots = places.iter().enumerate().map(|(number, place)| {
            let name = format!("n{}", number + 1);
            scope.spawn(move || Machine::boot(&name, &place.under))
        });
        let boots: Vec<_> = boots.collect();
        boots.into_iter().map(|boot| boot.join().expect("a machine")).collect()
    })
}

#[test]
#[ignore = "long: needs root, cargo-deb and systemd-container"]
fn the_package_is_installed_started_upgraded_and_removed() {
    let _permit = TestPermit::shared();

    let wires = Namespaces::lay(3).unwrap_or_else(|why| panic!("this needs root and the package iproute2: {why}"));
    let folder = tempfile::tempdir().expect("a folder");
    fs::create_dir(folder.path().join("dist")).expect("a folder");
    fs::copy(program(), folder.path().join("dist/relais")).expect("a copy of the program");
    let [old, new] =
        ["1", "2"].map(|revision| guest_package(revision).unwrap_or_else(|| build(folder.path(), revision)));
    let machines = boot(&wires);

    let clean = machines[1].run(TRACES);
    for machine in &machines {
        [&old, &new].into_iter().for_each(|package| machine.receive(package));
        machine.run("dpkg --install /tmp/relais_1.deb");
        assert_eq!(
            machine.run("systemctl is-active relais || true").trim(),
            "inactive",
            "it may have to join a cluster"
        );
    }
    assert_eq!(machines[0].run("systemd-analyze verify relais.service 2>&1"), "");
    the_tutorial_works(&machines[0]);
    start_cluster(&machines, &wires);
    jobs_can_do_what_jobs_do(&machines[1]);
    an_upgrade_lets_jobs_finish(&machines[0], &machines[1]);
    a_node_starts_again_within_its_service(&machines[1]);
    a_printed_unit_runs_where_it_was_printed(&machines[2]);

    machines[1].run("dpkg --remove relais");
    assert!(machines[1].run("id relais && ls /var/lib/relais/data").contains("journal"), "remove keeps data and user");
    machines[1].run("dpkg --purge relais; ! id relais");
    assert_eq!(machines[1].run(TRACES), clean, "purge leaves nothing");

    machines[0].run("relais node delete n2 --yes");
    machines[1].run("dpkg --install /tmp/relais_2.deb");
    join(&machines[0], &machines[1..2]);
    jobs_can_do_what_jobs_do(&machines[1]);
}

/// Follows the tutorial as a user without root.
fn the_tutorial_works(machine: &Machine) {
    let page = Page::parse(include_str!("../../../docs/start/quickstart.md")).expect("valid test comments");
    let commands: String = page.blocks.iter().map(|block| block.code.as_str()).collect();
    let printed = machine.run(&format!(
        "useradd --create-home learner && cd ~learner && cat > tutorial.sh <<'END'
relais dev > dev.log 2>&1 &
trap \"kill $!; wait\" EXIT
until grep -q 'Ctrl-C stops all nodes' dev.log; do kill -0 $! || {{ cat dev.log; exit 1; }}; sleep 0.1; done
export RELAIS_ADDR=127.0.0.1:7700,127.0.0.1:7701,127.0.0.1:7702
cd \"$(mktemp -d)\"
{commands}END
su learner -c 'timeout {} bash -e tutorial.sh'",
        LIMIT.as_secs()
    ));
    for promised in ["we sold 7 items", "sales failed", "sales recovered"] {
        assert!(printed.contains(promised), "`{promised}` is not in:\n{printed}");
    }
}

/// Starts the node of the first machine, and lets the others join it.
fn start_cluster(machines: &[Machine], wires: &Namespaces) {
    // These machines have no route to other networks, from which the node could learn its address.
    let listen = wires.places()[0].quic;
    machines[0].run(&format!("echo 'listen = \"{listen}\"' >> /etc/relais/relais.toml"));
    // `systemctl` returns when the node serves.
    machines[0].run("systemctl enable --now relais && relais cluster status");
    join(&machines[0], &machines[1..]);
}

/// Lets `others` join the cluster of `first`, and waits until it has three nodes.
fn join(first: &Machine, others: &[Machine]) {
    let join = first.run("relais token create");
    let words: Vec<&str> = join.split_whitespace().collect();
    let ["relais", "start", "--join", address, "--token", token] = words[..] else { panic!("{join}") };
    for machine in others {
        machine.run(&format!(
            "cd /etc/relais
             sed -i 's/^# join = .*/join = \"{address}\"/; s/^# token = .*/token = \"{token}\"/' relais.toml
             printf '[labels]\nnode = \"%s\"\n' $(hostname) >> relais.toml
             systemctl enable --now relais"
        ));
    }
    until("three nodes", LIMIT, || {
        let nodes: Value = serde_json::from_str(&first.run("relais nodes -o json")).expect("JSON");
        let online = nodes["nodes"].as_array()?.iter().filter(|node| node["status"] == "online").count();
        (online == 3).then_some(())
    });
}

/// Installs the next version while a job runs that needs longer than the stop timeout.
fn an_upgrade_lets_jobs_finish(client: &Machine, upgraded: &Machine) {
    let script = "touch ~/started; sleep 8; touch ~/ended";
    let job = client.run(&format!("relais submit --require node=n2 -o quiet -- sh -c '{script}'"));
    until("the start of the job", LIMIT, || upgraded.run("ls ~relais").contains("started").then_some(()));
    let process = || upgraded.run("systemctl show --property MainPID relais");
    let before = process();
    upgraded.run("dpkg --install /tmp/relais_2.deb && ls ~relais/ended && relais cluster status");
    assert_ne!(process(), before, "the new version runs");
    assert!(upgraded.run("cat /etc/relais/relais.toml").contains("rl1."), "settings are kept");
    let job: Value = serde_json::from_str(&client.run(&format!("relais job -o json {job}"))).expect("JSON");
    assert_eq!((&job["state"], job["attempts"].as_array().map(Vec::len)), (&"succeeded".into(), Some(1)), "{job}");
}

/// `relais cluster upgrade` restarts nodes in this way.
fn a_node_starts_again_within_its_service(machine: &Machine) {
    let service = || machine.run("systemctl show --property MainPID,ActiveState relais");
    let starts = || machine.run("grep -o '\"incarnation\": *[0-9]*' /var/lib/relais/data/node.json");
    let before = (service(), starts());
    machine.run("kill -USR2 $(systemctl show --property MainPID --value relais)");
    until("the next start", LIMIT, || (starts() != before.1).then_some(()));
    until("its API", LIMIT, || machine.run("relais cluster status || true").contains("running").then_some(()));
    jobs_can_do_what_jobs_do(machine);
    assert_eq!(service(), before.0);
}

/// Runs a job that needs rights which a service can easily lack.
fn jobs_can_do_what_jobs_do(machine: &Machine) {
    // `passwd` reads a file that only root can read.
    let script = "set -e; id -un; touch ~/here /tmp/there; passwd --status; cat /proc/self/cgroup";
    let said = machine.run(&format!("relais submit --follow --require node=$(hostname) -- sh -c '{script}'"));
    for word in ["relais", "relais L", "relais.service"] {
        assert!(said.contains(word), "{said}");
    }
}

/// Starts another node by the unit that it prints.
fn a_printed_unit_runs_where_it_was_printed(machine: &Machine) {
    machine.run("useradd ops && mkdir /srv/here && chown ops /srv/here");
    let command = "RELAIS_NAME=other relais start --http 127.0.0.1:7701 --listen 127.0.0.1:7801 --print-unit";
    machine.run(&format!("cd /srv/here && su ops -c '{command}' > /etc/systemd/system/here.service"));
    assert_eq!(machine.run("systemd-analyze verify here.service 2>&1"), "");
    machine.run("systemctl start here && ls /srv/here/relais-data/journal");
    let said = machine.run("RELAIS_ADDR=127.0.0.1:7701 relais submit --follow -- id -un");
    assert!(said.contains("ops"), "{said}");
    assert!(machine.run("RELAIS_ADDR=127.0.0.1:7701 relais nodes").contains("other"));
    machine.run("systemctl stop here");
}
