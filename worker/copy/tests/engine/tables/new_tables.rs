//! Loads that create their table.

use crate::run::{Folder, THEN};
use crate::servers::databases::{all, postgres, sqlite};
use serde_json::json;

const TYPES: &str = "SELECT string_agg(attname || ' ' || format_type(atttypid, NULL), ', ' ORDER BY attnum) \
    FROM pg_attribute WHERE attnum > 0 AND attrelid = ";

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_new_table_keeps_each_value_and_has_the_key_of_the_upsert() {
    for database in all() {
        let folder = Folder::new();
        folder.write("a.csv", "", THEN);
        folder.write("land=DE/b.csv", "Nr;zip;day;note\na;01234;2026-01-02;x\nA;80331;;y\n", THEN);
        let load = || {
            let load = database.load(&folder.end(), "t").set("from.format", "csv").set("to.create", true);
            load.set("to.upsert", "id").set("to.columns", json!({"Nr": "id", "note": null}))
        };
        let dry = load().set("dry_run", true).run().ok();
        assert!(dry.warning().contains("does not exist yet"), "{}", dry.result);
        assert_eq!(load().run().ok().result["create_table"], dry.result["create_table"], "the dry run created nothing");
        assert!(load().run().ok().result["create_table"].is_null());
        assert_eq!(database.sql("SELECT * FROM t ORDER BY zip"), "a|01234|2026-01-02|DE\nA|80331|NULL|DE");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_types_come_from_all_values_of_a_text_file_or_from_the_schema_of_parquet() {
    let (database, folder) = (postgres(), Folder::new());
    folder.write(
        "a.csv",
        "n,x,b,t,z,gene,long,late,none\n\
         1,2,TRUE,2026-01-02 03:04:05,2026-01-02T03:04:05+02:00,1E5,12345678901234567890,1,\n\
         -2,2.5,false,,,2E5,1,x,\n",
        THEN,
    );
    folder.write("b.ndjson", "{\"a\":\"12\",\"b\":1e3,\"c\":[1]}\n{\"d\":\"2026-01-02\"}\n", THEN);
    let types = |file: &str| {
        database.load(&folder.end().at(file), &file[..1]).set("to.create", true).run().ok();
        database.sql(&format!("{TYPES}'{}'::regclass", &file[..1]))
    };
    assert_eq!(
        types("a.csv"),
        "n bigint, x numeric, b boolean, t timestamp without time zone, z timestamp with time zone, gene text, long text, \
         late text, none text"
    );
    assert_eq!(types("b.ndjson"), "a text, b numeric, c text, d date");
    database.sql(
        "CREATE TABLE p AS SELECT 1 AS i, 1.5::numeric(4, 2) AS d, 0.1::real AS f, '\\x00'::bytea AS b, now() AS t",
    );
    database.export("p", &folder.end().at("c.parquet")).run().ok();
    assert_eq!(types("c.parquet"), "i integer, d numeric, f real, b bytea, t timestamp with time zone");
    assert_eq!(database.sql("TABLE c"), database.sql("TABLE p"));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_later_file_loses_no_leading_zeros_in_a_column_that_was_guessed() {
    let (database, folder) = (sqlite(), Folder::new());
    folder.write("1.csv", "zip\n80331\n", THEN);
    folder.write("2.csv", "zip\n01234\n", THEN);
    database.load(&folder.end(), "t").set("from.format", "csv").set("to.create", true).run().fails(2, "leading zeros");
    assert_eq!(database.sql("SELECT count(*) FROM t"), "0");
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn keys_that_are_written_differently_stay_apart() {
    for database in all() {
        let folder = Folder::new();
        let load = |table: &str, file: &str, text: &str| {
            folder.write(file, text, THEN);
            let load = database.load(&folder.end().at(file), table).set("to.create", true);
            load.set("to.columns", json!({"k": "Id"})).set("to.upsert", "id")
        };

        for (table, file, text) in [
            ("releases", "a.csv", "k\n3\n3.0\n3.00\n"),
            ("chapters", "a.ndjson", "{\"k\": 2.5}\n{\"k\": 2.50}\n{\"k\": 25e-1}\n"),
            ("words", "a.csv", "k\ntrue\nTrue\nTRUE\n"),
            ("padded", "a.csv", "k\nx\nx \nx  \n"),
            ("numbers", "a.csv", "k\n1\n2\n-3\n"),
        ] {
            // SQL Server ignores spaces at the end of a key, so it can't keep these apart.
            if table == "padded" && database.is_mssql() {
                load(table, file, text).run().fails(2, "space");
                continue;
            }
            load(table, file, text).run().ok();
            assert_eq!(database.sql(&format!("SELECT count(*) FROM {table}")), "3", "{table}");
        }

        load("numbers", "a.csv", "k\n2.0\n").run().fails(2, "key is written differently");
        load("numbers", "a.csv", "k\n2.0\n").set("to.allow_inexact", true).run().ok();
        database.sql("CREATE TABLE chosen (id decimal(5, 2) PRIMARY KEY)");
        load("chosen", "a.csv", "k\n2.50\n").run().fails(2, "1.10 would match 1.1");
        load("chosen", "a.csv", "k\n2.25\n").run().ok();
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_name_that_postgres_would_truncate_is_rejected() {
    let (database, folder) = (postgres(), Folder::new());
    folder.write("a.csv", "id\n1\n", THEN);
    let file = folder.end().at("a.csv");
    let (longest, too_long) = ("n".repeat(63), "n".repeat(64));

    database.load(&file, &too_long).set("to.create", true).run().fails(2, "would truncate");
    assert_eq!(database.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"), "0");

    database.load(&file, &longest).set("to.create", true).run().ok();
    database.load(&file, &too_long).set("to.replace", true).run().fails(2, "would truncate");
    database.copy(&longest, &database, &too_long).set("to.create", true).run().fails(2, "would truncate");
    database.export(&too_long, &folder.end().at("b.csv")).run().fails(2, "would truncate");
}
