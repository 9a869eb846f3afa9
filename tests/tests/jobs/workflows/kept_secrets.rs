//! Secrets that reach later steps in kept files.

use super::{ended, one_node, relais, send, start};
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
