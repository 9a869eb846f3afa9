//! The runs and the people that may move a cursor, and those that must not.

use super::{Pipeline, Way, sql_step};
use crate::run::{THEN, wait_until};
use crate::servers::databases::output;
use serde_json::{Value, json};

/// Order 1 is merged, and order 2 is new.
fn after_first_night(way: Way) -> Pipeline {
    let mut pipeline = Pipeline::on_sqlite(way);
    if way == Way::Table {
        pipeline.copy()["from"]["since"]["lookback"] = Value::Null;
    }
    assert!(!pipeline.apply().contains("warning"));
    pipeline.add(1);
    pipeline.night();
    pipeline.add(2);
    pipeline
}

fn failed_merge(pipeline: &mut Pipeline, shop: &str) -> String {
    pipeline.failing("merge", |pipeline| {
        let run = pipeline.start(shop);
        assert_eq!(pipeline.ended(&run)["state"], "failed");
        run
    })
}

#[test]
#[ignore = "needs sqlite3"]
fn a_continued_run_keeps_its_rows_unless_another_run_has_had_the_table() {
    let mut pipeline = after_first_night(Way::Table);
    let run = failed_merge(&mut pipeline, "north");
    pipeline.add(3);
    pipeline.nodes[0].run(&format!("retry {run} --yes"));
    let range = json!({"from": "2020-01-01 01:00:00", "to": "2020-01-01 02:00:00"});
    assert_eq!(pipeline.ended(&run)["steps"]["pull"]["result"]["range"], range);

    let run = failed_merge(&mut pipeline, "north");
    assert_eq!(pipeline.ids("stage"), "3");
    pipeline.ended(&pipeline.start("south"));
    let warning = pipeline.said(&format!("retry {run} --yes --from merge"));
    assert!(warning.contains("`--from clear`"), "{warning}");
    assert!(pipeline.ended(&run)["steps"]["pull"]["reason"].to_string().contains("didn't advance"));
    pipeline.night();
    assert_eq!(pipeline.ids("orders"), "1 2 3");
}

#[test]
#[ignore = "needs sqlite3"]
fn runs_that_are_continued_together_all_succeed() {
    let mut pipeline = after_first_night(Way::Table);
    pipeline.change("south", 3, 1, 0);
    let runs = ["north", "south"].map(|shop| failed_merge(&mut pipeline, shop));
    pipeline.nodes[0].run("runs retry --workflow orders --yes --despite-warnings");
    assert_eq!(runs.map(|run| pipeline.ended(&run)["state"].clone()), ["succeeded"; 2]);
    assert_eq!(pipeline.ids("orders"), "1 2 3");
}

#[test]
#[ignore = "needs sqlite3"]
fn a_step_that_cleans_up_costs_no_rows() {
    let mut pipeline = after_first_night(Way::Files);
    let steps = &mut pipeline.definition["steps"];
    steps["tidy"] = sql_step("tidy", &[], "DELETE FROM stage");
    steps["tidy"]["needs"] = json!({"merge": "finished"});
    steps["tidy"]["without_approval"] = json!(true);
    pipeline.apply();
    let run = failed_merge(&mut pipeline, "north");
    pipeline.nodes[0].run(&format!("retry {run} --yes"));
    pipeline.ended(&run);
    assert_eq!(pipeline.ids("orders"), "1 2");

    // Nor does that of a run which is cancelled while it waits for its locks.
    pipeline.definition["steps"]["ask"] = json!({"needs": ["pull"], "approval": {"text": "Merge?"}});
    pipeline.definition["steps"]["merge"]["needs"] = json!(["ask"]);
    pipeline.apply();
    pipeline.add(3);
    let first = pipeline.start("north");
    wait_until("the run asks", || pipeline.nodes[0].show(&first)["steps"]["ask"]["state"] == "waiting");
    let second = pipeline.start("south");
    pipeline.nodes[0].restart();
    assert!(pipeline.nodes[0].show(&second)["steps"]["clear"]["reason"].to_string().contains(&first));
    pipeline.nodes[0].run(&format!("cancel {second}"));
    assert_eq!(pipeline.ended(&second)["state"], "cancelled");
    assert_eq!(pipeline.ids("stage"), "3");
}

#[test]
#[ignore = "needs sqlite3"]
fn a_green_run_that_has_merged_nothing_moves_no_cursor() {
    let mut pipeline = after_first_night(Way::Table);
    let tidy = "UPDATE stage SET shop = trim(shop)";
    pipeline.definition["steps"]["tidy"] = sql_step("tidy", &["pull"], tidy);
    pipeline.definition["steps"]["merge"]["needs"] = json!(["tidy"]);
    pipeline.definition["steps"]["merge"]["if"] = json!("${{ params.shop == 'west' }}");
    pipeline.apply();
    pipeline.night();

    pipeline.definition["steps"]["merge"]["if"] = Value::Null;
    pipeline.definition["steps"]["merge"]["allow_failure"] = json!(true);
    pipeline.definition["steps"]["report"]["needs"] = json!({"merge": "succeeded"});
    pipeline.apply();
    pipeline.failing("merge", |pipeline| pipeline.night());

    // Any consumer could be the merge, so one may only append once the workflow names the real merge.
    pipeline.definition["steps"]["tidy"] = sql_step("tidy", &["pull"], "INSERT INTO faults SELECT count(*) FROM stage");
    assert!(pipeline.rejected().contains("commit: {after: STEP}"));
    pipeline.copy()["cursor"]["commit"] = json!({"after": "merge"});
    pipeline.apply();
    pipeline.nodes[0].run("run project/orders.yaml --wait");
    assert_eq!([pipeline.night()["rows"].clone(), pipeline.night()["rows"].clone()], [1, 0]);
}

#[test]
#[ignore = "needs sqlite3"]
fn a_person_sets_and_resets_any_kind_of_cursor() {
    for way in [Way::Table, Way::Files, Way::Artifacts] {
        let mut pipeline = after_first_night(way);
        pipeline.night();
        for commit in ["step", "run", "step"] {
            pipeline.copy()["cursor"]["commit"] = json!(commit);
            pipeline.apply();
            for (command, staged) in [("show", ""), ("set 2020-01-01T01:30:00 --yes", "2"), ("reset --yes", "1 2")] {
                let (verb, rest) = command.split_at(command.find(' ').unwrap_or(command.len()));
                pipeline.nodes[0].run(&format!("cursors {verb} orders-north{rest}"));
                pipeline.night();
                assert_eq!(pipeline.ids("stage"), staged, "{way:?} {commit} {command}");
            }
        }
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn files_that_move_with_their_folder_are_not_new() {
    for way in [Way::Files, Way::Artifacts] {
        let mut pipeline = after_first_night(way);
        std::fs::rename(pipeline.share.join("in"), pipeline.share.join("outbox")).unwrap();
        pipeline.copy()["from"]["path"] = json!("outbox/${{ params.shop }}/");
        pipeline.apply();
        for staged in ["2", ""] {
            pipeline.night();
            assert_eq!(pipeline.ids("stage"), staged);
        }
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_position_is_not_used_for_another_column_or_another_team() {
    let mut pipeline = after_first_night(Way::Table);
    pipeline.copy()["from"]["since"]["column"] = json!("id");
    pipeline.apply();
    assert!(pipeline.said("run orders --wait").contains("tracks the column `changed`, but"));
    pipeline.nodes[0].run("cursors set orders-north 1 --yes");
    assert_eq!(pipeline.night()["range"], json!({"from": "1", "to": "2"}));

    pipeline.definition["workflow"] = json!("theirs");
    pipeline.definition["defaults"] = json!({"queue": "other"});
    pipeline.apply();
    assert!(pipeline.said("run theirs --wait").contains("belongs to a copy in another queue"));
}

fn add_workflow(pipeline: &Pipeline, definition: &Value) {
    pipeline.nodes[0].home.write("project/other.yaml", &definition.to_string(), THEN);
    pipeline.apply();
}

#[test]
#[ignore = "needs sqlite3"]
fn a_merge_that_a_child_skips_moves_no_cursor() {
    let mut pipeline = after_first_night(Way::Table);
    let merge = json!({"if": "${{ not params.dry }}", "sql": pipeline.definition["steps"]["merge"]["sql"]});
    add_workflow(
        &pipeline,
        &json!({"workflow": "merge", "params": {"dry": {"type": "boolean"}}, "steps": {"a": merge}}),
    );
    for (dry, rows) in [(true, 1), (false, 1), (false, 0)] {
        pipeline.definition["steps"]["merge"] =
            json!({"needs": ["pull"], "workflow": {"name": "merge", "params": {"dry": dry}}});
        pipeline.apply();
        assert_eq!(pipeline.night()["rows"], rows);
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_run_notices_that_another_workflow_has_emptied_its_table() {
    let mut pipeline = after_first_night(Way::Table);
    add_workflow(&pipeline, &json!({"workflow": "tidy", "steps": {"a": sql_step("a", &[], "DELETE FROM main.stage")}}));
    let run = failed_merge(&mut pipeline, "north");
    pipeline.nodes[0].run("run tidy --wait");
    pipeline.nodes[0].run(&format!("retry {run} --yes"));
    pipeline.ended(&run);
    assert_eq!(pipeline.ids("orders"), "1 2");
}

#[test]
#[ignore = "needs sqlite3"]
fn one_retry_of_a_parent_mends_all_its_shops() {
    let mut pipeline = after_first_night(Way::Table);
    let call = json!({"name": "orders", "params": {"shop": "${{ item }}"}});
    let shops = json!({"for_each": ["north", "south", "west"], "workflow": call});
    add_workflow(&pipeline, &json!({"workflow": "chain", "steps": {"shops": shops}}));
    let run = pipeline.failing("merge", |pipeline| pipeline.ended(&pipeline.nodes[0].run("run chain")));

    let run = run["id"].as_str().unwrap();
    pipeline.nodes[0].run(&format!("retry {run} --yes"));
    assert_eq!(pipeline.ended(run)["state"], "succeeded");
    assert_eq!(pipeline.ids("orders"), "1 2");
}

#[test]
#[ignore = "needs sqlite3"]
fn each_item_moves_its_cursor_with_its_own_merge() {
    let mut pipeline = Pipeline::on_sqlite(Way::Table);
    pipeline.copy()["from"]["since"]["lookback"] = Value::Null;
    pipeline.copy()["from"]["params"]["shop"] = json!("${{ item }}");
    pipeline.copy()["cursor"] = json!({"name": "orders-${{ item }}", "commit": {"after": "merge"}});
    let query = "INSERT INTO orders SELECT id, shop, version FROM stage WHERE shop = :shop; SELECT * FROM faults WHERE step = :shop";
    let steps = &mut pipeline.definition["steps"];
    steps["merge"]["sql"] =
        json!({"connection": "dwh", "query": query, "params": {"shop": "${{ item }}"}, "expect": "empty"});
    for step in ["pull", "merge"] {
        steps[step]["for_each"] = json!(["north", "south"]);
    }
    pipeline.apply();

    pipeline.change("north", 1, 1, 0);
    pipeline.change("south", 2, 1, 0);
    let run = pipeline.failing("south", |pipeline| pipeline.ended(&pipeline.start("north")));
    assert_eq!([run["state"].as_str().unwrap(), &pipeline.ids("orders")], ["failed", "1"]);

    pipeline.night();
    assert_eq!([pipeline.ids("stage"), pipeline.ids("orders")], ["2", "1 2"]);
}

#[test]
#[ignore = "needs sqlite3"]
fn a_load_without_commit_asks_if_removed_rows_may_have_been_merged() {
    for (way, reloads) in [(Way::Table, true), (Way::Table, false), (Way::Files, true), (Way::Files, false)] {
        let mut pipeline = after_first_night(way);
        pipeline.copy()["cursor"]["commit"] = Value::Null;
        // Like a stored procedure, this doesn't show that it empties the table.
        pipeline.definition["steps"]["clear"] = sql_step("clear", &[], "DELETE FROM stage WHERE id > 0");
        pipeline.apply();
        failed_merge(&mut pipeline, "north");
        pipeline.night();
        assert_eq!(pipeline.ids("orders"), "1 2", "no consumer had succeeded, so the rows are read again");

        pipeline.add(3);
        pipeline.failing("report", |pipeline| pipeline.ended(&pipeline.start("north")));
        pipeline.add(4);
        let stopped = pipeline.ended(&pipeline.start("north"));
        let commands: Vec<&str> =
            stopped["error"].as_str().unwrap().split('`').filter(|part| part.starts_with("relais ")).collect();

        let (command, value) = commands[usize::from(!reloads)].trim_start_matches("relais ").split_once(" '").unwrap();
        output(pipeline.nodes[0].command(command).args([value.trim_end_matches('\''), "--yes"]));
        pipeline.night();
        assert_eq!(pipeline.ids("stage"), if reloads { "3 4" } else { "4" }, "{way:?}");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_retry_survives_a_cleanup_that_relais_cannot_see() {
    let mut pipeline = after_first_night(Way::Table);
    pipeline.copy()["cursor"]["commit"] = json!({"after": "merge"});
    pipeline.copy()["to"]["replace"] = json!(true);
    pipeline.apply();

    let run = failed_merge(&mut pipeline, "north");
    pipeline.database.sql("DELETE FROM stage");
    pipeline.nodes[0].run(&format!("retry {run} --yes"));
    assert_eq!(pipeline.ended(&run)["warnings"], Value::Null);
    assert_eq!(pipeline.ids("orders"), "1 2");
}
