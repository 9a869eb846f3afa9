//! The transaction of a load, its bad rows, and its choice of files.

use super::bad_rows;
use crate::run::{Copy, Folder, THEN};
use crate::servers::databases::{all, postgres, sqlite};
use crate::servers::{KEY, http};
use relais_protocol::time::UnixMs;
use rustix::process::Signal;
use serde_json::json;

/// With a low bandwidth, a load stops after the first file.
pub(super) fn short_and_long_file() -> Folder {
    let folder = Folder::new();
    folder.write("a.csv", "id\n1\n2\n", THEN);
    folder.write("b.csv", &format!("id\n3{}\n", " ".repeat(1 << 20)), THEN);
    folder
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_job_loads_once_whenever_its_attempt_is_lost() {
    for database in all() {
        let folder = short_and_long_file();
        database.sql("CREATE TABLE t (id int)");
        let mut copy = database.load(&folder.end(), "t").set("from.format", "csv").set("limits.bandwidth", "1KiB/s");
        for signal in [Signal::KILL, Signal::TERM] {
            let mut running = copy.start();
            running.until("the first file is loaded", |files| files.read("out").contains("a.csv"));
            running.process.signal(signal);
            running.wait();
            assert_eq!(database.sql("SELECT count(*) FROM t"), "0");
        }
        let mut copy = copy.set("limits", ());
        let [first, again] = [copy.run().ok(), copy.run().ok()];
        assert_eq!([&first.result["rows"], &again.result["rows"]], [3, 3]);
        assert_eq!(database.sql("SELECT count(*) FROM t"), "3");
        database.load(&folder.end().at("a.csv"), "t").run().ok();
        assert_eq!(database.sql("SELECT count(*) FROM t"), "5", "another job appends");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn jobs_with_one_receipt_load_once_and_refuse_other_work() {
    for database in all() {
        let folder = short_and_long_file();
        database.sql("CREATE TABLE t (id int)");
        let load = |key: &str, work: u64| {
            let mut copy = database.load(&folder.end().at("a.csv"), "t");
            copy.task.receipt = Some(key.to_owned());
            copy.task.receipt_check.work = Some(work);
            copy
        };
        let work = u64::MAX >> 1;
        load("step", work).run().ok();
        assert_eq!(load("step", work).run().ok().result["rows"], 2);
        load("step", work - 1).run().fails(2, "the job was modified");

        let mut upgraded = load("new", work);
        upgraded.task.receipt_check.former_keys.push("step".to_owned());
        assert!(upgraded.run().ok().warning().contains("earlier"));
        assert_eq!(database.sql("SELECT count(*) FROM t"), "2");

        database.sql("DELETE FROM t");
        load("step", work).run().fails(2, "has since been emptied");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_attempt_waits_for_an_earlier_one_that_still_runs() {
    let (database, folder) = (postgres(), short_and_long_file());
    database.sql("CREATE TABLE t (id int)");
    let mut early = database.load(&folder.end().with("bandwidth", "1GiB/s"), "t").set("from.format", "csv");
    let mut late = Copy { task: early.task.clone(), files: Folder::new() };
    early.files.write("shares", r#"{"from": 1000000}"#, THEN);
    let shares = early.files.join("shares");
    let mut first = early.start();
    first.until("the first file is loaded", |files| files.read("out").contains("a.csv"));
    let mut second = late.start();
    let waiting =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
    second.until("the second attempt waits", |_| database.sql(waiting) == "1");
    std::fs::write(shares, "{}").unwrap();
    assert_eq!([first.wait().ok().count("copied"), second.wait().ok().count("copied")], [2, 0]);
    assert_eq!(database.sql("SELECT count(*) FROM t"), "3");
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn bad_rows_fail_the_whole_load_or_are_put_aside() {
    for database in all() {
        let folder = Folder::new();
        folder.write("a.csv", "id,name\n1,\"a\nb\"\nx,c\n1,twin\n2,\n3,d,e\n4,f\n-5,g\n", THEN);
        database.sql(
            "CREATE TABLE t (id int PRIMARY KEY CHECK (id > 0), name text NOT NULL); INSERT INTO t VALUES (9, '')",
        );
        let load = || database.load(&folder.end(), "t").set("from.format", "csv").set("to.replace", true);
        let tolerant = || load().set("to.bad_rows", "rejected/");
        load().run().fails(2, r#""a.csv": line 4: "x" in column "id" is not a whole number"#);
        tolerant().set("to.max_bad_rows", 4).run().fails(2, "more than 4 rows");
        assert_eq!(tolerant().set("dry_run", true).run().ok().result["bad_rows"], 2);
        assert_eq!((database.sql("SELECT id FROM t").as_str(), folder.names().len()), ("9", 1));
        let bad = bad_rows(&folder, &tolerant().run().ok());
        assert_eq!(bad.iter().map(|row| row["line"].clone()).collect::<Vec<_>>(), [4, 5, 6, 7, 9]);
        assert_eq!(bad[1]["row"], json!({"id": "1", "name": "twin"}));
        folder.write("a.csv", "id,name\n", THEN);
        load().run().fails(2, "would empty the table");
        assert_eq!(database.sql("SELECT * FROM t ORDER BY id"), "1|a\nb\n4|f");
        if database.end.kind() == "mysql" {
            database.sql("ALTER TABLE t ENGINE = MyISAM");
            load().run().fails(2, "doesn't support transactions");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_user_who_may_not_create_tables_is_told_the_statement() {
    let (database, folder) = (postgres(), short_and_long_file());
    database.sql(&format!(
        "CREATE USER clerk PASSWORD '{KEY}'; CREATE SCHEMA s; GRANT USAGE ON SCHEMA s TO clerk;
         ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT, UPDATE ON TABLES TO clerk; CREATE TABLE s.t (id int)"
    ));
    let mut copy = Copy::new(&folder.end().at("a.csv"), &database.end.with("user", "clerk")).set("to.table", "s.t");
    database.sql(copy.run().fails(2, "permission denied").message.split_once("create it with: ").unwrap().1);
    assert_eq!(copy.run().ok().result["rows"], 2);
}

#[test]
#[ignore = "needs sqlite3"]
fn the_runs_of_a_schedule_load_each_file_once() {
    let (database, folder) = (sqlite(), Folder::of(&["notes.txt", "_tmp/a.csv", ".a.csv"]));
    database.sql("CREATE TABLE t (id int)");
    for (id, modified) in [(1, THEN - 100), (2, THEN - 10), (3, THEN + 10)] {
        folder.write(&format!("{id}.csv"), &format!("id\n{id}"), modified);
    }
    let load =
        |pattern| database.load(&folder.end(), "t").set("from.format", "csv").set("from.include", json!([pattern]));
    load("*.tsv").run().fails(1, "no files to load");
    let mut last_success = None;
    for now in [THEN, THEN + 100, THEN + 200].map(|time| UnixMs(time * 1_000)) {
        let mut copy = load("*.csv").set("from.modified.since", "last_success");
        (copy.task.submitted_at, copy.task.last_success) = (now, last_success.replace(now));
        copy.run().ok();
    }
    assert_eq!(database.sql("SELECT id FROM t"), "1\n2\n3");
}

#[test]
#[ignore = "needs sqlite3 and rclone"]
fn a_file_is_loaded_from_a_web_server() {
    let folder = short_and_long_file();
    let (database, server) = (sqlite(), http(&folder));
    database.sql("CREATE TABLE t (id int)");
    database.load(&server.end.at("a.csv"), "t").set("to.bad_rows", "bad/").run().fails(2, "web server");
    database.load(&server.end.at("a.csv"), "t").run().ok();
    assert_eq!(database.sql("SELECT id FROM t"), "1\n2");
    database.load(&server.end, "t").set("from.include", ["a.csv"]).set("from.format", "csv").run().ok();
    assert_eq!(database.sql("SELECT id FROM t"), "1\n2\n1\n2");
}
