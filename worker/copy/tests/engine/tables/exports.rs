//! Parts, increments, and what an export leaves in its folder.

use super::ids;
use crate::proxy::cut_after;
use crate::run::{Copy, Folder};
use crate::servers::databases::{Database, all, on_servers, postgres, sqlite};
use crate::servers::with_stores;
use rustix::process::Signal;

/// Makes the table `t` with the ids 1 to 20. The other columns of the last row are NULL.
fn fill(database: &Database) {
    let row = |id| format!("({id}, {}.5, '2020-01-{id:02}', '2020-01-{id:02} 10:00:00.5'),", id - 9);
    let rows: String = (1..20).map(row).collect();
    database.sql(&format!(
        "CREATE TABLE t (id int, price decimal(6, 2), day date, seen timestamp(3) NULL);
         INSERT INTO t VALUES {rows} (20, NULL, NULL, NULL)"
    ));
}

/// Lists a folder without the one marker that says which export owns it.
fn without_marker(folder: &Folder) -> Vec<String> {
    let (markers, others): (Vec<_>, _) =
        folder.names().into_iter().partition(|name| name.starts_with(".relais-export-"));
    assert_eq!(markers.len(), 1, "{markers:?}");
    others
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn parts_have_each_row_once_and_replace_the_parts_of_the_run_before() {
    for database in all() {
        fill(&database);
        let (folder, query) = (Folder::of(&["part-list.csv"]), "SELECT * FROM t -- all\n;");
        for (column, parts) in [("id", 5), ("price", 4), ("day", 3), ("seen", 2)] {
            let copy = database.query(query, &folder.end()).set("to.format", "csv");
            let accepts_snapshots = column != "price";
            let copy = copy.set("to.allow_inexact", accepts_snapshots);
            let ended = copy.set("from.split.column", column).set("from.split.parts", parts).run().ok();
            assert_eq!(ids(&folder), Vec::from_iter(1..=20), "{column}");
            let is_split = database.end.kind() == "postgres" || (accepts_snapshots && database.end.kind() != "sqlite");
            assert_eq!(without_marker(&folder).len(), 1 + if is_split { parts } else { 1 }, "{column}");
            assert_eq!([&ended.result["rows"], &ended.progress["rows"]], [20, 20]);
        }
        database.sql("DELETE FROM t");
        let copy = database.query(query, &folder.end());
        copy.set("to.format", "csv").set("from.split.column", "id").run().ok();
        assert_eq!(without_marker(&folder), ["part-00-00000.csv", "part-list.csv"]);
        assert_eq!(folder.read("part-00-00000.csv"), "id,price,day,seen\n");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_parts_of_postgres_share_one_snapshot() {
    let (database, folder) = (postgres(), Folder::new());
    fill(&database);
    // A sequence is outside of all snapshots. It holds up the search for the ranges, which comes before the parts.
    database.sql(
        "CREATE SEQUENCE gate; CREATE FUNCTION held() RETURNS bool LANGUAGE plpgsql AS
         'BEGIN WHILE NOT (SELECT is_called FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN true; END'",
    );
    let copy = database.query("SELECT * FROM t WHERE held()", &folder.end());
    let mut copy = copy.set("to.format", "csv").set("from.split.column", "id");
    let mut running = copy.start();
    let sleepers =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
    running.until("the export waits", |_| database.sql(sleepers) == "1");
    database.sql("UPDATE t SET id = id + 100");
    database.sql("SELECT nextval('gate')");
    assert_eq!(running.wait().ok().count("copied"), 4);
    assert_eq!(ids(&folder), Vec::from_iter(1..=20));
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn an_incremental_export_adds_each_new_row_once() {
    for database in all() {
        fill(&database);
        for column in ["id", "seen"] {
            let folder = Folder::new();
            let export =
                || database.export("t", &folder.end()).set("to.format", "csv").set("from.since.column", column);
            let after = |result: &serde_json::Value| {
                let mut copy = export();
                copy.task.last_result = Some(result.clone());
                copy.run().ok().result
            };
            let idle = after(&export().run().ok().result);
            assert_eq!((idle["rows"].as_u64(), without_marker(&folder).len()), (Some(0), 1));
            // The result of the first of these two runs is lost.
            let results = [21, 22].map(|id| {
                database.sql(&format!("INSERT INTO t (id, seen) VALUES ({id}, '2020-01-19 10:00:00.5{id}')"));
                after(&idle)
            });
            assert_eq!([&results[0]["rows"], &results[1]["rows"]], [1, 2]);
            export().run().fails(2, "`since.after`");
            let by_hand = export().set("from.since.after", results[1]["high_water_mark"].clone()).run().ok();
            assert_eq!(by_hand.result["rows"], 0);
            assert_eq!(ids(&folder), Vec::from_iter(1..=22));
            database.sql("DELETE FROM t WHERE id > 20");
        }
    }
}

#[test]
#[ignore = "needs sqlite3 and S3, Azure and SFTP servers"]
fn rows_go_to_each_store_and_back() {
    let database = sqlite();
    fill(&database);
    database.sql("CREATE TABLE back AS SELECT * FROM t LIMIT 1");
    with_stores(|stores| {
        for store in stores.iter().map(|store| store.at("tables/{date}")) {
            let export = |rows: u32| {
                database.export("t", &store).set("to.format.type", "parquet").set("to.format.rows_per_file", rows)
            };
            assert_eq!(export(6).run().ok().count("copied"), 4);
            for dry_run in [true, false] {
                let ended = export(10).set("dry_run", dry_run).run().ok();
                assert_eq!([ended.count("copied"), ended.count("deleted")], [2, 2]);
            }
            database.load(&store, "back").set("from.format", "parquet").set("to.replace", true).run().ok();
            assert_eq!(database.sql("SELECT * FROM back"), database.sql("SELECT * FROM t"));
        }
    });
}

#[test]
#[ignore = "needs sqlite3"]
fn a_lost_export_is_not_loaded_and_its_next_attempt_cleans_up() {
    let (database, folder) = (sqlite(), Folder::new());
    fill(&database);
    let copy = database.query("SELECT id, zeroblob(iif(id < 4, 1, 1000000)) FROM t", &folder.end());
    let mut copy =
        copy.set("to.format.type", "csv").set("to.format.rows_per_file", 1).set("limits.bandwidth", "4KiB/s");
    let mut running = copy.start();
    running.until("some files are stored", |_| ids(&folder) == [1, 2, 3]);
    running.process.signal(Signal::KILL);
    running.wait();
    database.load(&folder.end(), "t").set("from.format", "csv").run().fails(1, "hasn't finished");
    database.sql("DELETE FROM t WHERE id <> 2");
    copy.run().ok();
    assert_eq!((ids(&folder), without_marker(&folder).len()), (vec![2], 1));
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn an_answer_that_breaks_off_is_not_taken_for_the_whole_table() {
    for database in on_servers() {
        fill(&database);
        let folder = Folder::new();
        let (port, file) = (cut_after(database.port(), 300_000), folder.end().at("a.csv"));
        let copy = Copy::new(&database.end.with("port", port), &file);
        let long = database.or_tsql("repeat('x', 100000)", "replicate(CAST('x' AS varchar(max)), 100000) AS x");
        copy.set("from.query", format!("SELECT {long} FROM t")).run().fails(1, "database connection failed");
        let fails_late = "SELECT (SELECT b.id FROM t b WHERE b.id = a.id OR a.id = 15) AS id FROM t a";
        database.query(fails_late, &file).run().fails(2, "more than");
        assert!(folder.names().is_empty());
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_wrong_query_changes_nothing() {
    for database in all() {
        fill(&database);
        let folder = Folder::of(&["a.csv"]);
        for (query, words) in [
            ("SELECT * FROM absent", "absent"),
            ("SELECT id, id FROM t", database.or_tsql("two columns", "column")),
            ("DELETE FROM t RETURNING id", "query"),
            ("SELECT 1; DELETE FROM t", "query"),
        ] {
            database.query(query, &folder.end().at("a.csv")).run().fails(2, words);
        }
        assert_eq!([database.sql("SELECT count(*) FROM t"), folder.read("a.csv")], ["20", "a.csv"]);
    }
}

#[test]
#[ignore = "long: it moves 240 MB; needs sqlite3"]
fn more_rows_than_fit_in_memory_are_exported_and_loaded() {
    let (database, folder) = (sqlite(), Folder::new());
    let query = "WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < 2400) \
        SELECT id, id || (SELECT hex(zeroblob(50000))) AS body FROM n";
    let copy = database.query(query, &folder.end()).set("to.format.type", "parquet");
    let exported = copy.set("to.format.compression", "none").run().ok();
    database.sql(
        "CREATE TABLE sizes (size int); CREATE TABLE t (id int, body text); CREATE TRIGGER measure BEFORE INSERT ON t
         BEGIN INSERT INTO sizes VALUES (length(CAST(new.body AS blob)) - length(new.id)); SELECT raise(IGNORE); END",
    );
    let loaded = database.load(&folder.end(), "t").set("from.format", "parquet").run().ok();
    println!("export: {}; load: {}", exported.costs, loaded.costs);
    assert_eq!((exported.count("copied"), database.sql("SELECT sum(size) FROM sizes").as_str()), (2, "240000000"));
    assert!(exported.peak.max(loaded.peak) < 200_000_000);
}
