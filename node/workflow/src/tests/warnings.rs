//! Definitions that could succeed without their work. They are rejected if that does harm, and otherwise get a warning.

use serde_json::{Value, json};

/// Returns the warnings of a workflow with these steps, one in each line.
fn warnings(steps: &Value) -> String {
    let params = json!({"size": {"choices": ["small", "large"]}, "count": {"type": "integer"}, "tag": {}, "dry": {"type": "boolean"}});
    let text = json!({"workflow": "w", "params": params, "steps": steps}).to_string();
    let valid = crate::check(text.as_bytes(), None).expect(&text);
    valid.warnings.iter().map(|one| format!("{}: {}\n", one.pointer, one.detail)).collect()
}

/// Checks for one warning with these words, or for none if they are empty.
#[track_caller]
fn warns(steps: &Value, words: &str) {
    let said = warnings(steps);
    assert!(said.contains(words) && said.lines().count() == usize::from(!words.is_empty()), "{steps}: {said}");
}

/// Checks for one error with these words, or for a definition without findings if they are empty.
#[track_caller]
fn rejects(steps: &Value, words: &str) {
    if words.is_empty() {
        return warns(steps, "");
    }
    let text = json!({"workflow": "w", "params": {"dry": {"type": "boolean"}}, "steps": steps}).to_string();
    let errors = crate::check(text.as_bytes(), None).expect_err(&text).errors_under("");
    assert!(errors.len() == 1 && errors[0].detail.contains(words), "{steps}: {errors:?}");
}

#[test]
fn a_plain_need_for_an_optional_step_is_rejected() {
    for (needs, words) in [
        (json!("announce"), "`needs: {announce: ran}`"),
        (json!(["announce"]), "`needs: {announce: succeeded}`"),
        (json!({"announce": "ran"}), ""),
        (json!({"announce": "succeeded"}), ""),
    ] {
        rejects(
            &json!({"announce": {"run": "true", "allow_failure": true}, "send": {"needs": needs, "run": "true"}}),
            words,
        );
    }
}

#[test]
fn a_placeholder_of_another_tool_is_rejected_unless_it_is_quoted() {
    let copy = |path: &str| json!({"copy": {"from": {"path": "/a/"}, "to": {"path": path}}});
    for (step, words) in [
        (copy("/days/{{ ds }}/"), "`${{ run.date }}`"),
        (copy("/days/{{ day }}/"), "{{ day }}"),
        (json!({"run": "load --day {{ ds }}"}), "`${{ run.date }}`"),
        (copy("/days/{date}/"), ""),
        (json!({"run": "load \"$DAY\"", "env": {"DAY": "${{ '{{ ds }}' }}"}, "description": "Was {{ ds }}"}), ""),
        (json!({"run": "docker ps --format '{{.ID}}'"}), ""),
    ] {
        rejects(&json!({"a": step}), words);
    }
}

#[test]
fn a_path_around_an_approval_is_rejected() {
    for (mut pay, words) in [
        (json!({"needs": ["mail"]}), "`needs: {mail: ran}`"),
        (json!({"needs": {"mail": "ran"}}), ""),
        (json!({"needs": {"mail": "finished"}}), "`sign` is rejected, or if the run is cancelled"),
        (json!({"needs": {"sign": "ran"}}), "`sign` is rejected;"),
        (json!({"needs": {"mail": "finished"}, "if": "${{ steps.sign.state != 'failed' }}"}), "is still pending"),
        (json!({"needs": {"mail": "finished"}, "if": "${{ params.dry and steps.sign.state == 'succeeded' }}"}), ""),
        (json!({"needs": {"mail": "finished", "sign": "succeeded"}}), ""),
        (json!({"needs": {"mail": "finished"}, "without_approval": true}), ""),
        (json!({"needs": {"sign": "failed"}}), ""),
    ] {
        pay["run"] = json!("true");
        let sign = json!({"approval": {"text": "Pay?"}, "allow_failure": true});
        rejects(
            &json!({"sign": sign, "mail": {"needs": "sign", "run": "true", "allow_failure": true}, "pay": pay}),
            words,
        );
    }
}

#[test]
fn a_condition_that_is_decided_before_the_run_is_named() {
    for (condition, words) in [
        ("params.size != 'big'", "`choices`"),
        ("'big' == params.size", "`choices`"),
        ("params.size not in ['small', 'larg']", "\"larg\" never"),
        ("params.dry in ['true']", "a boolean"),
        ("params.tag | lower == 'Main'", "lowercase"),
        ("steps.a.state in ['succeeded', 'skiped']", "`skipped`"),
        ("steps.a.result != 'failure'", "`steps.a.state`"),
        ("steps.a.state == 'failed'", "never start"),
        ("params.tag == 'a' and steps.a.result.ok and params.tag == 'b'", "never start"),
        ("params.count > 3 and params.count < 4", "never start"),
        ("params.tag != 'a' or params.tag != 'b'", "is always true"),
        ("params.count > 3 and params.count < 5", ""),
        ("params.count > 3 and params.count % 50 == 0", ""),
        ("params.tag | default('') == 'a'", ""),
        ("params.size in ['small', 'large']", ""),
        ("steps.a.result == 'full'", ""),
        ("false", ""),
    ] {
        let step = json!({"needs": "a", "run": "true", "if": format!("${{{{ {condition} }}}}")});
        warns(&json!({"a": {"run": "true"}, "b": step}), words);
    }
}

#[test]
fn needs_that_exclude_each_other_are_named() {
    for (needs, words) in [
        (json!(["wet", "dry"]), "can't all be true at once"),
        (json!(["wet", "undo"]), "`first` both to fail and not to fail"),
        (json!({"wet": "not_failed", "dry": "not_failed"}), ""),
        (json!({"wet": "failed", "first": "succeeded"}), ""),
    ] {
        let steps = json!({
            "first": {"run": "true"},
            "dry": {"needs": "first", "if": "${{ params.dry }}", "run": "true"},
            "wet": {"needs": "first", "if": "${{ not params.dry }}", "run": "true"},
            "undo": {"needs": {"first": "failed"}, "run": "true"},
            "join": {"needs": needs, "run": "true"},
            "last": {"needs": "join", "run": "true"},
        });
        warns(&steps, words);
    }
}

#[test]
fn bash_syntax_counts_only_in_the_code_of_a_script() {
    for (script, words) in [
        ("set -o pipefail; dump|zip", ""),
        ("if list | grep -q a; then exit; fi\nload", ""),
        ("if list | grep -q a; then exit; fi\ndump | zip", "false condition"),
        ("if list | grep -c a >/dev/null; then exit; fi\ndump | zip", ""),
        ("if [ \"$a\" == b ]; then exit 1; fi", "`==`"),
        ("if (( a > 1 )); then exit 1; fi", "`((`"),
        ("#!/bin/sh\nload &> log", "`&>`"),
        ("rm part{1..3}", "{1..9}"),
        ("echo \"${a//x/y}\"", "${name/"),
        ("a || grep 'x|y' \"[[ | \" \\| $((1 | 2)) ${b:-1,2} # c | d", ""),
        ("case \"$a\" in x|y) b;;\n z | w) c;; esac", ""),
        ("psql <<END\nselect 1 | 2\nEND", ""),
        ("#!/bin/bash\nset -o pipefail\n[[ -e a ]] | b", ""),
        ("#!/usr/bin/python3\nprint(1 | 2)", ""),
    ] {
        rejects(&json!({"a": {"run": script}}), words);
    }
    warns(&json!({"a": {"run": "rm {a,b}", "shell": "sh"}, "b": {"run": "rm {a,b}", "shell": "bash"}}), "");
}

#[test]
fn an_expression_in_the_parameters_of_a_schedule_is_rejected() {
    let on = json!({"schedule": {"cron": "0 3 * * *", "params": {"tag": "of ${{ run.id }}"}}});
    let text = json!({"workflow": "w", "params": {"tag": {}}, "on": on, "steps": {"a": {"run": "true"}}}).to_string();
    let errors = crate::check(text.as_bytes(), None).expect_err(&text).errors_under("");
    assert_eq!(errors[0].pointer, "/on/schedule/params/tag");
}

fn staging(clear: &str, cursor: &Value, merge: &str) -> Value {
    let from = json!({"connection": "erp", "table": "orders", "since": {"column": "id"}});
    json!({
        "clear": {"sql": {"connection": "dwh", "query": clear}},
        "pull": {"needs": ["clear"], "copy": {"from": from, "to": {"connection": "dwh", "table": "etl.stage"}, "cursor": cursor}},
        "merge": {"needs": ["pull"], "sql": {"connection": "dwh", "query": merge}},
    })
}

#[test]
fn a_staging_table_needs_a_cursor_that_waits_for_its_merge() {
    let line = "add `cursor: {commit: {after: STEP}}`";
    for (clear, words) in [
        ("DELETE\nFROM \"etl\".\"Stage\"", line),
        ("truncate table other, stage", line),
        ("drop table if exists stage; create table stage (id int)", line),
        ("delete from stage where day < '2020-01-01'", ""),
        ("delete from stages; select * from stage", ""),
    ] {
        let mut steps = staging(clear, &Value::Null, "call merge(); delete from stage");
        let valid = crate::check(json!({"workflow": "w", "steps": steps}).to_string().as_bytes(), None).unwrap();
        assert_eq!(valid.definition.loads().any(|load| load.copy.defers_commit()), !words.is_empty(), "{clear}");

        steps["report"] = json!({"needs": "merge", "run": "./report.sh"});
        rejects(&steps, words);
        warns(&staging(clear, &json!({"name": "a", "commit": "run"}), "call merge()"), "");
    }
}

#[test]
fn a_directory_that_only_its_own_run_reads_needs_a_commit() {
    let from = json!({"connection": "share", "path": "in/", "modified": {"since": "last_success"}});
    let steps = |path: &str, cursor: Value| {
        let load = json!({"from": {"connection": "lake", "path": path, "format": "csv"}, "to": {"connection": "dwh", "table": "t"}});
        let fetch = json!({"from": from, "to": {"connection": "lake", "path": path}, "cursor": cursor});
        json!({"fetch": {"copy": fetch}, "load": {"needs": "fetch", "copy": load}})
    };
    rejects(&steps("${{ run.date }}/", Value::Null), "no later run would read");
    rejects(&steps("${{ run.date }}/", json!({"commit": {"after": "load"}})), "");
    rejects(&steps("all/", Value::Null), "");
}

#[test]
fn a_lookback_needs_a_merge_that_knows_its_rows() {
    for (end, words) in [("", "would insert them twice"), (" on conflict do nothing", "")] {
        let merge = format!("insert into orders select * from stage{end}");
        let mut steps = staging("truncate stage", &json!({"name": "a", "commit": "run"}), &merge);
        steps["pull"]["copy"]["from"]["since"]["lookback"] = json!(100);
        rejects(&steps, words);
    }
}

#[test]
fn a_cursor_has_one_name_in_all_runs_and_one_for_each_item() {
    for (name, words) in [("a-${{ run.date }}", "could differ from run to run"), ("a", "is the same for all items")] {
        let mut steps = staging("select 1", &json!({"name": name}), "select 1");
        steps["pull"]["for_each"] = json!(["eu", "us"]);
        let error = crate::check(json!({"workflow": "w", "steps": steps}).to_string().as_bytes(), None).unwrap_err();
        assert!(format!("{error:?}").contains(words), "{error:?}");
    }
}

#[test]
fn a_load_must_not_replace_the_rows_that_another_has_staged() {
    let mut steps = staging("select 1", &json!({"name": "a", "commit": "run"}), "call merge()");
    steps["pull"]["copy"]["to"]["replace"] = json!(true);
    warns(&steps, "");

    let mut items = steps.clone();
    items["pull"]["for_each"] = json!(["eu", "us"]);
    items["pull"]["copy"]["cursor"]["name"] = json!("${{ item }}");
    steps["other"] = steps["pull"].clone();
    steps["other"]["copy"]["cursor"]["name"] = json!("b");
    for steps in [items, steps] {
        let error = crate::check(json!({"workflow": "w", "steps": steps}).to_string().as_bytes(), None).unwrap_err();
        assert!(format!("{error:?}").contains("has just staged"), "{error:?}");
    }
}

#[test]
fn files_that_would_be_doubled_are_reported() {
    let mut steps = staging("select 1", &json!({"name": "a", "commit": "run"}), "call merge()");
    steps["pull"]["copy"]["to"] = json!({"connection": "lake", "path": "${{ run.date }}/", "format": "csv"});
    warns(&steps, "end up in two directories");
}

/// The move takes only the files that the load has read.
#[test]
fn a_load_may_be_followed_by_a_move_of_its_directory() {
    let from = json!({"connection": "lake", "path": "in/", "format": "csv", "modified": {"since": "last_success"}});
    let archive = json!({"from": {"connection": "lake", "path": "in/"}, "to": {"path": "/done/"}, "mode": "move"});
    let load = json!({"from": from, "to": {"connection": "dwh", "table": "t"}});
    warns(&json!({"load": {"copy": load}, "archive": {"needs": ["load"], "copy": archive}}), "");
}

#[test]
fn a_merge_in_another_workflow_is_rejected() {
    let steps = staging("truncate stage", &json!({"name": "a"}), "insert into orders select * from stage");
    let read = |name: &str, steps: Value| {
        crate::check(json!({"workflow": name, "steps": steps}).to_string().as_bytes(), None).unwrap().definition
    };
    let child = read("child", json!({"pull": {"copy": steps["pull"]["copy"]}}));
    let parent =
        read("parent", json!({"clear": steps["clear"], "pull": {"workflow": "child"}, "merge": steps["merge"]}));
    assert!(
        crate::links::check(&[&parent, &child], &Default::default())[0]
            .detail
            .contains("advances before `etl.stage` is merged")
    );
    assert!(crate::links::check(&[&parent, &read("child", steps)], &Default::default()).is_empty());
}

fn load_of_day() -> Value {
    let from = json!({"connection": "lake", "path": "${{ run.date }}.csv"});
    json!({"copy": {"from": from, "to": {"connection": "dwh", "table": "stage", "replace": true}}})
}

#[test]
fn items_without_a_cursor_must_not_replace_each_other_either() {
    let mut steps = json!({"pull": load_of_day(), "merge": {"needs": ["pull"], "run": "./merge.sh"}});
    warns(&steps, "");

    steps["pull"]["for_each"] = json!(["eu", "us"]);
    let error = crate::check(json!({"workflow": "w", "steps": steps}).to_string().as_bytes(), None).unwrap_err();
    assert!(format!("{error:?}").contains("has just staged"), "{error:?}");
}

#[test]
fn a_downstream_merge_is_rejected_because_it_holds_no_lock() {
    let read = |definition: Value| crate::check(definition.to_string().as_bytes(), None).unwrap().definition;
    let filler = read(json!({"workflow": "fill", "steps": {"pull": load_of_day()}}));
    let merge = json!({"run": "./merge.sh"});
    let follower = read(json!({"workflow": "w", "on": {"after": {"workflows": ["fill"]}}, "steps": {"merge": merge}}));
    let caller = read(json!({"workflow": "w", "steps": {"pull": {"workflow": "fill"}, "merge": merge}}));

    assert!(
        crate::links::check(&[&filler, &follower], &Default::default())[0]
            .detail
            .contains("could replace the rows in `stage`")
    );
    assert!(crate::links::check(&[&filler, &caller], &Default::default()).is_empty());
}

#[test]
fn a_cursor_must_not_move_with_a_second_staging_table() {
    let refill = "delete from clean; insert into clean select * from stage";
    let mut steps = staging("truncate stage", &json!({"name": "a", "commit": {"after": "merge"}}), refill);
    warns(&steps, "");
    steps["publish"] = json!({"needs": ["merge"], "run": "./publish.sh"});
    rejects(&steps, "replaces the rows in `clean`");
}

#[test]
fn a_placeholder_that_nothing_expands_is_rejected() {
    for (step, words) in [
        (json!({"command": ["touch", "{{ run.date }}.csv"]}), "write `${{ run.date }}`"),
        (json!({"run": "true", "env": {"TO": "$HOME/backups"}}), "`$HOME` won't be expanded"),
        (json!({"run": "true", "env": {"TO": "${{ '$HOME' }}/${{ run.date }}"}}), ""),
        (json!({"run": "cp a $HOME"}), ""),
    ] {
        rejects(&json!({"a": step}), words);
    }
}

#[test]
fn a_load_must_not_read_its_own_archive() {
    for (archive, exclude, words) in [
        ("in/archive/", json!([]), r#"exclude: ["/archive/"]"#),
        ("in/archive/${{ run.date }}/", json!(["*.tmp"]), "load them again"),
        ("in/archive/", json!(["/archive/"]), ""),
        ("in/archive/", json!(["archive/**"]), ""),
        ("in/_done/", json!([]), ""),
        ("archive/", json!([]), ""),
    ] {
        let at = |path: &str| json!({"connection": "share", "path": path});
        let from = json!({"connection": "share", "path": "in/", "format": "csv", "exclude": exclude});
        let steps = json!({
            "load": {"copy": {"from": from, "to": {"connection": "dwh", "table": "t"}}},
            "move": {"needs": "load", "copy": {"mode": "move", "from": at("in/"), "to": at(archive)}},
        });
        rejects(&steps, words);
    }
}

#[test]
fn two_exports_must_not_share_a_directory_of_artifacts() {
    let export = |table: &str, path: &str| json!({"from": {"connection": "db", "table": table}, "to": {"path": path, "format": "csv"}});
    for (path, words) in [("out/", "would replace the files that `a` exports"), ("out/customers/", "")] {
        let steps =
            json!({"a": {"copy": export("orders", "out/")}, "b": {"needs": "a", "copy": export("customers", path)}});
        rejects(&steps, words);
    }
}
