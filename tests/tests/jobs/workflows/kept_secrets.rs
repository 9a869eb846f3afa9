//! Secrets that reach later steps in kept files.

use super::{await_step, ended, one_node, relais, send, start, write};
use serde_json::json;

#[test]
fn a_later_step_masks_the_secrets_in_its_files() {
    let cluster = one_node();
    send(&cluster, "PUT", "secrets/scoped", &json!({"value": "Vt5-scoped-9Qw", "queues": ["vault"]}));
    send(&cluster, "PUT", "secrets/packed", &json!({"value": "Hn3-packed-7Lx"}));
    send(&cluster, "PUT", "secrets/region", &json!({"value": "north"}));
    send(&cluster, "PUT", "secrets/withheld", &json!({"value": "south", "queues": ["vault"]}));

    let show = |words: &str| format!(r#"echo "\"{words}\"" | tee "$RELAIS_RESULT_FILE""#);
    let definition = json!({"steps": {
        "login": {"queue": "vault", "env": {"A": {"secret": "scoped"}, "B": {"secret": "region"}},
            "run": "echo $A > token", "keep": ["token"]},
        "encode": {"needs": "login", "run": "base64 token > config; echo > token", "keep": ["config", "token"]},
        "decode": {"needs": "encode", "files": [{"path": "own", "content": "north"}],
            "run": show("$(base64 -d config) $(cat own)")},
        "items": {"needs": "encode", "for_each": [1, 2], "run": "base64 -d config"},

        "pack": {"queue": "vault", "for_each": [1], "env": {"A": {"secret": "packed"}, "B": {"secret": "withheld"}},
            "run": "echo $A | gzip > env.gz", "keep": ["env.gz"]},
        "unpack": {"needs": "pack", "run": show("$(gzip -dc env.gz) south")},
    }});
    let id = start(&cluster, &definition);
    let run = ended(&cluster, &id);

    assert_eq!(run["state"], "succeeded", "{run}");
    assert_eq!(run["steps"]["decode"]["result"], "*** north", "a secret that no kept file has changes nothing");
    assert_eq!(run["steps"]["unpack"]["result"], "*** south", "the attempt gets no secret of another queue");
    let output = relais(&cluster, 0, &["run", "w", "--follow"]);
    assert!(output.contains("***") && !output.contains("Vt5") && !output.contains("Hn3"), "{output}");
}

#[test]
fn rotating_a_secret_does_not_expose_the_artifacts_that_contain_it() {
    let cluster = one_node();
    write(&cluster, "store/other", "1");
    send(&cluster, "PUT", "connections/store", &json!({"type": "file", "path": cluster.folder().join("store")}));
    send(&cluster, "PUT", "secrets/key", &json!({"value": "Vt5-first-9Qw"}));

    let env = json!({"KEY": {"secret": "key"}});
    let gate = cluster.gate("rotated");
    let definition = json!({"keep_in": "store", "steps": {
        "small": {"env": env, "run": "echo $KEY > log; echo 42 > report", "keep": ["log", "report"]},
        "large": {"env": env, "run": "head -c 17000000 /dev/zero > dump; echo $KEY >> dump; echo 1 > score", "keep": ["dump", "score"]},
        "hold": {"needs": "small", "run": gate.wait()},
        "later": {"needs": "hold", "run": "echo copy of $(cat log) > copied", "keep": ["copied"]},
    }});
    let id = start(&cluster, &definition);
    await_step(&cluster, &id, "small", "succeeded");
    await_step(&cluster, &id, "large", "succeeded");
    send(&cluster, "PUT", "secrets/key", &json!({"value": "Hn3-second-7Lx"}));
    gate.open();
    let run = ended(&cluster, &id);
    assert_eq!(run["state"], "succeeded", "{run}");

    let on_call = send(&cluster, "POST", "tokens", &json!({"role": "run"}))["token"].take();
    let token_file = write(&cluster, "on-call.token", on_call.as_str().expect("a token"));
    let download = |step: &str, path: &str, code| {
        relais(&cluster, code, &["files", &format!("{id}/{step}"), path, "--token-file", &token_file])
    };
    assert!(download("small", "report", 0).contains("42"));
    assert!(download("large", "score", 0).contains('1'));
    for (step, path) in [("small", "log"), ("large", "dump"), ("later", "copied")] {
        assert!(download(step, path, 77).contains("secret"));
    }
}
