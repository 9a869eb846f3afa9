//! A copy without the field `cursor`: when its cursor advances, and which edits it survives.

use super::{Pipeline, Way, sql_step};
use crate::run::THEN;
use serde_json::{Value, json};

/// Returns a pipeline whose copy has no later steps, so that the table `stage` shows each row that comes twice.
fn appending() -> Pipeline {
    let mut pipeline = Pipeline::on_sqlite(Way::Table);
    let mut copy = pipeline.copy().take();
    copy["from"]["since"] = json!({"column": "changed"});
    copy["cursor"] = Value::Null;
    pipeline.definition["steps"] = json!({"pull": {"copy": copy}});
    pipeline
}

/// Returns a pipeline whose step `book` notes the name of each fetched file, unless the share has a file `down-NAME`.
fn booking() -> Pipeline {
    let mut pipeline = Pipeline::on_sqlite(Way::Artifacts);
    let mut copy = pipeline.copy().take();
    copy["cursor"] = Value::Null;
    let script =
        r#"test ! -e "$SHARE/down-$NAME"; if [ -e "new/$NAME-1.csv" ]; then echo "$NAME" >>"$SHARE/booked"; fi"#;
    let env = json!({"SHARE": pipeline.share.join(""), "NAME": "${{ item }}"});
    let book = json!({"needs": "pull", "for_each": ["1", "2", "3"], "parallel": 1, "run": script, "env": env});
    pipeline.definition["steps"] = json!({"pull": {"copy": copy}, "book": book});
    pipeline
}

fn booked(pipeline: &Pipeline) -> String {
    let text = pipeline.share.read("booked");
    let mut names: Vec<&str> = text.lines().collect();
    names.sort_unstable();
    names.join(" ")
}

/// Runs the workflow while these items of `book` fail.
fn failed_night(pipeline: &Pipeline, items: &[&str]) -> Value {
    let faults = || items.iter().map(|item| format!("down-{item}"));
    faults().for_each(|fault| pipeline.share.write(&fault, "", THEN));
    let run = pipeline.ended(&pipeline.start("north"));
    assert_eq!(run["state"], "failed");
    faults().for_each(|fault| std::fs::remove_file(pipeline.share.join(fault)).unwrap());
    run
}

#[test]
#[ignore = "needs sqlite3"]
fn the_files_of_a_failed_night_are_booked_once() {
    let pipeline = booking();
    assert!(!pipeline.apply().contains("warning"));
    pipeline.add(1);
    let first = failed_night(&pipeline, &["1", "2", "3"]);
    pipeline.add(2);
    pipeline.night();
    assert_eq!(booked(&pipeline), "1 2");

    pipeline.nodes[0].run(&format!("retry {} --despite-warnings --wait", first["id"].as_str().unwrap()));
    assert_eq!(booked(&pipeline), "1 2");
}

#[test]
#[ignore = "needs sqlite3"]
fn a_half_finished_night_must_be_retried_before_the_next() {
    let pipeline = booking();
    pipeline.apply();
    (1..=2).for_each(|id| pipeline.add(id));
    let half = failed_night(&pipeline, &["2"]);
    let retry = format!("retry {}", half["id"].as_str().unwrap());

    pipeline.add(3);
    let stopped = failed_night(&pipeline, &[]);
    assert!(stopped["error"].to_string().contains(&retry), "{}", stopped["error"]);
    pipeline.nodes[0].run(&format!("{retry} --wait"));
    pipeline.night();
    assert_eq!(booked(&pipeline), "1 2 3");
}

#[test]
#[ignore = "needs sqlite3"]
fn a_staging_table_waits_for_its_only_consumer_and_several_need_a_choice() {
    for way in [Way::Table, Way::Files] {
        let mut pipeline = Pipeline::on_sqlite(way);
        pipeline.copy()["cursor"] = Value::Null;
        assert!(pipeline.rejected().contains("unclear whether `merge` or `report`"));

        pipeline.copy()["to"]["replace"] = json!(true);
        let steps = &mut pipeline.definition["steps"];
        *steps = json!({"pull": {"copy": steps["pull"]["copy"]}, "merge": steps["merge"]});
        pipeline.apply();
        pipeline.add(1);
        pipeline.failing("merge", |pipeline| pipeline.ended(&pipeline.start("north")));
        pipeline.add(2);
        pipeline.night();
        assert_eq!(pipeline.ids("orders"), "1 2", "{way:?}");

        pipeline.definition["steps"]["report"] = sql_step("report", &["merge"], "DELETE FROM orders WHERE id < 0");
        pipeline.copy()["cursor"] = json!({"commit": {"after": "merge"}});
        pipeline.apply();
        pipeline.add(3);
        pipeline.failing("report", |pipeline| pipeline.ended(&pipeline.start("north")));
        pipeline.night();
        assert_eq!(pipeline.ids("orders"), "1 2 3");
        assert!(!pipeline.ids("stage").contains('1'), "{way:?}");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn edits_keep_the_position_of_each_value() {
    let mut pipeline = appending();
    let mut last_id = 0;
    let mut night = |pipeline: &Pipeline| {
        assert!(!pipeline.apply().contains("warning"));
        for shop in ["north", "south & west"] {
            last_id += 1;
            pipeline.change(shop, last_id, 1, last_id * 60);
            let mut run = pipeline.nodes[0].command("run orders --wait -p");
            assert!(run.arg(format!("shop={shop}")).output().unwrap().status.success(), "order {last_id}");
        }
    };

    night(&pipeline);
    assert!(pipeline.said("cursors show orders~pull~north").contains("2020-01-01"));
    pipeline.copy()["from"]["query"] = json!("SELECT * FROM source WHERE shop = :shop AND id > 0");
    night(&pipeline);

    pipeline.definition["params"]["least"] = json!({"type": "integer", "default": 0});
    pipeline.copy()["from"]["query"] = json!("SELECT * FROM source WHERE shop = :shop AND id > :least");
    pipeline.copy()["from"]["params"]["least"] = json!("${{ params.least }}");
    night(&pipeline);

    pipeline.definition["steps"] = json!({"fetch": pipeline.definition["steps"]["pull"]});
    night(&pipeline);
    pipeline.definition["steps"]["fetch"]["copy"]["cursor"] = json!({"name": "orders-${{ params.least }}"});
    assert!(pipeline.rejected().contains("`params.shop` would share one cursor"));

    assert_eq!(pipeline.ids("stage"), "1 2 3 4 5 6 7 8");
    assert_eq!(pipeline.nodes[0].run("cursors -o quiet").lines().count(), 2);
}

#[test]
#[ignore = "needs sqlite3"]
fn a_new_destination_stops_the_copy_until_somebody_decides() {
    let mut pipeline = appending();
    pipeline.apply();
    pipeline.add(1);
    pipeline.night();

    pipeline.database.sql("CREATE TABLE other (id int, shop text, version int, changed timestamp)");
    pipeline.copy()["to"]["table"] = json!("other");
    assert!(pipeline.apply().contains("relais cursors reset"));
    let stopped = pipeline.ended(&pipeline.start("north"));
    assert!(stopped["error"].to_string().contains("cursors reset orders~pull~north"), "{}", stopped["error"]);

    pipeline.nodes[0].run("cursors reset orders~pull~north --yes");
    pipeline.night();
    assert_eq!(pipeline.ids("other"), "1");
}

#[test]
#[ignore = "needs sqlite3"]
fn a_trial_neither_takes_data_from_real_runs_nor_stops_them() {
    for way in [Way::Table, Way::Files] {
        let mut pipeline = Pipeline::on_sqlite(way);
        pipeline.copy()["cursor"] = Value::Null;
        pipeline.definition["steps"].as_object_mut().unwrap().remove("report");
        pipeline.nodes[0].run("apply project");
        pipeline.nodes[0].home.write("project/orders.yaml", &pipeline.definition.to_string(), THEN);

        // The first trial comes before the workflow is stored.
        for (id, merged) in [(1, "1"), (2, "2")] {
            pipeline.add(id);
            pipeline.nodes[0].run("run project/orders.yaml --wait");
            pipeline.database.sql("DELETE FROM orders");
            pipeline.apply();
            pipeline.night();
            assert!(pipeline.ids("orders").ends_with(merged), "{way:?}");
        }
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_parameter_must_not_split_a_cursor_that_covered_all_values() {
    let mut pipeline = appending();
    let by_shop = pipeline.copy().clone();
    pipeline.copy()["from"] =
        json!({"connection": "erp", "query": "SELECT * FROM source", "since": {"column": "changed"}});
    pipeline.apply();
    pipeline.change("south", 1, 1, 0);
    pipeline.add(2);
    pipeline.night();

    *pipeline.copy() = by_shop;
    assert!(pipeline.rejected().contains("another value of `params.shop`"));
    pipeline.copy()["from"]["since"]["after"] = json!("2020-01-01 02:00:00");
    pipeline.apply();
    pipeline.change("south", 3, 1, 180);
    pipeline.night();
    pipeline.ended(&pipeline.start("south"));
    assert_eq!(pipeline.ids("stage"), "1 2 3");
}
