//! The runs of a schedule take each file and each row once, or say why they can't.

use super::ids;
use crate::random_trees::Dice;
use crate::run::{Copy, Ended, Folder, THEN};
use crate::servers::databases::{Database, all, sqlite};
use relais_formats::{Commit, CursorTask};
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};

/// Keeps the state between runs, as the node does.
#[derive(Default)]
pub(super) struct Schedule {
    pub(super) last_success: Option<(UnixMs, Value)>,
}

impl Schedule {
    pub(super) fn run(&mut self, mut copy: Copy, now: u64) -> Ended {
        (copy.task.submitted_at, copy.task.increments_key) = (UnixMs(now * 1_000), Some("schedule".to_owned()));
        (copy.task.last_success, copy.task.last_result) = self.last_success.clone().unzip();
        let exports_to_files =
            !copy.task.payload["from"]["since"].is_null() && copy.task.payload["to"]["table"].is_null();
        let boundary = copy.task.last_result.as_ref().and_then(|result| result["boundary"].as_str());
        copy.task.seen = exports_to_files.then(|| boundary.unwrap_or_default().to_owned());

        let ended = copy.run();
        if ended.code == Some(0) {
            // The boundary is kept with the result, so that a test which loses one loses both.
            let mut result = ended.result.clone();
            result["boundary"] = json!(std::fs::read_to_string(copy.files.join("seen")).ok().or(copy.task.seen));
            self.last_success = Some((copy.task.submitted_at, result));
        }
        ended
    }
}

pub(super) fn load(database: &Database, folder: &Folder) -> Copy {
    database.load(&folder.end(), "t").set("from.format", "csv").set("from.modified.since", "last_success")
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn files_with_any_time_are_loaded_once_while_runs_fail() {
    for (seed, database) in (1..).zip(all()) {
        let (mut dice, folder, mut schedule, mut count) = (Dice(seed), Folder::new(), Schedule::default(), 0);
        database.sql("CREATE TABLE t (id int)");
        for now in (0..16).map(|run| THEN + run * 100) {
            for _ in 0..dice.below(3) {
                count += 1;
                let modified = dice.pick(&[now, now - 70, now - 100_000, 4_000_000_000]);
                folder.write(&format!("{count}.csv"), &format!("id\n{count}\n"), modified);
            }
            let (mut copy, before) = (load(&database, &folder), schedule.last_success.clone());
            match dice.below(6) {
                // The last file fails the run.
                0 => folder.write("z.csv", "id\nx\n", THEN - 100),
                // The share is not mounted.
                1 => copy.task.connections.get_mut("from").unwrap()["path"] = json!(&*copy.files.join("empty")),
                2 => copy = copy.set("from.modified.until", "5m"),
                3 => copy = copy.set("dry_run", true),
                _ => {}
            }
            std::fs::create_dir(copy.files.join("empty")).unwrap();
            let is_dry = copy.task.payload["dry_run"] == true;
            schedule.run(copy, now);
            // The node may lose the result of a run that has committed.
            if is_dry || dice.below(4) == 0 {
                schedule.last_success = before;
            }
            let _ = std::fs::remove_file(folder.join("z.csv"));
        }
        schedule.run(load(&database, &folder), THEN + 10_000).ok();
        let all: Vec<String> = (1..=count).map(|id| id.to_string()).collect();
        assert_eq!(database.sql("SELECT id FROM t ORDER BY id"), all.join("\n"), "seed {seed}");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn the_files_of_runs_that_knew_only_times_are_not_loaded_again() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (id int)");
    let mut schedule = Schedule { last_success: Some((UnixMs(THEN * 1_000), json!({"high_water_mark": null}))) };
    folder.write("1.csv", "id\n1\n", THEN - 100);
    folder.write("2.csv", "id\n2\n", THEN - 10);
    schedule.run(load(&database, &folder), THEN + 100).ok();
    folder.write("3.csv", "id\n3\n", THEN - 100);
    schedule.run(load(&database, &folder), THEN + 200).ok();
    assert_eq!(database.sql("SELECT id FROM t"), "2\n3");
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn an_export_holds_back_no_row_and_repeats_none() {
    for database in all() {
        let timestamp = if database.end.kind() == "postgres" { "timestamp" } else { "datetime" };
        for (kind, first, later, exported) in [
            ("date", "(1, '2020-01-01'), (2, CURRENT_DATE)", "(3, '2020-01-02')", &[1, 2, 3][..]),
            (
                timestamp,
                "(1, '2020-01-01 10:00:00'), (2, '2962-01-01 10:00:00')",
                "(3, '2020-01-01 11:00:00')",
                &[1, 2, 3],
            ),
            ("int", "(1, 50)", "(3, 1); DELETE FROM t WHERE id = 1", &[1, 3]),
        ] {
            let (folder, mut schedule) = (Folder::new(), Schedule::default());
            let export =
                || database.export("t", &folder.end()).set("to.format", "csv").set("from.since.column", "mark");
            // In every zone, tomorrow has not ended.
            let open_day = match database.end.kind() {
                "sqlite" => "date('now')",
                "mssql" => "DATEADD(day, 1, GETDATE())",
                _ => "CURRENT_DATE + INTERVAL '1' DAY",
            };
            let first = first.replace("CURRENT_DATE", open_day);
            database.sql(&format!(
                "DROP TABLE IF EXISTS t; CREATE TABLE t (id int, mark {kind}); INSERT INTO t VALUES {first}"
            ));
            schedule.run(export(), THEN).ok();
            database.sql(&format!("INSERT INTO t VALUES {later}"));
            for _ in 0..2 {
                assert_eq!(schedule.run(export(), THEN).ok().warning(), "", "{kind}");
            }
            assert_eq!(ids(&folder), exported, "{kind}");
            if kind == timestamp {
                export().set("from.since.after", "2962-01-01").run().fails(2, "is in the future");
            }
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn rows_arrive_once_in_files_and_in_a_table_while_runs_fail_and_results_are_lost() {
    for (seed, database) in (1..).zip(all()) {
        let (mut dice, folder, mut count) = (Dice(seed), Folder::new(), 0);
        let (mut to_files, mut to_table) = (Schedule::default(), Schedule::default());
        database.sql("CREATE TABLE a (id int)");
        let export = || database.export("a", &folder.end()).set("to.format.type", "csv").set("from.since.column", "id");
        let copy = || database.copy("a", &database, "b").set("to.create", true).set("from.since.column", "id");
        let mut add_rows = |dice: &mut Dice| {
            for _ in 0..dice.below(3) {
                count += 1;
                database.sql(&format!("INSERT INTO a VALUES ({count})"));
            }
        };
        database.sql("INSERT INTO a VALUES (0)");
        for now in (0..10).map(|run| THEN + run * 100) {
            add_rows(&mut dice);
            let (before, mut export, mut copy) = (to_files.last_success.clone(), export(), copy());
            match dice.below(5) {
                0 => export = export.set("to.format.rows_per_file", 1).set("from.split.column", "id"),
                1 => [export, copy] = [export, copy].map(|run| run.set("from.since.column", "missing")),
                // An attempt commits, its node is lost, and the next attempt finds more rows.
                2 => {
                    copy.task.increments_key = Some("schedule".to_owned());
                    copy.run().ok();
                    add_rows(&mut dice);
                }
                _ => {}
            }
            to_files.run(export, now);
            to_table.run(copy, now);
            if dice.below(3) == 0 {
                (to_files.last_success, to_table.last_success) = (before, None);
            }
        }
        to_files.run(export(), THEN + 10_000).ok();
        to_table.run(copy(), THEN + 10_000).ok();
        assert_eq!(ids(&folder), (0..=count).collect::<Vec<u32>>(), "seed {seed}");
        assert_eq!(database.sql("SELECT id FROM b ORDER BY id"), database.sql("SELECT id FROM a ORDER BY id"));
        database.sql("DROP TABLE b");
        assert_eq!(to_table.run(copy(), THEN + 20_000).ok().result["rows"], count + 1, "a new table gets all rows");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn an_attempt_that_finds_its_receipt_tells_how_far_the_commit_has_come() {
    let with_cursor = |copy: Copy| {
        let mut copy = copy.set("cursor", json!({"name": "orders", "commit": "run"}));
        copy.task.increments_key = Some("key".to_owned());
        copy.task.cursor =
            Some(Box::new(CursorTask { commit: Commit::Run, target_key: "key".into(), ..Default::default() }));
        copy
    };
    for database in all() {
        database
            .sql("CREATE TABLE a (id int); CREATE TABLE b (id int); CREATE TABLE t (id int); INSERT INTO a VALUES (1)");
        let mut rows = with_cursor(database.copy("a", &database, "b").set("from.since.column", "id"));
        rows.run().ok();
        database.sql("INSERT INTO a VALUES (2)");
        assert_eq!(rows.run().ok().result["range"], json!({"from": null, "to": "1"}));

        let folder = Folder::new();
        let mut files = with_cursor(load(&database, &folder));
        files.task.seen = Some(String::new());
        for id in [1, 2] {
            folder.write(&format!("{id}.csv"), &format!("id\n{id}\n"), THEN - 100);
            files.run().ok();
        }
        let mut next_night = with_cursor(load(&database, &folder));
        next_night.task.seen = Some(files.files.read("seen"));
        next_night.run().ok();
        assert_eq!(database.sql("SELECT id FROM t ORDER BY id"), "1\n2");
    }
}
