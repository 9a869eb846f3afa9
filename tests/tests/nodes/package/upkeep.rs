//! What an administrator does to a packaged node: upgrade it, restore it, and move a system crontab to it.

use relais_tests::packaged::Packaged;

#[test]
#[ignore = "needs the guest"]
fn an_upgrade_ends_a_job_that_takes_too_long_and_starts_the_new_version() {
    let node = Packaged::install();
    node.start();
    let script = r#"[ ! -e ~/saved ] || exit 0; trap "touch ~/saved; exit" TERM; touch ~/began; sleep 9000 & wait"#;
    let job = node.run(&format!("relais submit -o quiet -- sh -c '{script}'"));
    node.run("relais services set web -- sleep 9001");
    node.until("test -e ~relais/began && pgrep -fx 'sleep 9001'");

    let said = node.run("RELAIS_UPGRADE_WAIT=3s timeout 400 dpkg --install $GUEST_PACKAGES/relais_2.deb");
    assert!(said.contains("get SIGTERM"), "{said}");
    node.run("systemctl is-active relais && test -e ~relais/saved");
    node.run(&format!("relais wait {job}"));
    node.until("pgrep -fx 'sleep 9001'");
}

#[test]
#[ignore = "needs the guest"]
fn an_upgrade_fails_if_the_new_version_does_not_start() {
    let node = Packaged::install();
    node.start();
    node.set("unknown_setting = 1");

    let said = node.run("! dpkg --install $GUEST_PACKAGES/relais_2.deb 2>&1");
    assert!(said.contains("has NOT started"), "{said}");

    node.run(
        "sed -i /unknown_setting/d /etc/relais/relais.toml; systemctl reset-failed relais; dpkg --configure relais",
    );
    node.start();
}

#[test]
#[ignore = "needs the guest"]
fn the_unit_opens_what_root_has_restored_and_verified() {
    let node = Packaged::install();
    node.start();
    let job = node.run("relais submit -o quiet -- true");
    node.run(
        "cd $(mktemp -d)
         echo 'a long passphrase' > passphrase
         relais backup saved --passphrase-file passphrase
         systemctl stop relais
         rm -r /var/lib/relais/data
         relais restore saved --passphrase-file passphrase --data-dir /var/lib/relais/data
         relais journal verify --data-dir /var/lib/relais/data",
    );
    assert_eq!(node.run("find /var/lib/relais/data ! -user relais"), "");

    node.start();
    node.run(&format!("relais wait {job}"));
}

#[test]
#[ignore = "needs the guest"]
fn a_system_crontab_gets_a_warning_until_the_node_runs_as_root() {
    let apply = "cd $(mktemp -d)
        echo '5 1 1 1 * backup id -un > /tmp/ran-as' | relais import crontab --system - > cron.yaml
        relais apply cron.yaml 2>&1";
    let node = Packaged::install();
    node.start();
    let said = node.run(apply);
    assert!(said.contains("no node can run this job as `backup`"), "{said}");

    node.set(r#"job_users = "relais,backup""#);
    node.run(
        r"systemctl stop relais
          mkdir -p /etc/systemd/system/relais.service.d
          printf '[Service]\nUser=root\n' > /etc/systemd/system/relais.service.d/override.conf
          systemctl daemon-reload",
    );
    node.start();
    node.run("relais schedules trigger $(relais schedules -o quiet) --wait");
    assert_eq!(node.run("cat /tmp/ran-as"), "backup\n");
    let said = node.run(apply);
    assert!(!said.contains("no node can"), "{said}");
}
