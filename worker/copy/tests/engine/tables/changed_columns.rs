//! The columns of a source change between two runs.

use super::{incremental, upsert};
use crate::servers::databases::{all, postgres};
use serde_json::json;

const SOURCE: &str = "CREATE TABLE source (id int PRIMARY KEY, coupon varchar(20), changed timestamp NULL);
    INSERT INTO source VALUES (1, 'a', '2020-01-01 10:00:00'), (2, 'b', '2020-01-02 10:00:00'), (3, 'c', '2020-01-03 10:00:00')";

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_new_column_is_added_and_filled_for_the_rows_that_were_not_pruned() {
    for database in all() {
        database.sql(SOURCE);
        upsert(&database, &database).run().ok();
        database.sql("DELETE FROM orders WHERE id = 1; ALTER TABLE source ADD channel int DEFAULT 7 NOT NULL");

        assert_eq!(upsert(&database, &database).run().ok().result["rows"], 2);
        assert_eq!(database.sql("SELECT id FROM orders WHERE channel = 7 ORDER BY id"), "2\n3");
        assert_eq!(upsert(&database, &database).run().ok().result["rows"], 0);
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_new_column_repeats_no_appended_row_and_a_dropped_one_stops_the_load() {
    for database in all() {
        let copy = || incremental(&database, &database);
        database.sql(SOURCE);
        copy().run().ok();
        database.sql("ALTER TABLE source ADD channel int");
        database.sql("INSERT INTO source VALUES (4, 'd', '2020-01-03 09:00:00', 1)");
        assert_eq!(copy().run().ok().result["rows"], 1);

        database.sql("ALTER TABLE source DROP COLUMN coupon");
        copy().run().fails(2, "the column \"coupon\" was dropped");
        assert_eq!(copy().set("to.columns", json!({"coupon": null})).run().ok().result["rows"], 0);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_wider_type_passes_and_another_one_stops_the_load() {
    let database = postgres();
    database.sql(SOURCE);
    upsert(&database, &database).run().ok();

    database.sql("ALTER TABLE source ALTER id TYPE bigint, ALTER coupon TYPE text");
    upsert(&database, &database).run().ok();
    database.sql("ALTER TABLE source ALTER changed TYPE timestamptz");
    upsert(&database, &database).run().fails(2, "changed from timestamp to timestamp with time zone");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_keeps_its_own_types_and_another_table_gets_no_columns() {
    let database = postgres();
    database.sql(
        r#"CREATE TABLE source (id uuid, doc jsonb, tags text[], changed int); CREATE TABLE other (id uuid, own int);
           INSERT INTO source VALUES (gen_random_uuid(), '"text"', '{a,"b c",NULL}', 1)"#,
    );
    upsert(&database, &database).run().ok();
    assert_eq!(database.sql("SELECT count(*) FROM source NATURAL JOIN orders"), "1");

    database.copy("source", &database, "other").set("to.create", true).run().fails(2, "has no column \"doc\"");
}
