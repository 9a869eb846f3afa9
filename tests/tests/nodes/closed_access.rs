//! A cluster is closed to other local users without any setup, and never opens again once it has had a token.

use relais_tests::cluster::program::program;
use relais_tests::cluster::{Cluster, Options};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

const NOBODY: u32 = 65_534;

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[test]
#[ignore = "needs root"]
fn another_local_user_needs_a_token() {
    let cluster = Cluster::start(1, Options::default());
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().expect("a folder");
    fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).expect("a mode");
    fs::copy(program(), folder.path().join("relais")).expect("a copy");
    let submit_as_nobody = |token: &str| {
        let mut command = Command::new(folder.path().join("relais"));
        command.args(["submit", "--wait", "--", "true"]).uid(NOBODY).gid(NOBODY).current_dir("/").env_clear();
        command.env("RELAIS_ADDR", node.http.to_string()).env("RELAIS_TOKEN", token).output().expect("it starts")
    };

    let refused = submit_as_nobody("");
    assert!(refused.status.code() == Some(77) && said(&refused).contains("relais token create"), "{}", said(&refused));
    assert!(node.relais(&["submit", "--wait", "--", "true"]).status.success());

    let token = node.relais(&["token", "create", "--role", "submit", "-o", "quiet"]).stdout;
    let allowed = submit_as_nobody(String::from_utf8_lossy(&token).trim());
    assert!(allowed.status.success(), "{}", said(&allowed));
}

#[test]
fn revoking_the_last_token_keeps_the_cluster_closed() {
    let mut cluster = Cluster::start(1, Options::default());
    let run = |cluster: &Cluster, arguments: &[&str], token: &str| {
        let mut command = Command::new(program());
        command.args(arguments).env("RELAIS_ADDR", cluster.nodes[0].http.to_string()).env("RELAIS_TOKEN", token);
        command.output().expect("it starts")
    };
    let create = |cluster: &Cluster| {
        let created = run(cluster, &["token", "create", "--role", "admin", "--name", "ops", "-o", "quiet"], "");
        created.status.success().then(|| String::from_utf8_lossy(&created.stdout).trim().to_owned())
    };

    let token = create(&cluster).expect("the first token");
    assert!(run(&cluster, &["token", "revoke", "ops"], &token).status.success());
    assert_eq!(run(&cluster, &["jobs"], "").status.code(), Some(77));

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.until("a refusal", |cluster| {
        let code = run(cluster, &["jobs"], "").status.code();
        assert_ne!(code, Some(0));
        (code == Some(77)).then_some(())
    });

    // The owner of the data directory can still get in.
    let token = cluster.until("a new token", |cluster| create(cluster));
    assert!(run(&cluster, &["jobs"], &token).status.success());
}
