//! What a container gets from its node and from its image.

use super::{IMAGE, Podman, assert_failed, in_container, run};
use crate::jobs::workflows::{get, relais, send};
use serde_json::json;

#[test]
#[ignore = "needs root and podman"]
fn a_container_has_its_working_folder_and_the_mounts_that_the_node_allows() {
    let podman = Podman::new();
    podman.shell("mkdir models 'out, put' && echo weights > models/small");
    let cluster = podman.cluster_with(1, &[("RELAIS_CONTAINER_MOUNTS", podman.path("models:ro"))]);

    let mut spec = in_container("cp /in/small . && ! touch /in/new && grep ' /dev/shm .*size=98304k' /proc/mounts");
    spec["payload"]["cwd"] = json!(podman.path("out, put"));
    spec["payload"]["mounts"] = json!([podman.path("models:/in:ro")]);
    spec["payload"]["shm_size"] = json!("96MiB");
    let job = run(&cluster, spec);
    assert_eq!(job["state"], "succeeded", "{job}");
    assert_eq!(podman.shell("cat 'out, put/small'"), "weights\n");

    for (field, value, reason) in [
        ("cwd", json!(podman.path("missing")), "would be lost"),
        ("mounts", json!([podman.path("image")]), "--container-mounts"),
        ("command", json!(["no-such-tool"]), "`no-such-tool` is missing from the image"),
        ("command", json!(null), "no default command"),
    ] {
        let mut spec = in_container("true");
        spec["payload"][field] = value;
        assert_failed(&run(&cluster, spec), reason);
    }
}

#[test]
#[ignore = "needs root and podman"]
fn without_a_command_the_image_decides_what_runs_and_where() {
    let podman = Podman::new();
    podman.shell(
        r#"mkdir image/app && echo 'echo "$PWD $MODE"; [ -z "$RELAIS_SERVICE" ] || exec sleep 600' > image/app/main &&
        tar -C image -c . | podman import -c 'ENTRYPOINT ["/bin/sh"]' -c 'CMD ["main"]' -c 'WORKDIR /app' \
            -c 'ENV MODE=live' - localhost/app"#,
    );
    let cluster = podman.cluster(1);

    let said = relais(&cluster, 0, &["submit", "--follow", "--image", "localhost/app"]);
    assert!(said.contains("/app live"), "{said}");

    send(&cluster, "PUT", "services/app", &json!({"image": "localhost/app"}));
    cluster.until("a healthy service", |cluster| (get(cluster, "services/app")["healthy"] == 1).then_some(()));
    relais(&cluster, 0, &["services", "stop", "app", "--wait"]);
}

#[test]
#[ignore = "needs root and podman"]
fn a_container_of_another_user_gets_its_input_and_variables_with_several_lines() {
    let podman = Podman::new();
    let cluster = podman.cluster(1);
    let script = r#"echo \"$(id -u) $(cat) $(echo "$KEY" | wc -l)\" > "$RELAIS_RESULT_FILE""#;
    let payload = json!({"image": IMAGE, "command": ["sh", "-c", script], "user": "daemon", "stdin": "in", "env": {"KEY": "a\nb"}});

    let job = run(&cluster, json!({"kind": "exec", "payload": payload}));
    assert_eq!(job["result"], "1 in 2", "{job}");
}
