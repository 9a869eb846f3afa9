//! A load takes the files of its own run, however young they are, and names the files that it leaves.

use super::{Pipeline, Way};
use crate::run::wait_until;
use serde_json::json;

/// Other files must be an hour old.
fn with_young_files() -> Pipeline {
    let mut pipeline = Pipeline::on_sqlite(Way::Files);
    pipeline.copy()["from"]["modified"]["until"] = json!("1h");
    pipeline.add(1);
    for (name, id) in [("own", 2), ("other", 3)] {
        std::fs::write(pipeline.share.join(format!("in/north/{name}.csv")), format!("id\n{id}\n")).unwrap();
    }
    pipeline
}

#[test]
#[ignore = "needs sqlite3"]
fn the_file_that_a_run_has_waited_for_or_written_is_loaded() {
    let file = json!({"connection": "share", "path": "in/north/own.csv"});
    let wait = json!({"wait": {"file": file, "quiet": "0s"}});
    let export = json!({"copy": {"from": {"connection": "erp", "query": "SELECT 2 AS id"}, "to": file}});
    for step in [wait, export] {
        let mut pipeline = with_young_files();
        pipeline.definition["steps"]["clear"] = step;
        pipeline.copy()["to"]["replace"] = json!(true);
        pipeline.apply();

        let left = json!([{"path": "other.csv", "action": "skipped", "bytes": 5, "reason": "too_young"}]);
        assert_eq!(pipeline.night()["problems"], left);
        assert_eq!(pipeline.ids("stage"), "1 2");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn the_file_that_has_started_a_run_is_loaded() {
    let mut pipeline = with_young_files();
    pipeline.definition["params"]["file"] = json!({"type": "string"});
    pipeline.definition["on"] =
        json!({"files": {"connection": "share", "path": "in/", "include": ["own.csv"], "quiet": "0s"}});
    pipeline.apply();

    wait_until("a run begins", || !pipeline.nodes[0].run("runs -o quiet").is_empty());
    pipeline.ended(&pipeline.nodes[0].run("runs -o quiet"));
    assert_eq!(pipeline.ids("stage"), "1 2");
}

#[test]
#[ignore = "needs sqlite3"]
fn a_load_waits_for_the_file_of_a_script_and_leaves_one_that_grows() {
    let mut pipeline = Pipeline::on_sqlite(Way::Files);
    pipeline.add(1);
    let folder = pipeline.share.join("in/north");
    pipeline.definition["steps"]["clear"] = json!({"cwd": folder, "run": "printf 'id\\n2\\n' > own.csv"});
    pipeline.apply();

    let grow = || std::fs::write(folder.join("growing.csv"), "id\n3\n").unwrap();
    grow();
    let run = pipeline.start("north");
    wait_until("the run ends", || {
        grow();
        !pipeline.nodes[0].show(&run)["finished_at"].is_null()
    });
    assert_eq!(pipeline.ended(&run)["steps"]["pull"]["result"]["problems"][0]["path"], "growing.csv");
    assert_eq!(pipeline.ids("stage"), "1 2");
}
