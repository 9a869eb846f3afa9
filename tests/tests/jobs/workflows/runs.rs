//! How runs go on, fail, are continued and are cancelled.

use super::{await_step, ended, get, id_of, one_node, relais, send, start, states, write};
use serde_json::{Value, json};
use std::fs;

#[test]
fn the_examples_run() {
    let cluster = one_node();
    let example = |name: &str| format!("{}/../docs/examples/{name}.yaml", env!("CARGO_MANIFEST_DIR"));
    let said = relais(&cluster, 0, &["run", &example("words"), "-p", "text=a $(id) a", "--follow"]);
    assert!(said.contains("7 letters") && said.contains("complain skipped"), "{said}");
    assert_eq!(get(&cluster, "workflows")["workflows"], json!([]), "a file that is tried is not stored");

    relais(&cluster, 0, &["apply", &example("release")]);
    assert!(relais(&cluster, 0, &["run", "release", "-p", "version=1", "--follow"]).contains("shipped 1 to staging"));
    for (answer, end) in [
        ("approve", "succeeded: build succeeded, check succeeded, clean_up succeeded, ship succeeded"),
        ("reject", "failed: build succeeded, check failed, clean_up succeeded, ship skipped"),
    ] {
        let id = relais(&cluster, 0, &["run", "release", "-p", "version=2", "-p", "target=production"]);
        await_step(&cluster, id.trim(), "check", "waiting");
        relais(&cluster, 0, &[answer, id.trim(), "check"]);
        assert!(relais(&cluster, 1, &["approve", id.trim(), "check"]).contains("can no longer be approved"));
        assert_eq!(states(&ended(&cluster, id.trim())), end);
    }
}

#[test]
fn a_continued_run_repeats_only_what_has_failed() {
    let cluster = one_node();
    let log = write(&cluster, "log", "");
    let definition = |last: &str| {
        json!({"defaults": {"env": {"LOG": log}}, "steps": {
            "first": {"run": r#"echo first >> "$LOG"; echo kept > file"#, "keep": ["file"]},
            "parts": {"needs": ["first"], "for_each": [1, 2, 2, 3], "env": {"N": "${{ item }}"},
                "run": r#"echo $N >> "$LOG"; test $N != 3 -o -e "$LOG.ok"; echo $N > "$RELAIS_RESULT_FILE""#},
            "load": {"needs": ["parts"], "env": {"ALL": "${{ steps.parts.results }}"},
                "run": format!(r#"grep kept file; echo "$ALL" > "$RELAIS_RESULT_FILE"; {last}"#)},
            "alarm": {"needs": {"load": "failed"}, "run": r#"echo alarm >> "$LOG""#},
        }})
    };
    let done = || {
        let mut lines: Vec<_> = fs::read_to_string(&log).expect("the log").lines().map(str::to_owned).collect();
        fs::write(&log, "").expect("the log");
        lines.sort();
        lines.join(" ")
    };
    let id = start(&cluster, &definition("false"));
    let run = ended(&cluster, &id);
    assert_eq!(states(&run), "failed: alarm succeeded, first succeeded, load skipped, parts failed");
    assert!(run["error"].as_str().is_some_and(|why| why.contains("1 of 4 items failed; item 3")), "{run}");
    assert_eq!(done(), "1 2 2 3 alarm first");

    write(&cluster, "log.ok", "");
    send(&cluster, "PUT", "workflows/w", &definition("true"));
    let again = |options: &[&str]| {
        relais(&cluster, 0, &[&["retry", &id], options].concat());
        ended(&cluster, &id)
    };
    assert_eq!(
        states(&again(&["--original"])),
        "failed: alarm succeeded, first succeeded, load failed, parts succeeded"
    );
    assert_eq!(done(), "3 alarm");
    let run = again(&["--latest"]);
    assert_eq!(states(&run), "succeeded: alarm skipped, first succeeded, load succeeded, parts succeeded");
    assert_eq!((&run["steps"]["load"]["result"], done()), (&json!([1, 2, 2, 3]), String::new()));
    assert!(relais(&cluster, 1, &["retry", &id]).contains("already succeeded"));
    assert_eq!((&again(&["--from", "parts"])["state"], done()), (&json!("succeeded"), "1 2 2 3".to_owned()));
}

#[test]
fn a_step_that_passes_on_less_than_it_should_fails() {
    let cluster = one_node();
    let steps = json!({
        "none": {"for_each": [], "run": "false"},
        "no_file": {"run": "true", "keep": ["report.html"]},
        "no_json": {"run": r#"echo '{"rows":' > "$RELAIS_RESULT_FILE""#},
        "rows": {"run": r#"echo '{"rows": 1}' > "$RELAIS_RESULT_FILE""#},
        "typo": {"needs": ["rows"], "env": {"N": "${{ steps.rows.result.rwos }}"}, "run": "true"},
        "unanswered": {"approval": {"text": "Now?", "timeout": "100ms"}},
    });
    let run = ended(&cluster, &start(&cluster, &json!({"steps": steps})));
    let expected = "no_file failed, no_json failed, none succeeded, rows succeeded, typo failed, unanswered failed";
    assert_eq!((states(&run), &run["steps"]["none"]["results"]), (format!("failed: {expected}"), &json!([])));
    for (step, words) in [("no_file", "report.html"), ("no_json", "JSON"), ("typo", "`rows`")] {
        assert!(run["steps"][step]["reason"].as_str().is_some_and(|why| why.contains(words)), "{run}");
    }
}

#[test]
fn a_cancel_lets_the_clean_up_run_and_a_second_one_stops_it() {
    let cluster = one_node();
    let steps = json!({
        "work": {"run": "exec sleep 600"},
        "next": {"needs": ["work"], "run": "true"},
        "tidy": {"needs": {"next": "finished"}, "run": "exec sleep 600"},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    for step in ["work", "tidy"] {
        await_step(&cluster, &id, step, "running");
        relais(&cluster, 0, &["cancel", &id]);
    }
    assert_eq!(states(&ended(&cluster, &id)), "cancelled: next skipped, tidy cancelled, work cancelled");
}

#[test]
fn a_value_that_looks_like_a_secret_or_a_command_stays_text() {
    let cluster = one_node();
    send(&cluster, "PUT", "secrets/db", &json!({"value": "\"the password\""}));
    let echo = r#"printf %s "$V" > "$RELAIS_RESULT_FILE""#;
    let steps = json!({
        "a": {"env": {"V": "${{ params.text }}"}, "run": echo},
        "b": {"needs": ["a"], "env": {"V": "${{ steps.a.result }}"}, "run": echo},
        "c": {"needs": ["a"], "for_each": "${{ [steps.a.result] }}", "env": {"V": "${{ item }}"}, "run": echo},
    });
    send(&cluster, "PUT", "workflows/w", &json!({"params": {"text": {"type": "string"}}, "steps": steps}));
    for value in [json!({"secret": "db"}), json!(["$(id) ${{ 1 }} '; exit 1"])] {
        let run = send(&cluster, "POST", "workflows/w:run", &json!({"params": {"text": value.to_string()}}));
        let steps: &Value = &ended(&cluster, &id_of(&run))["steps"];
        assert_eq!((&steps["b"]["result"], &steps["c"]["results"][0]), (&value, &value), "{steps}");
    }
}

#[test]
#[ignore = "long: it waits a minute for a pass of the retention"]
fn the_steps_of_an_open_run_outlive_the_retention() {
    let cluster = one_node();
    send(&cluster, "PATCH", "cluster/settings", &json!({"retention": "1s"}));
    let steps = json!({
        "a": {"for_each": [4], "run": r#"echo 4 > "$RELAIS_RESULT_FILE"; echo kept > file"#, "keep": ["file"]},
        "b": {"needs": ["a"], "approval": {"text": "Now?"}},
        "c": {"needs": ["b"], "env": {"N": "${{ steps.a.results[0] }}"}, "run": "test $N = 4; grep kept file"},
        "d": {"needs": ["c"], "approval": {"text": "Now?"}},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    await_step(&cluster, &id, "b", "waiting");
    send(&cluster, "DELETE", "workflows/w", &Value::Null);
    let later = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));
    cluster.until("a later job to be deleted", |cluster| cluster.nodes[0].job(&later).is_none().then_some(()));
    relais(&cluster, 0, &["approve", &id, "b"]);
    await_step(&cluster, &id, "d", "waiting");
    relais(&cluster, 0, &["approve", &id, "d"]);
    cluster.until("the run and its steps to be deleted", |cluster| cluster.nodes[0].jobs().is_empty().then_some(()));
}
