//! Jobs with SQL, on each database.

mod sessions;

use crate::run::{End, Ended, Folder, Running, wait_until};
use crate::servers::KEY;
use crate::servers::databases::{Database, all, is_babelfish, mssql_if_named, mysql, on_servers, postgres, sqlite};
use relais_formats::{ReceiptCheck, SqlTask, Task};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering};

fn task(end: &End, mut payload: Value) -> SqlTask {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    payload["connection"] = "db".into();
    SqlTask {
        payload: payload.to_string(),
        connection: end.connection.clone(),
        secrets: end.secrets.clone(),
        receipt: format!("job-{}", NEXT.fetch_add(1, Ordering::Relaxed)),
        receipt_check: ReceiptCheck { work: Some(u64::MAX >> 1), ..ReceiptCheck::default() },
        is_repeated: false,
        follows_loss: false,
    }
}

fn attempt(task: &SqlTask) -> Ended {
    Running::start(&Task::Sql(task.clone()), &Folder::new()).wait()
}

fn after_loss(task: &SqlTask) -> SqlTask {
    SqlTask { is_repeated: true, follows_loss: true, ..task.clone() }
}

pub(crate) fn run(database: &Database, payload: Value) -> Ended {
    run_on(&database.end, payload)
}

pub(crate) fn run_on(end: &End, payload: Value) -> Ended {
    attempt(&task(end, payload))
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn values_are_bound_to_columns_of_any_type() {
    let note = "'); DROP TABLE t; -- \\ :day ä {date}";
    for database in all() {
        database.sql("CREATE TABLE t (id int, day date, price decimal(9, 2), note text, code varchar(9))");
        let query = "\u{feff}BEGIN;\r\nINSERT INTO t VALUES (:id, :day, :price, :note, :seven), (:seven, :none, :id, ':x;', :none); -- :y\r\n\
                     SELECT * FROM t WHERE id IN (:ids) AND id NOT IN (:empty) AND code = :seven AND (:day IS NULL OR day = :day);\r\nCOMMIT;";
        let query = query.replace("BEGIN;", database.or_tsql("BEGIN;", "BEGIN TRAN;"));
        let params = json!({"id": "1", "day": "2026-02-28", "price": 12.5, "note": note, "seven": 7, "none": null, "ids": [1, 7], "empty": []});
        let row = json!({"id": 1, "day": "2026-02-28", "price": 12.5, "note": note, "code": "7"});
        assert_eq!(
            run(&database, json!({"query": query, "params": params})).ok().result,
            json!({"rows": [row], "changed": 2})
        );

        let out = Folder::new();
        let export = database
            .query("SELECT id FROM t WHERE note = :note AND day = :day AND id IN (:ids)", &out.end().at("t.csv"));
        export.set("from.params", params).run().ok();
        assert_eq!(out.read("t.csv").lines().collect::<Vec<_>>(), ["id", "1"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn rows_lose_no_digit() {
    let query = "SELECT 12345678901234567.89 AS exact, 9007199254740993 AS id, 30.00 AS whole, TIMESTAMP '2026-01-02 03:04:05' AS t";
    let row = json!({"exact": "12345678901234567.89", "id": 9_007_199_254_740_993_u64, "whole": 30, "t": "2026-01-02T03:04:05"});
    let tsql = query.replace("TIMESTAMP '2026-01-02 03:04:05'", "CAST('2026-01-02 03:04:05' AS datetime2)");
    for database in on_servers() {
        let query = database.or_tsql(query, tsql.as_str());
        assert_eq!(run(&database, json!({"query": query})).ok().result["rows"], json!([row]));
    }

    let query = "CREATE TYPE mood AS ENUM ('ok'); DO $$ BEGIN PERFORM ':no;'; END $$;
        SELECT 'ok'::mood AS m, :list::text[] AS l, :map::jsonb AS j, '1 day'::interval AS i, pg_sleep(0) AS v, n / :two AS h
        FROM generate_series(2, 3) AS n GROUP BY n / :two";
    let params = json!({"list": ["a\",b", null], "map": {"a": [1]}, "two": 2});
    let row = json!({"m": "ok", "l": params["list"], "j": params["map"], "i": "1 day", "v": null, "h": 1});
    assert_eq!(run(&postgres(), json!({"query": query, "params": params})).ok().result["rows"], json!([row]));
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn any_failure_rolls_back_all_statements() {
    for database in all() {
        database.sql("CREATE TABLE t (n int PRIMARY KEY)");
        let insert = "INSERT INTO t VALUES (1), (2);\n";
        let query = format!("{insert}SELECT n FROM t");
        run(&database, json!({"query": insert.repeat(2)})).fails(2, "line 2");
        run(&database, json!({"query": format!("{insert}COMMIT; SELECT 1")})).fails(2, "transaction: false");
        run(&database, json!({"query": format!("{insert}SELECT n, n FROM t")})).fails(2, "two columns");
        run(&database, json!({"query": query, "max_rows": 1})).fails(2, "result is too large");
        run(&database, json!({"query": format!("{insert}SELECT :x AS x FROM t"), "params": {"x": "x".repeat(40_000)}}))
            .fails(2, "60 KiB");
        for expect in [json!("empty"), json!({"changed": 1}), json!({"n": {"max": 1}}), json!({"typo": 1})] {
            run(&database, json!({"query": query, "expect": expect})).fails(1, "`expect` failed");
        }
        let some_row = database.or_tsql("count(*) > 0", "CAST(count(*) AS bit)");
        run(&database, json!({"query": format!("SELECT {some_row} AS some_row FROM t"), "expect": true}))
            .fails(1, "some_row");
        run(&database, json!({"query": "SELECT n FROM t", "expect": {"n": 1}})).fails(1, "no row");
        run(&database, json!({"query": "SELECT 5 AS changed", "expect": {"changed": 0}})).fails(1, "rename the column");
        run(&database, json!({"query": format!("{query}; SELECT 1"), "expect": true})).fails(2, "only the last");

        run(&database, json!({"query": query, "max_rows": 2, "expect": {"rows": 2, "n": {"min": 1}}})).ok();
        assert_eq!(database.sql("SELECT count(*) FROM t"), "2");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_lost_attempt_changes_nothing_twice() {
    for database in all() {
        database.sql("CREATE TABLE t (n int); INSERT INTO t VALUES (0)");
        let query = "UPDATE t SET n = n + 1; SELECT n, 'ä' AS text FROM t";
        let job = task(&database.end, json!({"query": query}));
        assert_eq!(attempt(&job).ok().result, attempt(&after_loss(&job)).ok().result);

        let twin = after_loss(&task(&database.end, json!({"query": query})));
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| attempt(&twin).ok());
            }
        });

        let loose = task(&database.end, json!({"query": query, "transaction": false}));
        attempt(&loose).ok();
        attempt(&after_loss(&loose)).fails(2, "can't tell whether its changes were applied");
        assert_eq!(database.sql("SELECT n FROM t"), "3");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn first_attempts_with_one_receipt_commit_once_and_refuse_other_work() {
    for database in all() {
        database.sql("CREATE TABLE t (n int); INSERT INTO t VALUES (0)");
        let mut job = task(&database.end, json!({"query": "UPDATE t SET n = n + 1; SELECT n FROM t"}));
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| assert_eq!(attempt(&job).ok().result, json!({"rows": [{"n": 1}], "changed": 1})));
            }
        });

        job.receipt_check.work = Some(2);
        attempt(&job).fails(2, "the job was modified");
        assert_eq!(database.sql("SELECT n FROM t"), "1");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_receipt_without_a_hash_counts_unless_the_step_has_changed() {
    let database = sqlite();
    database.sql(
        r#"CREATE TABLE relais_sql (job varchar(100) PRIMARY KEY, done_at bigint, result text);
           INSERT INTO relais_sql VALUES ('old', 0, '{"rows":[],"changed":7}')"#,
    );
    let mut job = task(&database.end, json!({"query": "DELETE FROM missing"}));
    job.receipt_check.former_keys.push("old".to_owned());
    assert_eq!(attempt(&job).ok().result["changed"], 7);

    job.receipt_check.has_changed = true;
    attempt(&job).fails(2, "WHERE job = 'old'");
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn without_a_receipt_a_person_decides() {
    let database = postgres();
    database.sql(&format!(
        "CREATE TABLE t (n int); CREATE USER typist PASSWORD '{KEY}'; GRANT INSERT ON t TO typist;
         REVOKE CREATE ON SCHEMA public FROM PUBLIC"
    ));
    let job = task(&database.end.with("user", "typist"), json!({"query": "INSERT INTO t VALUES (1)"}));
    attempt(&job).ok();
    attempt(&after_loss(&job)).fails(2, "relais_sql");
    assert_eq!(database.sql("SELECT count(*) FROM t"), "1");

    let database = mysql();
    let query = "CREATE PROCEDURE p() BEGIN SELECT 1 AS n; SIGNAL SQLSTATE '45000'; END; CALL p()";
    run(&database, json!({"query": query})).fails(2, "earlier changes may have been committed");
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_cancel_ends_the_query_on_the_server() {
    let cases = [
        (postgres(), "SELECT pg_sleep(3600)", "pg_stat_activity WHERE datname = current_database() AND query"),
        (mysql(), "SELECT sleep(3600)", "information_schema.processlist WHERE db = database() AND info"),
    ];
    // Babelfish does not cancel queries.
    let microsoft = match mssql_if_named() {
        Some(database) if !is_babelfish() => {
            Some((database, "WAITFOR DELAY '01:00'", "sys.dm_exec_requests WHERE database_id = DB_ID() AND command"))
        }
        _ => None,
    };
    for (database, sleep, queries) in cases.into_iter().chain(microsoft) {
        database.sql("CREATE TABLE t (n int)");
        let shown = database.or_tsql(sleep, "WAITFOR");
        let sleepers = || database.sql(&format!("SELECT count(*) FROM {queries} LIKE '{shown}%'"));
        let job = task(&database.end, json!({"query": format!("INSERT INTO t VALUES (1);{sleep}")}));

        let files = Folder::new();
        let mut running = Running::start(&Task::Sql(job), &files);
        running.until("it sleeps", |_| sleepers() == "1");
        running.process.signal(Signal::TERM);
        assert_eq!(running.wait().code, Some(1));
        wait_until("the query has ended", || sleepers() == "0");
        assert_eq!(database.sql("SELECT count(*) FROM t"), "0");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn sqlite_stays_in_its_file() {
    let database = sqlite();
    for query in ["SELECT 1; /* */ attach 'other' AS o", "VACUUM INTO 'other'", "PRAGMA \"temp_store_directory\" = '.'"]
    {
        run(&database, json!({"query": query, "transaction": false})).fails(2, "a file other than the connection's");
    }
    run(&database, json!({"query": "SELECT load_extension('none')"})).fails(2, "not authorized");
    run(&database, json!({"query": "SELECT @unbound"})).fails(2, "has no value");
    run(&database, json!({"query": "VACUUM", "transaction": false})).ok();
}
