//! Containers and limits on a node as the package installs it: under systemd, and without root.

use relais_tests::packaged::Packaged;

/// Starts a node with these settings and the image `localhost/tools`.
fn with_image(settings: &str) -> Packaged {
    let node = Packaged::install();
    node.set("images = \"localhost/*\"");
    node.set(settings);
    node.start();
    node.run(
        "relais submit --follow --umask 022 -- sh -ec 'mkdir -p image/bin; cp /bin/busybox image/bin
            for name in sh dd sleep; do ln -s busybox image/bin/$name; done
            tar -C image -c . | podman import - localhost/tools'",
    );
    node
}

#[track_caller]
fn assert_fails(node: &Packaged, arguments: &str, reason: &str) {
    let said = node.run(&format!("! relais submit --wait {arguments} 2>&1"));
    assert!(said.contains(reason), "{arguments}: {said}");
}

#[test]
#[ignore = "needs the guest"]
fn memory_and_processes_are_limited_with_and_without_a_container() {
    let node = with_image("job_processes = 40");
    for place in ["", "--image localhost/tools"] {
        let take =
            |size| format!("{place} --memory 48MiB -- sh -c 'dd if=/dev/zero of=/dev/null bs={size} count=1; :'");
        node.run(&format!("relais submit --follow {}", take("30M")));
        assert_fails(&node, &take("90M"), "out of memory: used 48 MiB");

        let many = format!("{place} -- sh -c 'while [ $((n += 1)) -lt 80 ]; do sleep 600 & done'");
        assert_fails(&node, &many, "--job-processes");
    }
}

#[test]
#[ignore = "needs the guest"]
fn a_job_without_a_limit_dies_for_memory_and_the_node_lives() {
    let node = with_image("slots = 2");
    // A busy kernel can hold the node up for longer than the usual lease.
    node.run("relais cluster set lease=60s");
    let main_process = || node.run("systemctl show --property MainPID relais");
    let before = main_process();

    // An emulator needs many minutes to fill all memory. Huge pages take it away without a write, up to the last 600 MiB.
    node.run("awk '/^MemAvailable/ { print int($2 / 2048) - 300 }' /proc/meminfo > /proc/sys/vm/nr_hugepages");

    // Each process is smaller than the node.
    let greedy = "sh -c 'while :; do dd if=/dev/zero bs=16M count=1 | sleep 600 & sleep 0.1; done'";
    for place in ["", "--image localhost/tools"] {
        // Until the kernel kills the job, the node may answer too slowly for `--wait`.
        let id = node.run(&format!("relais submit -o quiet {place} -- {greedy}"));
        let show = format!("relais job {} -o json", id.trim());
        node.until(&format!("{show} | jq -r .state | grep -x failed"));

        let job = node.run(&show);
        assert!(job.contains("out of memory: the node's memory was exhausted"), "{job}");
    }
    node.run("echo 0 > /proc/sys/vm/nr_hugepages");
    assert_eq!(main_process(), before);
}

#[test]
#[ignore = "needs the guest"]
fn a_container_ends_with_its_killed_node_and_the_service_comes_back() {
    let node = with_image("slots = 2");
    node.run(
        "relais services set feed --image localhost/tools --health-command '[ $RELAIS_SERVICE = feed ]' \
         --health-timeout 1m --health-start-period 5m -- sleep 4321",
    );
    let is_healthy = "relais services show feed -o json | jq -e '.healthy == 1'";
    node.until(is_healthy);
    let first = node.run("pgrep -fx 'sleep 4321'");

    node.run("kill -KILL $(systemctl show --property MainPID --value relais)");
    node.until(&format!("pgrep -fx 'sleep 4321' | grep -vx {first}"));
    assert!(!node.succeeds(&format!("kill -0 {first}")));
    node.until(is_healthy);
}

#[test]
#[ignore = "needs the guest"]
fn the_node_starts_after_shares_and_users() {
    let node = Packaged::install();
    let after = node.run("systemctl show --property After relais");
    assert!(after.contains("remote-fs.target") && after.contains("nss-user-lookup.target"), "{after}");
}
