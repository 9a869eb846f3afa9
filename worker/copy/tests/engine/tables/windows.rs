//! A load without a key delivers each version of a row once, or fails.

use super::incremental;
use crate::run::wait_until;
use crate::servers::databases::{Database, mysql, postgres, sqlite};

#[track_caller]
fn assert_copies(database: &Database, rows: u64) {
    let ended = incremental(database, database).run().ok();
    assert_eq!((&ended.result["rows"], ended.warning()), (&rows.into(), ""));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_window_with_too_many_rows_fails_only_if_a_row_has_arrived() {
    let database = sqlite();
    database.sql(
        "CREATE TABLE source (id int PRIMARY KEY, changed text);
         WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < 110000)
         INSERT INTO source SELECT id, '2020-01-01 12:00:00' FROM ids",
    );
    assert_copies(&database, 110_000);
    database
        .sql("UPDATE source SET changed = '2020-01-01 12:30:00' WHERE id <= 300; DELETE FROM source WHERE id = 301");
    assert_copies(&database, 300);

    database.sql("INSERT INTO source VALUES (0, '2020-01-01 12:00:00')");
    incremental(&database, &database).run().fails(2, "too many to tell apart");
    let repeated = incremental(&database, &database).set("from.since.lookback", "1s").run().ok();
    assert!(repeated.result["rows"].as_u64() < Some(350), "{}", repeated.result);
    assert_eq!(database.sql("SELECT count(*) FROM orders WHERE id = 0"), "1");
}

#[test]
#[ignore = "needs MariaDB"]
fn a_large_window_fits_into_mariadb_and_includes_zero_dates_once() {
    let database = mysql();
    database.sql(
        "CREATE TABLE source (id int PRIMARY KEY, `größe 量` int, changed datetime NOT NULL DEFAULT '0000-00-00 00:00:00');
         INSERT INTO source SELECT seq, 1, '2020-01-01 12:00:00' FROM seq_1_to_20000; INSERT INTO source (id) VALUES (-1)",
    );
    assert_copies(&database, 20_001);
    database.sql("INSERT INTO source VALUES (0, 1, '2020-01-01 10:00:00'); INSERT INTO source (id) VALUES (-2)");
    assert_copies(&database, 2);
    assert_copies(&database, 0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_window_waits_for_a_transaction_of_any_length() {
    let database = postgres();
    let add_day = |day: u32| {
        database.sql(&format!(
            "INSERT INTO source SELECT '2020-01-{day:02}'::timestamptz + step * interval '1 minute' FROM generate_series(1, 1400) AS step"
        ));
        assert_copies(&database, 1_400);
    };
    database.sql("CREATE TABLE source (changed timestamptz); CREATE TABLE gate (id int)");
    add_day(1);

    std::thread::scope(|scope| {
        scope.spawn(|| {
            database.sql(
                "BEGIN; INSERT INTO source VALUES ('2020-01-02 00:00:30');
                 DO $$ BEGIN FOR step IN 1..1200 LOOP EXIT WHEN EXISTS (TABLE gate); PERFORM pg_sleep(0.1); END LOOP; END $$; COMMIT",
            )
        });
        let writers =
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_xid IS NOT NULL";
        wait_until("the transaction has written", || database.sql(writers) == "1");
        (2..=4).for_each(add_day);
        database.sql("INSERT INTO gate VALUES (1)");
    });
    assert_copies(&database, 1);
    assert_copies(&database, 0);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_query_with_the_current_time_repeats_no_row() {
    let database = postgres();
    database
        .sql("CREATE TABLE events (changed timestamp); CREATE VIEW source AS SELECT *, now(), random() FROM events");
    for time in ["2020-01-01 12:00", "2020-01-01 11:00", "2962-01-01 12:00", "2020-01-01 13:00"] {
        database.sql(&format!("INSERT INTO events VALUES ('{time}')"));
        assert_copies(&database, 1);
    }
    assert_copies(&database, 0);
}

#[test]
#[ignore = "needs sqlite3"]
fn a_cursor_on_ids_ignores_updates_and_notices_a_restart() {
    let database = sqlite();
    database.sql("CREATE TABLE source (changed int PRIMARY KEY, state text); INSERT INTO source VALUES (1, 'a'), (3, 'a'), (4, 'a')");
    assert_copies(&database, 3);
    database.sql("UPDATE source SET state = 'b' WHERE changed = 1; DELETE FROM source WHERE changed = 4");
    assert_copies(&database, 0);
    database.sql("INSERT INTO source VALUES (2, 'a')");
    assert_copies(&database, 1);

    database.sql("DELETE FROM source; INSERT INTO source VALUES (1, 'again')");
    incremental(&database, &database).run().fails(2, "started over");
}

#[test]
#[ignore = "needs sqlite3"]
fn editing_the_query_keeps_the_window() {
    let database = sqlite();
    database.sql("CREATE TABLE source (id int PRIMARY KEY, changed text); INSERT INTO source VALUES (0, '2020-01-01')");
    assert_copies(&database, 1);

    let queries =
        ["SELECT * FROM source", "SELECT id, changed FROM source WHERE id >= 0", "SELECT *, 7 AS shop FROM source"];
    for (id, query) in (1..).zip(queries) {
        database.sql(&format!("INSERT INTO source VALUES ({id}, '2020-01-01')"));
        let mut copy = incremental(&database, &database).set("from.query", query);
        copy.task.payload["from"].as_object_mut().unwrap().remove("table");
        copy.run().ok();
        assert_eq!(
            database.sql("SELECT count(*) || ' ' || max(id) FROM orders"),
            format!("{} {id}", id + 1),
            "{query}"
        );
    }
}
