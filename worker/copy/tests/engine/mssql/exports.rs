//! Cursors on a rowversion, queries that can't be nested, and snapshots.

use crate::run::Folder;
use crate::servers::databases::{is_babelfish, mssql};
use crate::tables::ids;

#[test]
#[ignore = "needs SQL Server"]
fn a_rowversion_cursor_misses_no_transaction_that_commits_late() {
    let database = mssql();
    let folder = Folder::new();
    database.tsql("CREATE TABLE t (id int PRIMARY KEY, stamp rowversion); INSERT INTO t (id) VALUES (1)");
    let mut last_result = None;
    let mut export = || {
        let mut copy = database.export("t", &folder.end()).set("to.format", "csv").set("from.since.column", "stamp");
        copy.task.last_result = last_result.take();
        last_result = Some(copy.run().ok().result);
        ids(&folder)
    };

    database.commit_after("INSERT INTO t (id) VALUES (2)", || {
        database.tsql("INSERT INTO t (id) VALUES (3)");
        assert!(!export().contains(&3), "the cursor has passed an open transaction");
    });
    database.await_rowversions("t");
    assert_eq!(export(), [1, 2, 3]);
    assert_eq!(export(), [1, 2, 3]);

    let newest = database.tsql("SELECT max(CAST(stamp AS bigint)) FROM t");
    assert_eq!(last_result.unwrap()["high_water_mark"], newest);
}

#[test]
#[ignore = "needs SQL Server"]
fn a_rowversion_is_exported_as_bytes() {
    let database = mssql();
    let folder = Folder::new();
    let file = folder.end().at("a.parquet");
    database.tsql("CREATE TABLE t (id int, stamp rowversion); INSERT INTO t (id) VALUES (1)");

    database.export("t", &file).run().ok();
    database.load(&file, "back").set("to.create", true).run().ok();
    assert_eq!(database.tsql("SELECT * FROM back"), database.tsql("SELECT * FROM t"));
}

#[test]
#[ignore = "needs SQL Server"]
fn a_query_that_begins_with_with_is_split_and_continued() {
    let database = mssql();
    let folder = Folder::new();
    database.tsql("CREATE TABLE t (id int); INSERT INTO t VALUES (1), (2), (3), (4), (5)");
    let query = "WITH a (id) AS (SELECT id FROM t), b AS (SELECT id FROM a WHERE id <> 3) SELECT id FROM b;";
    let export = || {
        let copy = database.query(query, &folder.end()).set("to.format", "csv").set("from.since.column", "id");
        copy.set("from.split.column", "id").set("from.split.parts", 2).set("to.allow_inexact", true)
    };

    // Babelfish can't describe such a query.
    if is_babelfish() {
        export().run().fails(2, "no columns");
        return;
    }

    let first = export().run().ok();
    assert_eq!(first.count("copied"), 2);

    database.tsql("INSERT INTO t VALUES (6)");
    let mut next = export();
    next.task.last_result = Some(first.result);
    assert_eq!(next.run().ok().result["rows"], 1);
    assert_eq!(ids(&folder), [1, 2, 4, 5, 6]);
}

#[test]
#[ignore = "needs SQL Server"]
fn a_quiet_table_is_exported_with_and_without_snapshots() {
    let database = mssql();
    let folder = Folder::new();
    database.tsql("CREATE TABLE t (id int); INSERT INTO t VALUES (1)");
    let export = || database.export("t", &folder.end().at("a.csv")).run().ok();
    assert_eq!(export().warning(), "");

    // Babelfish can't switch its snapshots off.
    if !is_babelfish() {
        database.tsql("ALTER DATABASE CURRENT SET ALLOW_SNAPSHOT_ISOLATION OFF");
        assert_eq!(export().warning(), "");
        assert_eq!(folder.read("a.csv"), "id\n1\n");
    }
}
