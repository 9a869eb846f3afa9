//! The usual source: a database without snapshot options, and a login that may only read.
//!
//! Babelfish always has snapshots and only speaks English, so these tests need Microsoft's server.

use crate::run::{Copy, Folder};
use crate::servers::databases::{is_babelfish, mssql_with_defaults};
use crate::sql::run_on;
use crate::tables::ids;
use serde_json::json;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, day datetime, stamp rowversion);
    INSERT INTO t (id, day) VALUES (1, '20260304'), (2, '20260403')";

#[test]
#[ignore = "needs SQL Server"]
fn a_reader_exports_a_table_and_follows_a_cursor() {
    if is_babelfish() {
        return;
    }
    let database = mssql_with_defaults();
    database.tsql(TABLE);
    let reader = database.reader("us_english");
    assert_eq!(reader.test().ok().warning(), "");
    let export = |folder: &Folder| Copy::new(&reader, &folder.end()).set("from.table", "t").set("to.format", "csv");

    let whole = Folder::new();
    assert_eq!(export(&whole).run().ok().warning(), "");
    assert_eq!(ids(&whole), [1, 2]);

    let increments = Folder::new();
    let first = export(&increments).set("from.since.column", "stamp").run().ok();
    assert_eq!(first.warning(), "");
    database.tsql("INSERT INTO t (id) VALUES (3)");
    let mut next = export(&increments).set("from.since.column", "stamp");
    next.task.last_result = Some(first.result);
    next.run().ok();
    assert_eq!(ids(&increments), [1, 2, 3]);
}

#[test]
#[ignore = "needs SQL Server"]
fn a_british_reader_gets_the_day_that_it_asks_for() {
    if is_babelfish() {
        return;
    }
    let database = mssql_with_defaults();
    database.tsql(TABLE);
    let reader = database.reader("British");
    let query = "SELECT id FROM t WHERE day = :day";

    for day in ["2026-03-04", "2026-03-04 00:00:00"] {
        let folder = Folder::new();
        let export = Copy::new(&reader, &folder.end().at("a.csv")).set("from.query", query);
        export.set("from.params.day", day).run().ok();
        assert_eq!(folder.read("a.csv"), "id\n1\n");
        assert_eq!(
            run_on(&reader, json!({"query": query, "params": {"day": day}})).ok().result["rows"],
            json!([{"id": 1}])
        );
    }
}
