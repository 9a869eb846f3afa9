//! Sessions behave as in the database's own client: they have a time zone, and show the server's messages.

use super::run;
use crate::run::{Folder, THEN};
use crate::servers::databases::{Database, all, mysql, postgres, sqlite};
use serde_json::json;

const CHICAGO: &str = "America/Chicago";
/// The end of Chicago's summer time in 2025. The test server has no zones of its own.
const CHICAGO_IN_MYSQL: &str = "
    INSERT IGNORE INTO mysql.time_zone VALUES (1, 'N');
    INSERT IGNORE INTO mysql.time_zone_transition_type VALUES (1, 0, -21600, 0, 'CST'), (1, 1, -18000, 1, 'CDT');
    INSERT IGNORE INTO mysql.time_zone_transition VALUES (1, 1741507200, 1), (1, 1762066800, 0);
    INSERT IGNORE INTO mysql.time_zone_name VALUES ('America/Chicago', 1)";

/// In Chicago, sale 1 is on November 1, and the sales 2 and 3 are both at 01:30 of the next day.
fn shops() -> [Database; 2] {
    let mysql = mysql();
    mysql.sql(CHICAGO_IN_MYSQL);
    [(postgres(), "timestamptz"), (mysql, "timestamp NULL")].map(|(database, instant)| {
        database.sql(&format!(
            "CREATE TABLE sales (id int PRIMARY KEY, sold {instant});
             INSERT INTO sales VALUES (1, '2025-11-02 02:00'), (2, '2025-11-02 06:30'), (3, '2025-11-02 07:30')"
        ));
        database
    })
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_day_is_that_of_the_chosen_zone() {
    let query = "SELECT sold FROM sales WHERE CAST(sold AS date) = '2025-11-01'";
    for mut shop in shops() {
        let out = Folder::new();
        let unchosen = run(&shop, json!({"query": query})).ok();
        assert_eq!(unchosen.result["rows"], json!([]));

        // The test servers are five and a half hours ahead of UTC.
        shop.end = shop.end.with("time_zone", "server");
        let of_server = run(&shop, json!({"query": "SELECT sold FROM sales WHERE id = 1"})).ok();
        assert_eq!(of_server.result["rows"], json!([{"sold": "2025-11-02T07:30:00+05:30"}]));

        shop.end = shop.end.with("time_zone", CHICAGO);
        for transaction in [true, false] {
            let local = run(&shop, json!({"query": query, "transaction": transaction})).ok();
            assert_eq!(local.result["rows"], json!([{"sold": "2025-11-01T21:00:00-05:00"}]));
        }
        assert_eq!(shop.query(query, &out.end().at("local.csv")).run().ok().warning(), "");
        assert_eq!(out.read("local.csv").lines().collect::<Vec<_>>(), ["sold", "2025-11-02 02:00:00+00"]);

        let of_step = run(&shop, json!({"query": query, "time_zone": "UTC"})).ok();
        assert_eq!(of_step.result["rows"], json!([]));
        assert!(!of_step.output.contains("warning"), "{}", of_step.output);
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_zone_changes_no_instant_and_no_mark_even_in_the_repeated_hour() {
    let query = "SELECT * FROM sales ORDER BY id DESC";
    for mut shop in shops() {
        let out = Folder::new();
        shop.query(query, &out.end().at("utc.csv")).run().ok();
        shop.end = shop.end.with("time_zone", CHICAGO);
        shop.query(query, &out.end().at("local.csv")).run().ok();
        assert_eq!(out.read("local.csv"), out.read("utc.csv"));

        for export in [shop.query(query, &out.end().at("query/")), shop.export("sales", &out.end().at("table/"))] {
            let since = json!({"column": "sold", "after": "2025-11-02 06:45:00+00"});
            let result = export.set("to.format", json!({"type": "csv"})).set("from.since", since).run().ok().result;
            assert_eq!(result["rows"], 1, "{result}");
            assert!(result["high_water_mark"].as_str().unwrap().starts_with("2025-11-02 07:30:00"), "{result}");
        }

        let before = shop.sql(query);
        shop.sql("DELETE FROM sales");
        shop.load(&out.end().at("local.csv"), "sales").run().ok();
        assert_eq!(shop.sql(query), before);
        shop.load(&out.end().at("local.csv"), "sales").set("to.upsert", "id").run().ok();
        assert_eq!(shop.sql(query), before);
    }
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_loaded_time_without_an_offset_is_in_the_zone_of_the_session() {
    let files = Folder::new();
    files.write("t.csv", "id,sold\n1,2025-11-01 21:00\n2,2025-11-02 01:30\n3,2025-11-02 01:30Z\n", THEN);
    for mut shop in shops() {
        for (zone, in_utc) in [
            (CHICAGO, ["02 02:00", "02 07:30", "02 01:30"]),
            ("server", ["01 15:30", "01 20:00", "02 01:30"]),
            ("UTC", ["01 21:00", "02 01:30", "02 01:30"]),
        ] {
            shop.end = shop.end.with("time_zone", zone);
            shop.load(&files.end().at("t.csv"), "sales").set("to.upsert", "id").run().ok();
            let stored = shop.sql("SELECT sold FROM sales ORDER BY id");
            assert_eq!(stored.lines().map(|time| &time[8..16]).collect::<Vec<_>>(), in_utc, "{zone}");
        }
    }
}

#[test]
#[ignore = "needs MariaDB"]
fn mysql_keeps_its_local_time_in_defaults_and_never_drops_an_offset_unnoticed() {
    let (mut database, files) = (mysql(), Folder::new());
    database.end = database.end.with("time_zone", "server");
    database.sql("CREATE TABLE t (sold timestamp NULL, loaded datetime DEFAULT now())");
    files.write("t.csv", "sold\n2026-07-01 02:00Z\n", THEN);
    database.load(&files.end().at("t.csv"), "t").run().ok();
    assert_eq!(database.sql("SELECT sold FROM t WHERE loaded > now() + INTERVAL 5 HOUR"), "2026-07-01 02:00:00");

    let query = "SELECT count(*) AS n FROM t WHERE sold <= :time";
    let until = |time: &str| run(&database, json!({"query": query, "params": {"time": time}}));
    until("2026-07-01T03:00:00Z").fails(2, "ignores the offset");
    assert_eq!(until("2026-07-01T08:00:00+05:30").ok().result["rows"], json!([{"n": 1}]));
}

#[test]
#[ignore = "needs MariaDB and sqlite3"]
fn a_zone_that_would_have_no_effect_is_refused() {
    let payload = |zone: &str| json!({"query": "SELECT 1", "time_zone": zone});
    run(&sqlite(), payload(CHICAGO)).fails(2, "SQLite has no time zone");
    run(&mysql(), payload("Asia/Tokyo")).fails(2, "mysql_tzinfo_to_sql");
    run(&mysql(), payload("+02:00")).fails(2, "not a valid time zone");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_is_heard_in_steps_and_loads() {
    let mut database = postgres();
    database.end = database.end.with("time_zone", CHICAGO);
    database.sql(
        "CREATE TABLE t (n int);
         CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
             AS $$ BEGIN RAISE WARNING '% in %', 6 / NEW.n, current_setting('TimeZone'); RETURN NEW; END $$;
         CREATE TRIGGER audit BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION audit()",
    );
    let files = Folder::new();
    files.write("t.csv", "n\n2\n", THEN);
    let step = run(&database, json!({"query": "INSERT INTO t VALUES (2)"}));
    for ended in [step, database.load(&files.end().at("t.csv"), "t").run()] {
        assert_eq!(ended.ok().message.trim(), "WARNING: 3 in America/Chicago");
    }
    run(&database, json!({"query": "INSERT INTO t VALUES (0)"})).fails(2, "function audit()");
}

#[test]
#[ignore = "needs MariaDB"]
fn the_warnings_of_mysql_are_shown_and_change_no_count() {
    let database = mysql();
    database.sql("CREATE TABLE t (n int PRIMARY KEY)");
    let query = "INSERT IGNORE INTO t VALUES (1), (1); INSERT IGNORE INTO t VALUES (1), (2);
        SET @added = ROW_COUNT(); SELECT @added AS n";
    let ended = run(&database, json!({"query": query})).ok();
    assert!(ended.message.contains("Duplicate entry"), "{}", ended.message);
    assert_eq!(ended.result["rows"], json!([{"n": 1}]));

    let out = Folder::new();
    let export = database.query("SELECT CAST('3 kg' AS signed) AS n", &out.end().at("t.csv")).run().ok();
    assert!(export.message.contains("3 kg"), "{}", export.message);
}

#[test]
#[ignore = "needs PostgreSQL and sqlite3"]
fn an_error_names_its_line_within_the_statement() {
    let query = "SELECT 1;\n-- Größe\nSELECT 1 IN (\n:ids\n),\n  typo AS n";
    for database in [postgres(), sqlite()] {
        let ended = run(&database, json!({"query": query, "params": {"ids": [1, 2]}})).fails(2, "line 3");
        assert!(ended.message.contains("LINE 6, at: typo AS n"), "{}", ended.message);
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn the_statements_of_relais_leave_no_messages() {
    for database in all() {
        database.sql("CREATE TABLE t (n int)");
        for transaction in [true, true, false] {
            let ended = run(&database, json!({"query": "INSERT INTO t VALUES (1)", "transaction": transaction}));
            assert_eq!(ended.ok().message, "");
        }
    }
}
