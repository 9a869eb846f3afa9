//! The incremental copies of released versions keep their place through the upgrade, and when they get a name.

use super::{Pipeline, Way};
use crate::node::Node;
use crate::run::wait_until;
use crate::servers::databases::sqlite;
use serde_json::{Value, json};
use std::path::Path;

fn on_release(version: &str, way: Way) -> Pipeline {
    let released = Path::new(&std::env::var("RELAIS_RELEASED").expect("RELAIS_RELEASED")).join(version).join("relais");
    Pipeline::new(way, vec![Node::start_program(released, "--name one")], sqlite())
}

/// Nothing empties the table `stage`, so it shows each row that comes twice.
fn appending(way: Way) -> Pipeline {
    let mut pipeline = on_release("0.7.0", way);
    pipeline.definition["steps"]["clear"]["sql"]["query"] = json!("SELECT * FROM faults");
    pipeline.copy().as_object_mut().unwrap().remove("cursor");
    if way == Way::Table {
        pipeline.copy()["from"]["since"] = json!({"column": "changed"});
    }
    pipeline
}

fn upgrade(pipeline: &mut Pipeline) {
    pipeline.nodes[0].upgrade();
    wait_until("the cursor is listed", || pipeline.said("cursors").contains("unnamed-"));
}

fn finish_upgrade(pipeline: &Pipeline) {
    wait_until("the upgrade is finished", || {
        pipeline.nodes[0].command("cluster upgrade --finish").output().unwrap().status.success()
    });
}

fn other_connection(way: Way) -> Value {
    json!(if way == Way::Table { "dwh" } else { "nas" })
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn a_step_goes_on_after_the_upgrade_and_after_it_gets_a_name() {
    for way in [Way::Table, Way::Files, Way::Artifacts] {
        for (commit, runs_without_name) in [("step", true), ("run", true), ("run", false)] {
            let mut pipeline = appending(way);
            pipeline.apply();
            pipeline.add(10);
            pipeline.night();

            upgrade(&mut pipeline);
            pipeline.add(11);
            if runs_without_name {
                pipeline.night();
            } else {
                pipeline.copy()["from"]["connection"] = other_connection(way);
            }

            finish_upgrade(&pipeline);
            pipeline.copy()["cursor"] = json!({"name": "orders-${{ params.shop }}", "commit": commit});
            pipeline.apply();
            // A new shop must not take the place of the old one.
            pipeline.change("south", 1, 1, 0);
            pipeline.ended(&pipeline.start("south"));
            pipeline.add(12);
            pipeline.night();

            pipeline.nodes[0].run("workflows rm orders");
            pipeline.definition["workflow"] = json!("renamed");
            pipeline.copy()["from"]["connection"] = other_connection(way);
            pipeline.apply();
            pipeline.add(13);
            pipeline.night();
            assert_eq!(pipeline.ids("stage"), "1 10 11 12 13", "{way:?} {commit} {runs_without_name}");
        }
    }
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn a_schedule_goes_on_after_the_upgrade_and_after_it_gets_a_name() {
    for way in [Way::Table, Way::Files] {
        let mut pipeline = appending(way);
        let payload: Value = pipeline.copy().to_string().replace("${{ params.shop }}", "north").parse().unwrap();
        pipeline.definition =
            json!({"schedule": "orders", "cron": "0 3 29 2 *", "job": {"kind": "copy", "payload": payload}});
        let night = |pipeline: &Pipeline, id| {
            pipeline.apply();
            pipeline.add(id);
            pipeline.nodes[0].run("schedules trigger orders --wait");
        };

        night(&pipeline, 1);
        upgrade(&mut pipeline);
        night(&pipeline, 2);
        finish_upgrade(&pipeline);
        pipeline.definition["job"]["payload"]["cursor"] = json!({"name": "orders"});
        pipeline.definition["job"]["payload"]["from"]["connection"] = other_connection(way);
        night(&pipeline, 3);
        night(&pipeline, 4);
        assert_eq!(pipeline.ids("stage"), "1 2 3 4", "{way:?}");
    }
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn a_load_that_0_8_0_left_half_finished_completes_after_the_upgrade() {
    for (way, is_disturbed) in [(Way::Table, false), (Way::Table, true), (Way::Files, false), (Way::Files, true)] {
        let mut pipeline = on_release("0.8.0", way);
        pipeline.apply();
        pipeline.add(1);
        let failed = pipeline.failing("merge", |pipeline| pipeline.ended(&pipeline.start("north")));
        let run = failed["id"].as_str().unwrap();

        pipeline.nodes[0].upgrade();
        if is_disturbed {
            finish_upgrade(&pipeline);
            pipeline.ended(&pipeline.start("south"));
        }
        pipeline.nodes[0].run(&format!("retry {run} --yes"));
        let retried = pipeline.ended(run);
        assert_eq!(retried["state"], "succeeded", "{}", retried["error"]);
        assert_eq!(retried["steps"]["pull"]["job"] != failed["steps"]["pull"]["job"], is_disturbed, "{way:?}");
        assert_eq!(pipeline.ids("orders"), "1");
        assert!(pipeline.said("cursors show orders-north").contains("2020-01-01"), "the cursor has moved");
    }
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn a_cursor_of_0_8_0_continues_without_losing_or_repeating_a_row() {
    for cursor in [Value::Null, json!({"name": "orders", "commit": "step"}), json!({"name": "orders", "commit": "run"})]
    {
        let mut pipeline = on_release("0.8.0", Way::Table);
        pipeline.definition["steps"]["clear"]["sql"]["query"] = json!("SELECT * FROM faults");
        pipeline.copy()["from"]["since"] = json!({"column": "changed"});
        pipeline.copy()["cursor"] = cursor;
        pipeline.apply();
        (1..=2).for_each(|id| pipeline.add(id));
        pipeline.night();

        pipeline.nodes[0].upgrade();
        assert_eq!(pipeline.night()["rows"], 0);
        pipeline.add(3);
        pipeline.night();
        pipeline.change("north", 4, 1, 3 * 60);
        pipeline.night();
        pipeline.night();
        assert_eq!(pipeline.ids("stage"), "1 2 3 4");
    }
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn a_cursor_of_0_9_0_delivers_the_rows_that_were_late_or_held_back_at_the_upgrade() {
    for commit in ["step", "run"] {
        let mut pipeline = on_release("0.9.0", Way::Table);
        pipeline.definition["steps"]["clear"]["sql"]["query"] = json!("SELECT * FROM faults");
        pipeline.copy()["from"]["since"] = json!({"column": "changed"});
        pipeline.copy()["cursor"] = json!({"name": "orders", "commit": commit});
        pipeline.apply();
        (1..=2).for_each(|id| pipeline.add(id));
        pipeline
            .database
            .sql("INSERT INTO source VALUES (3, 'north', 1, NULL), (4, 'north', 1, '2962-01-01 00:00:00')");
        assert_eq!(pipeline.night()["rows"], 3);

        pipeline.change("north", 5, 1, 90);
        pipeline.nodes[0].upgrade();
        assert_eq!(pipeline.night()["rows"], 2);
        assert_eq!(pipeline.night()["rows"], 0);
        assert_eq!(pipeline.ids("stage"), "1 2 3 4 5");
    }
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn a_label_of_0_9_0_gets_its_default_name_and_its_stored_workflow_gets_the_new_defaults() {
    for way in [Way::Table, Way::Files, Way::Artifacts] {
        let mut pipeline = on_release("0.9.0", way);
        pipeline.copy()["cursor"] = Value::Null;
        if way == Way::Table {
            pipeline.copy()["from"]["since"] = json!({"column": "changed"});
        }
        pipeline.apply();
        pipeline.add(1);
        pipeline.night();

        upgrade(&mut pipeline);
        pipeline.add(2);
        pipeline.night();
        assert_eq!(pipeline.nodes[0].run("cursors -o quiet"), "orders~pull~north");
        assert_eq!(pipeline.ids("stage"), "2", "{way:?}");

        finish_upgrade(&pipeline);
        pipeline.add(3);
        let first_consumer = if way == Way::Artifacts { "load" } else { "merge" };
        pipeline.failing(first_consumer, |pipeline| pipeline.ended(&pipeline.start("north")));
        pipeline.add(4);
        pipeline.night();
        assert_eq!([pipeline.ids("stage"), pipeline.ids("orders")], ["3 4", "1 2 3 4"], "{way:?}");
    }
}

#[test]
#[ignore = "needs the released programs and sqlite3"]
fn a_connection_of_0_9_0_stays_in_utc_until_it_gets_a_zone() {
    let mut pipeline = on_release("0.9.0", Way::Table);
    let set = "connections set db postgres host=db.test database=shop user=etl";
    pipeline.nodes[0].run(set);
    pipeline.nodes[0].upgrade();
    finish_upgrade(&pipeline);

    for (more, has_zone) in [("", false), (" time_zone=server", true), ("", true)] {
        pipeline.nodes[0].run(&format!("{set}{more}"));
        assert_eq!(pipeline.said("connections show db").contains("time_zone"), has_zone);
    }
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn shops_that_have_shared_a_cursor_get_no_guessed_position() {
    let mut pipeline = on_release("0.9.0", Way::Table);
    let named = pipeline.copy()["cursor"].take();
    let find = json!({"connection": "erp", "query": "SELECT :shop AS name", "params": {"shop": "${{ params.shop }}"}});
    pipeline.definition["steps"]["find"] = json!({"sql": find});
    pipeline.definition["steps"]["clear"]["needs"] = json!(["find"]);
    pipeline.copy()["from"]["params"]["shop"] = json!("${{ steps.find.result.rows[0].name }}");
    pipeline.apply();
    pipeline.nodes[0].upgrade();
    assert!(pipeline.rejected().contains("all values of `params.shop` would share one cursor"));
    pipeline.add(5);
    pipeline.night();
    pipeline.ended(&pipeline.start("south"));

    pipeline.copy()["cursor"] = named;
    pipeline.apply();
    assert!(pipeline.said("run orders -p shop=south --wait").contains("relais cursors reset orders-south"));
    pipeline.change("west", 1, 1, 0);
    pipeline.ended(&pipeline.start("west"));
    assert_eq!(pipeline.ids("stage"), "1");
}
