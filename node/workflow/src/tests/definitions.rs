//! Mistakes in definitions.

use super::read;
use relais_spec::job::hash;
use serde_json::{Value, json};

/// Checks that the step `b` is refused beside the valid steps `alpha` and `many`.
#[track_caller]
fn refused(step: &Value, pointer: &str, words: &str) {
    let steps = json!({"alpha": {"run": "true"}, "many": {"for_each": "${{ [1] }}", "run": "true"}, "b": step});
    let said = read(&steps).expect_err(&step.to_string());
    assert!(said.starts_with(&format!("/steps/b{pointer}")) && said.contains(words), "{step}: {said}");
}

#[test]
fn a_wrong_name_gets_the_nearest_right_one() {
    refused(&json!({"run": "true", "needs": ["alpah"]}), "/needs", "`alpha`");
    refused(&json!({"run": "true", "neds": ["alpha"]}), "/neds", "`needs`");
    refused(&json!({"run": "true", "needs": {"alpha": "finshed"}}), "/needs", "`finished`");
    refused(&json!({"run": "true", "env": {"A": "${{ params.regoin }}"}}), "/env/A", "`region`");
    refused(&json!({"run": "true", "env": {"A": "${{ run.dte }}"}}), "/env/A", "`date`");
}

#[test]
fn a_step_sees_only_the_steps_before_it() {
    for expression in ["steps.alpha.result", "steps['alpha'].result"] {
        refused(
            &json!({"run": "true", "env": {"A": format!("${{{{ {expression} }}}}")}}),
            "/env/A",
            "add it to `needs`",
        );
    }
    refused(&json!({"run": "true", "needs": ["many"], "env": {"A": "${{ steps.many.result }}"}}), "/env/A", "results");
    refused(&json!({"run": "true", "env": {"A": "${{ item }}"}}), "/env/A", "item");
}

#[test]
fn a_shell_must_fit_its_step() {
    refused(&json!({"run": "true", "shell": "bsh"}), "/shell", "no shell `bsh`");
    refused(&json!({"command": ["true"], "shell": "bash"}), "/shell", "with `run`");
    refused(&json!({"run": "#!/usr/bin/perl\n1", "shell": "bash"}), "/shell", "`perl`");
    refused(&json!({"run": "#!/usr/bin/perl\n${{ params.region }}"}), "/run", "`env`");
}

#[test]
fn a_cycle_is_spelt_out() {
    let steps = json!({"a": {"run": "true", "needs": ["b"]}, "b": {"run": "true", "needs": ["a"]}});
    let said = read(&steps).expect_err("a cycle");
    assert!(said.contains("a needs b needs a") || said.contains("b needs a needs b"), "{said}");
}

#[test]
fn wrong_types_are_found_before_a_run() {
    refused(&json!({"run": "true", "if": "params.count > 1"}), "/if", "expected a boolean");
    refused(&json!({"run": "true", "if": "${{ params.region > 50 }}"}), "/if", "a string and a number");
    refused(&json!({"run": "true", "for_each": "${{ params.region }}"}), "/for_each", "a list");
    refused(&json!({"run": "true", "timeout": "soon"}), "/timeout", "");
    refused(&json!({"run": "true", "command": ["true"]}), "", "exactly one of");
    refused(&json!({"run": "true", "keep": ["../x"]}), "/keep/0", "");
}

#[test]
fn a_value_chooses_no_code_host_or_right() {
    const VALUE: &str = "${{ params.region }}";
    refused(&json!({"run": format!("echo {VALUE}")}), "/run", "`env`");
    refused(&json!({"command": [VALUE]}), "/command/0", "the program");
    for before in
        [&["sh", "-c"][..], &["/bin/bash", "-eo", "pipefail", "-c"], &["python3.11", "-c"], &["ssh", "a"], &["env"]]
    {
        let command = [before, &[VALUE]].concat();
        refused(&json!({"command": command}), "/command", "would run as code");
    }
    refused(&json!({"command": ["sh"], "stdin": VALUE}), "/stdin", "would run as code");
    refused(&json!({"run": "true", "env": {"A": {"secret": VALUE}}}), "/env/A", "secret");
    refused(&json!({"http": {"url": format!("https://example.org{VALUE}")}}), "/http/url", "the host");
    for field in ["user", "queue", "cwd"] {
        refused(&json!({"run": "true", field: VALUE}), &format!("/{field}"), "can't contain an expression");
    }
    let allowed = json!({"a": {"command": ["sh", "-c", "echo \"$1\" '{{.Names}}'", "script", VALUE]}});
    assert_eq!(read(&allowed).map(drop), Ok(()));
}

#[test]
fn a_folder_to_watch_is_checked() {
    let errors = |params: &Value, files: &Value| {
        let text = json!({"workflow": "w", "params": params, "on": {"files": files}, "steps": {"a": {"run": "true"}}});
        crate::check(text.to_string().as_bytes(), None)
            .err()
            .map(|error| crate::definition::summary(error.errors_under("")))
    };
    let file = json!({"file": {}});
    assert_eq!(errors(&file, &json!({"connection": "share", "modified": {"since": "2026-01-01T00:00:00Z"}})), None);
    for (params, files, words) in [
        (&json!({}), json!({"connection": "share"}), "/on/files: requires a parameter"),
        (&json!({"file": {}, "day": {}}), json!({"connection": "share"}), "/on/files/params/day: is missing"),
        (&json!({"file": {"type": "date"}}), json!({"connection": "share"}), "must be a string"),
        (&file, json!({"path": "in/"}), "/on/files/connection"),
        (&file, json!({"connection": "share", "path": "../in"}), "/on/files/path"),
        (&file, json!({"connection": "share", "path": "{date}/"}), "placeholder"),
        (&file, json!({"connection": "share", "quite": "1s"}), "`quiet`"),
        (&file, json!({"connection": "share", "quiet": "1h"}), "/on/files/quiet"),
        (&file, json!({"connection": "share", "every": "0s"}), "/on/files/every"),
        (&file, json!({"connection": "share", "modified": {"since": "1d"}}), "/on/files/modified"),
    ] {
        let said = errors(params, &files).unwrap_or_default();
        assert!(said.contains(words), "{files}: {said}");
    }
}

#[test]
fn two_steps_cannot_take_the_same_new_rows() {
    let export = |path: &str| {
        let from = json!({"connection": "db", "table": "t", "since": {"column": "id"}});
        json!({"copy": {"from": from, "to": {"path": path, "format": "csv"}}})
    };
    assert!(read(&json!({"a": export("x/"), "b": export("y/")})).is_ok());
    assert!(read(&json!({"a": export("x/"), "b": export("x/")})).expect_err("a twin").contains("same new data as `a`"));
}

#[test]
fn a_step_does_the_same_when_its_files_become_a_set() {
    let step_with = |files: Value| {
        let own = json!({"run": "ls", "files": [{"path": "a", "content": "own"}]});
        let text = json!({"workflow": "w", "defaults": {"files": files}, "steps": {"s": own}}).to_string();
        crate::check(text.as_bytes(), None).unwrap().definition.steps.remove(0)
    };
    let listed = step_with(json!([{"path": "a", "content": "1"}, {"path": "b", "content": "2"}]));
    for (second, is_same) in [(b"2", true), (b"3", false)] {
        let list = format!("{} 644 1 a\n{} 644 1 b\n", hash(b"1"), hash(second));
        let with_set = step_with(json!([{"path": ".", "size": list.len(), "sha256": hash(list.as_bytes())}]));
        assert_eq!(listed.does_the_same(&with_set), is_same);
    }
}

#[test]
fn all_mistakes_are_reported_in_the_first_round() {
    let steps = json!({
        "Bad": {"run": "true"},
        "slow": {"run": "true", "timeout": "soon", "retry": "often"},
        "login": {"run": "true", "env": {"A": "${{ secrets.shop }}"}},
    });
    let mistakes = read(&steps).map(drop).unwrap_err();

    for words in ["/steps/Bad", "/steps/slow/timeout", "/steps/slow/retry", "{secret: shop}"] {
        assert!(mistakes.contains(words), "{words}: {mistakes}");
    }
    assert!(!mistakes.contains("invalid type"), "{mistakes}");
}
