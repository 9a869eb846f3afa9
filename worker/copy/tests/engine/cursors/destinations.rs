//! A cursor's position only means something for the table that it has read, and for the database that it has fed.

use super::{Pipeline, Way, sql_step};
use crate::run::THEN;
use serde_json::{Value, json};

fn path_of(pipeline: &Pipeline) -> &str {
    pipeline.database.end.connection["path"].as_str().unwrap()
}

/// Copies the database with all that it holds now, and returns a connection to the copy.
fn snapshot(pipeline: &Pipeline, name: &str) -> Value {
    let path = pipeline.share.join(name);
    std::fs::copy(path_of(pipeline), &path).unwrap();
    json!({"connection": "dwh", "type": "sqlite", "path": path})
}

fn use_warehouse(pipeline: &Pipeline, connection: &Value) {
    pipeline.nodes[0].home.write("project/dwh.yaml", &connection.to_string(), THEN);
    pipeline.apply();
}

#[test]
#[ignore = "needs sqlite3"]
fn another_or_a_restored_warehouse_stops_the_load_until_its_cursor_is_reset() {
    for way in [Way::Table, Way::Files] {
        let pipeline = Pipeline::on_sqlite(way);
        let empty = snapshot(&pipeline, "empty");
        pipeline.apply();
        pipeline.add(1);
        pipeline.night();
        let restored = snapshot(&pipeline, "restored");
        pipeline.add(2);
        pipeline.night();

        use_warehouse(&pipeline, &snapshot(&pipeline, "moved"));
        pipeline.night();

        for (warehouse, cause) in [(empty, "used with a different database"), (restored, "restored from a backup")] {
            use_warehouse(&pipeline, &warehouse);
            let said = pipeline.said("run orders --wait");
            assert!(said.contains(cause) && said.contains("relais cursors reset orders-north"), "{way:?}: {said}");
        }
        pipeline.nodes[0].run("cursors reset orders-north --yes");
        assert_eq!(pipeline.night()["rows"], 2);
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_direct_load_recovers_from_a_restore_by_itself() {
    let mut pipeline = Pipeline::on_sqlite(Way::Table);
    pipeline.copy()["from"]["since"]["lookback"] = Value::Null;
    pipeline.copy()["cursor"]["commit"] = json!("step");
    pipeline.apply();
    pipeline.add(1);
    pipeline.night();
    let restored = snapshot(&pipeline, "restored");
    pipeline.add(2);
    pipeline.night();

    use_warehouse(&pipeline, &restored);
    assert_eq!(pipeline.night()["rows"], 1);
}

#[test]
#[ignore = "needs sqlite3"]
fn a_copied_cursor_name_is_reported_and_feeds_no_other_table() {
    let mut pipeline = Pipeline::on_sqlite(Way::Table);
    pipeline.database.sql("CREATE TABLE refunds AS SELECT * FROM source");
    pipeline.copy()["from"] = json!({"connection": "erp", "table": "source", "since": {"column": "id"}});
    pipeline.copy()["cursor"]["name"] = json!("orders");

    let mut twin = pipeline.definition.clone();
    twin["workflow"] = json!("refunds");
    twin["steps"]["pull"]["copy"]["from"]["table"] = json!("refunds");
    pipeline.nodes[0].home.write("project/refunds.yaml", &twin.to_string(), THEN);
    assert!(pipeline.rejected().contains("also has a cursor named `orders`"));

    // A cursor outlasts its workflow, so only the run can notice this.
    std::fs::remove_file(pipeline.nodes[0].home.join("project/refunds.yaml")).unwrap();
    pipeline.apply();
    pipeline.add(1);
    pipeline.night();
    pipeline.nodes[0].run("workflows rm orders");
    pipeline.definition = twin;
    pipeline.apply();
    assert!(pipeline.said("run refunds --wait").contains("belongs to the table `source`"));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_repeated_backfill_does_not_pretend_to_reload() {
    let mut pipeline = Pipeline::on_sqlite(Way::Table);
    pipeline.apply();
    let backfill = "backfill orders --from 2020-01-01 --to 2020-01-02 --again --dry-run";
    assert!(!pipeline.nodes[0].command(backfill).output().unwrap().status.success());
    assert!(pipeline.said(backfill).contains("relais cursors set"));

    pipeline.definition["steps"]["report"] = json!({"needs": "merge", "run": "echo $RELAIS_DATE"});
    pipeline.apply();
    pipeline.nodes[0].run(backfill);
    assert!(pipeline.said(backfill).contains("warning: `pull` resumes from its cursor"));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_night_without_rows_passes_through_a_lake() {
    for way in [Way::Table, Way::Files] {
        let mut pipeline = Pipeline::on_sqlite(way);
        let mut lake = json!({"connection": "nas", "path": "lake/${{ run.id }}/"});
        if way == Way::Table {
            pipeline.copy()["from"]["since"]["lookback"] = Value::Null;
            lake["format"] = json!("csv");
        } else {
            pipeline.copy()["from"]["format"] = Value::Null;
        }
        pipeline.copy()["to"] = lake.clone();

        lake["format"] = json!("csv");
        let steps = &mut pipeline.definition["steps"];
        steps["clear"] = sql_step("clear", &[], "DELETE FROM orders WHERE id < 0");
        steps["load"] = json!({"needs": "pull", "copy": {"from": lake, "to": {"connection": "dwh", "table": "stage", "replace": true}}});
        steps["merge"]["needs"] = json!(["load"]);
        pipeline.apply();

        pipeline.add(1);
        let followed = pipeline.said("run orders --follow");
        assert!(followed.contains("): 1 row"), "{followed}");
        pipeline.night();
        assert_eq!([pipeline.ids("stage"), pipeline.ids("orders")], ["", "1"], "{way:?}");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn the_newest_file_wins_an_upsert_whatever_its_name() {
    let mut pipeline = Pipeline::on_sqlite(Way::Files);
    pipeline.copy()["to"] = json!({"connection": "dwh", "table": "orders", "upsert": "id"});
    pipeline.apply();
    // By name, version 10 comes before version 9.
    pipeline.change("north", 1, 9, 0);
    pipeline.change("north", 1, 10, 1);
    pipeline.night();
    assert_eq!(pipeline.database.sql("SELECT version FROM orders"), "10");
}
