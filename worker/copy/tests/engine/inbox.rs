//! Files that a supplier delivers are loaded once, on real nodes.

use crate::node::{Node, three_nodes};
use crate::random_trees::Dice;
use crate::run::{Folder, THEN, size, wait_until};
use crate::servers::databases::{Database, sqlite};
use serde_json::{Value, json};
use std::path::Path;

/// A supplier's share, and the table `t` that its files go into.
struct Intake {
    nodes: Vec<Node>,
    share: Folder,
    database: Database,
    deliveries: u64,
}

impl Intake {
    fn new(nodes: Vec<Node>, workflow: &Value) -> Self {
        let (share, database) = (Folder::of(&["in/.keep", "open"]), sqlite());
        database.sql("CREATE TABLE t (id int)");
        nodes[0].add_connection("share", &share.end());
        nodes[0].add_connection("dwh", &database.end);
        nodes[0].home.write("project/intake.yaml", &workflow.to_string(), THEN);
        nodes[0].run("apply project");
        Self { nodes, share, database, deliveries: 0 }
    }

    /// Each delivery has a later time, but is old enough to be complete.
    fn deliver(&mut self, name: &str, text: &str) {
        self.deliveries += 1;
        self.share.write("upload", text, THEN + 10 * self.deliveries);
        std::fs::rename(self.share.join("upload"), self.share.join("in").join(name)).unwrap();
    }

    fn ids(&self) -> Vec<u64> {
        self.database.sql("SELECT id FROM t ORDER BY id").lines().map(|id| id.parse().unwrap()).collect()
    }

    fn runs(&self) -> Vec<Value> {
        let list: Value = serde_json::from_str(&self.nodes[0].run("runs --limit 200 -o json")).unwrap();
        list["runs"].as_array().unwrap().clone()
    }

    /// Waits until there are this many runs and all have ended. Returns the latest one.
    fn await_runs(&self, count: usize) -> Value {
        wait_until("the runs end", || {
            let runs = self.runs();
            runs.len() >= count && runs.iter().all(|run| !run["finished_at"].is_null())
        });
        let runs = self.runs();
        assert_eq!(runs.len(), count);
        self.nodes[0].show(runs[0]["id"].as_str().unwrap())
    }

    fn retry(&self, run: &Value) {
        self.nodes[0].run(&format!("retry {}", run["id"].as_str().unwrap()));
    }

    fn set_open(&self, is_open: bool) {
        self.share.write("open", if is_open { "yes" } else { "" }, THEN);
    }

    fn files_in(&self, folder: &str) -> Vec<String> {
        self.share.names().into_iter().filter(|name| name.starts_with(folder) && name.ends_with(".csv")).collect()
    }
}

fn at(path: &str) -> Value {
    json!({"connection": "share", "path": path})
}

/// `check` fails unless the share is open. It reads the file itself, so a retry must give it the new path.
fn inbox_workflow(share: &Path) -> Value {
    let files = json!({"connection": "share", "path": "in/", "include": ["*.csv"], "every": "1s", "quiet": "100ms",
        "done": "in/done/", "failed": "failed"});
    let as_csv = json!({"connection": "share", "path": "${{ params.file }}", "format": "csv"});
    let script = r#"test -s "$FILE"; touch checking; while [ -e hold ]; do sleep 0.1; done; test -s open"#;
    json!({
        "workflow": "intake", "params": {"file": {}}, "on": {"files": files},
        "steps": {
            "check": {"cwd": share, "env": {"FILE": "${{ params.file }}"}, "run": script},
            "load": {"needs": "check", "retry": 3,
                "copy": {"from": as_csv, "to": {"connection": "dwh", "table": "t"}}},
            "backup": {"needs": "load", "retry": 3,
                "copy": {"from": at("${{ params.file }}"), "to": at("backup/${{ params.file }}")}},
        },
    })
}

fn with_inbox(nodes: Vec<Node>) -> Intake {
    let idle = json!({"workflow": "intake", "steps": {"a": {"run": "true"}}});
    let intake = Intake::new(nodes, &idle);
    intake.nodes[0].home.write("project/intake.yaml", &inbox_workflow(&intake.share).to_string(), THEN);
    assert!(!intake.nodes[0].run("apply project --strict").contains("warning"));
    intake
}

#[test]
#[ignore = "needs sqlite3"]
fn a_trigger_files_each_version_by_its_outcome_and_a_retry_finds_it() {
    let mut intake = with_inbox(vec![Node::start("--slots 4")]);
    intake.set_open(false);
    intake.deliver("a.csv", "id\n1\n");
    let monday = intake.await_runs(1);
    intake.deliver("a.csv", "id\n2\n");
    let tuesday = intake.await_runs(2);
    let tuesdays_file = format!("failed/{}/a.csv", tuesday["id"].as_str().unwrap());
    assert_eq!((&monday["state"], &tuesday["state"]), (&json!("failed"), &json!("failed")));
    assert_eq!(intake.files_in(""), [tuesdays_file.as_str(), "failed/a.csv"]);

    // A second failure leaves the file where it is.
    intake.retry(&tuesday);
    assert_eq!(intake.await_runs(2)["steps"]["move-to-failed"]["result"]["path"], tuesdays_file);

    intake.set_open(true);
    intake.retry(&monday);
    intake.await_runs(2);
    intake.retry(&tuesday);
    assert_eq!(intake.await_runs(2)["state"], "succeeded");
    assert_eq!((intake.ids(), intake.files_in("failed").len()), (vec![1, 2], 0));
    assert_eq!(intake.files_in("backup"), ["backup/in/a.csv"]);
    assert_eq!((intake.share.read("in/done/a.csv").as_str(), intake.files_in("in/").len()), ("id\n1\n", 2));

    intake.deliver("a.csv", "id\n2\n");
    let resent = intake.await_runs(3);
    assert_eq!(resent["steps"]["load"]["result"]["problems"][0]["reason"], "already_loaded", "{resent}");
    assert_eq!((intake.ids(), intake.files_in("in/done").len()), (vec![1, 2], 3));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_file_that_is_replaced_before_its_load_is_loaded_by_the_next_run_only() {
    let mut intake = with_inbox(vec![Node::start("--slots 4")]);
    intake.share.write("hold", "", THEN);
    intake.deliver("a.csv", "id\n1\n");
    wait_until("the first run starts", || intake.share.join("checking").exists());
    intake.deliver("a.csv", "id\n2\n");
    wait_until("the second run starts", || intake.runs().len() == 2);
    std::fs::remove_file(intake.share.join("hold")).unwrap();

    assert_eq!(intake.await_runs(2)["state"], "succeeded");
    assert_eq!(intake.runs()[1]["state"], "failed");
    assert_eq!(
        (intake.ids(), intake.files_in("in/"), intake.files_in("failed")),
        (vec![2], vec!["in/done/a.csv".to_owned()], vec![])
    );
}

#[test]
#[ignore = "needs sqlite3"]
fn each_delivery_arrives_once_while_runs_fail_and_nodes_die() {
    let mut dice = Dice(size("RELAIS_COPY_SEED", 7));
    let mut intake = with_inbox(three_nodes());
    let mut latest = [const { String::new() }; 2];
    let mut rows = 0;
    for round in 1..=10 {
        let slot = dice.below(2) as usize;
        let text = &mut latest[slot];
        let action = if text.is_empty() { "replace" } else { dice.pick(&["replace", "extend", "resend"]) };
        if action == "replace" {
            "id\n".clone_into(text);
        }
        if action != "resend" {
            rows += 1;
            *text += &format!("{rows}\n");
        }

        intake.set_open(dice.below(3) > 0);
        intake.deliver(&format!("{slot}.csv"), text);
        if round % 2 == 0 {
            wait_until("the run starts", || intake.runs().len() == round);
            std::thread::sleep(std::time::Duration::from_millis(dice.below(400)));
            intake.nodes[dice.below(3) as usize].restart();
        }

        let run = intake.await_runs(round);
        if run["state"] != "succeeded" {
            assert_eq!(intake.files_in("failed").len(), 1, "{run}");
            intake.set_open(true);
            intake.retry(&run);
        }
        let run = intake.await_runs(round);
        assert_eq!(run["state"], "succeeded", "{run}");
        assert_eq!(intake.ids(), Vec::from_iter(1..=rows), "round {round}: {action}");
        let filed = run["steps"]["move-to-done"]["result"]["path"].as_str().unwrap();
        assert_eq!(&intake.share.read(filed), text);
        assert_eq!(intake.files_in("in/"), intake.files_in("in/done/"));
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_corrected_file_is_loaded_before_it_counts_as_done() {
    let mut intake = with_inbox(vec![Node::start("--slots 4")]);
    let mut workflow = inbox_workflow(&intake.share);
    workflow["steps"] = json!({
        "fetch": {"copy": {"from": at("${{ params.file }}"), "to": {"path": "in/"}}},
        "load": {"needs": "fetch",
            "copy": {"from": {"path": "in/", "format": "csv"}, "to": {"connection": "dwh", "table": "t"}}},
        "check": {"needs": "load", "cwd": &*intake.share, "run": "test -s open"},
    });
    intake.nodes[0].home.write("project/intake.yaml", &workflow.to_string(), THEN);
    intake.nodes[0].run("apply project");

    intake.deliver("a.csv", "wrong\n1\n");
    let run = intake.await_runs(1);
    intake.share.write("failed/a.csv", "id\n1\n", THEN + 500);
    intake.retry(&run);
    assert_eq!((&intake.await_runs(1)["state"], intake.ids()), (&json!("succeeded"), vec![1]));

    // Once the rows are in the table, only a person can decide to load the file again.
    intake.set_open(false);
    intake.deliver("b.csv", "id\n2\n");
    let run = intake.await_runs(2);
    intake.share.write("failed/b.csv", "id\n2\n3\n", THEN + 500);
    intake.set_open(true);
    intake.retry(&run);
    let run = intake.await_runs(2);
    assert!(run["state"] == "failed" && run.to_string().contains("--from fetch"), "{run}");
    assert_eq!(intake.files_in("failed"), ["failed/b.csv"]);
}

#[test]
#[ignore = "needs sqlite3"]
fn a_failed_file_that_is_moved_back_gets_a_new_run() {
    let mut intake = with_inbox(vec![Node::start("--slots 4")]);
    intake.set_open(false);
    intake.deliver("a.csv", "id\n1\n");
    intake.await_runs(1);

    // The file returns at once, so a scan may never see the inbox without it.
    std::fs::rename(intake.share.join("failed/a.csv"), intake.share.join("in/a.csv")).unwrap();
    assert_eq!(intake.await_runs(2)["state"], "failed");

    intake.set_open(true);
    std::fs::rename(intake.share.join("failed/a.csv"), intake.share.join("in/a.csv")).unwrap();
    assert_eq!((&intake.await_runs(3)["state"], intake.ids()), (&json!("succeeded"), vec![1]));
}

#[test]
#[ignore = "needs sqlite3"]
fn files_that_a_failed_run_left_behind_are_not_loaded_again() {
    let mut intake = with_inbox(vec![Node::start("--slots 4")]);
    let from = json!({"connection": "share", "path": "in/", "format": "json"});
    let steps = json!({
        "load": {"copy": {"from": from, "to": {"connection": "dwh", "table": "t"}}},
        "check": {"needs": "load", "cwd": &*intake.share, "run": "test -s open"},
        "clean": {"needs": "check", "delete": at("in/*.json")},
    });
    intake.nodes[0].home.write("project/intake.yaml", &json!({"workflow": "intake", "steps": steps}).to_string(), THEN);
    intake.nodes[0].run("apply project");

    intake.set_open(false);
    intake.deliver("same.json", r#"[{"id": 1}]"#);
    intake.deliver("grown.json", "[\n {\"id\": 2},\n {\"id\": 3}\n]\n");
    intake.deliver("_hidden.json", r#"[{"id": 9}]"#);
    intake.nodes[0].run("run intake");
    assert_eq!(intake.await_runs(1)["state"], "failed");

    intake.set_open(true);
    intake.deliver("grown.json", "[\n {\"id\": 2},\n {\"id\": 3},\n {\"id\": 4}\n]\n");
    intake.nodes[0].run("run intake --wait");
    assert_eq!(intake.ids(), [1, 2, 3, 4]);
    assert!(intake.share.join("in/_hidden.json").exists() && !intake.share.join("in/same.json").exists());
}

fn incremental_load() -> Value {
    let from = json!({"connection": "share", "path": "in/", "format": "csv", "modified": {"since": "last_success"}});
    json!({"copy": {"from": from, "to": {"connection": "dwh", "table": "t"}}})
}

#[test]
#[ignore = "needs sqlite3"]
fn a_move_after_a_load_takes_what_this_run_or_an_earlier_one_loaded() {
    let steps = json!({
        "load": incremental_load(),
        "pause": {"needs": "load", "approval": "Archive the files?"},
        "archive": {"needs": "pause", "copy": {"mode": "move", "from": at("in/"), "to": at("archive/")}},
    });
    let mut intake = Intake::new(vec![Node::start("--slots 4")], &json!({"workflow": "intake", "steps": steps}));
    let start = |intake: &Intake| {
        let id = intake.nodes[0].run("run intake -o quiet");
        wait_until("the load ends", || intake.nodes[0].show(&id)["steps"]["load"]["state"] == "succeeded");
        id
    };

    intake.deliver("earlier.csv", "id\n1\n");
    intake.nodes[0].run(&format!("cancel {}", start(&intake)));
    intake.await_runs(1);
    intake.deliver("same.csv", "id\n2\n");
    intake.deliver("replaced.csv", "id\n3\n");
    let id = start(&intake);
    intake.deliver("replaced.csv", "id\n4\n");
    intake.share.write("in/late.csv", "id\n5\n", THEN - 1_000);
    wait_until("the approval", || {
        intake.nodes[0].command(&format!("approve {id}/pause")).output().unwrap().status.success()
    });

    assert_eq!(intake.await_runs(2)["state"], "succeeded");
    assert_eq!(intake.files_in(""), ["archive/earlier.csv", "archive/same.csv", "in/late.csv", "in/replaced.csv"]);
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn files_that_the_last_release_loaded_are_not_loaded_again() {
    let released = Path::new(&std::env::var("RELAIS_RELEASED").expect("RELAIS_RELEASED")).join("0.9.0/relais");
    let workflow = json!({"workflow": "intake", "steps": {"load": incremental_load()}});
    let mut intake = Intake::new(vec![Node::start_program(released, "--name one")], &workflow);
    let load = |intake: &mut Intake, id: u32| {
        intake.deliver(&format!("{id}.csv"), &format!("id\n{id}\n"));
        intake.nodes[0].run("run intake --wait");
    };

    load(&mut intake, 1);
    intake.nodes[0].upgrade();
    load(&mut intake, 2);
    wait_until("the upgrade is finished", || {
        intake.nodes[0].command("cluster upgrade --finish").output().unwrap().status.success()
    });
    load(&mut intake, 3);
    assert_eq!(intake.ids(), [1, 2, 3]);
}
