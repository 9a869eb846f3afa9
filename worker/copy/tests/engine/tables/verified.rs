//! An upsert with a cursor compares its table with the source.

use super::upsert;
use crate::run::{Copy, Folder};
use crate::servers::databases::{Database, all, mysql, postgres, sqlite};
use serde_json::{Value, json};

/// Order N was changed on day N.
fn with_orders(database: Database, count: u32) -> Database {
    database.sql("CREATE TABLE source (id int PRIMARY KEY, amount int, changed timestamp NULL)");
    let rows = Vec::from_iter((1..=count).map(|id| format!("({id}, 10, '2020-01-{id:02} 12:00:00')")));
    database.sql(&format!("INSERT INTO source VALUES {}", rows.join(", ")));
    database
}

fn ids(database: &Database, rest: &str) -> String {
    database.sql(&format!("SELECT id FROM orders {rest} ORDER BY id")).replace('\n', " ")
}

/// Returns the counts of the comparison that aren't 0, apart from the source's size.
#[track_caller]
fn findings(mut copy: Copy) -> Value {
    let mut found = copy.run().ok().result["verification"].clone();
    found
        .as_object_mut()
        .expect("a comparison")
        .retain(|name, count| name != "compared" && name != "removed" && *count != 0);
    found
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn lost_rows_are_repaired_and_pruned_rows_stay_away() {
    for database in all().map(|database| with_orders(database, 6)) {
        let copy = || upsert(&database, &database);
        copy().run().ok();
        assert_eq!(findings(copy()), json!({}));

        database.sql("DELETE FROM orders WHERE id IN (1, 2, 4); DELETE FROM source WHERE id = 5");
        database.sql("UPDATE orders SET amount = 0, changed = '2020-01-03 11:00:00' WHERE id = 3");
        assert_eq!(findings(copy()), json!({"repaired": 2, "pruned": 2, "deleted": 1}));
        assert_eq!(ids(&database, "WHERE amount = 10"), "3 4 5 6");

        database.sql("DELETE FROM orders");
        copy().run().ok();
        assert_eq!(ids(&database, ""), "1 2 3 4 6");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn deleted_rows_are_removed_or_marked_unless_the_source_looks_broken() {
    for (action, remaining) in [("remove", ""), ("mark", "WHERE relais_deleted_at IS NULL")] {
        for database in all().map(|database| with_orders(database, 24)) {
            let copy = || upsert(&database, &database).set("to.deleted", action);
            copy().run().ok();
            database.sql("CREATE TABLE saved AS SELECT * FROM source; DELETE FROM source WHERE id IN (1, 3, 24)");
            assert_eq!(findings(copy()), json!({"deleted": 3}));
            assert_eq!(findings(copy()), json!({}));
            assert_eq!(ids(&database, remaining).split(' ').count(), 21);

            database.sql("INSERT INTO source SELECT * FROM saved WHERE id = 3");
            assert_eq!(findings(copy()), json!({"repaired": 1}));
            for most in ["id > 8", "1 = 1"] {
                database.sql(&format!("DELETE FROM source WHERE {most}"));
                copy().run().fails(2, "set `allow_empty`");
            }
            assert_eq!(ids(&database, remaining).split(' ').count(), 22);
            copy().set("to.allow_empty", true).run().ok();
            assert_eq!(ids(&database, remaining), "");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn old_rows_stay_away_only_if_the_table_was_pruned() {
    let database = postgres();
    let add_hours = |range: &str| {
        database.sql(&format!("INSERT INTO source SELECT id, timestamptz '2020-01-01' - id * interval '1 hour' FROM generate_series({range}) AS id"))
    };
    database.sql("CREATE TABLE source (id int PRIMARY KEY, changed timestamptz)");
    add_hours("1, 1500");
    let copy = || upsert(&database, &database);
    copy().run().ok();

    add_hours("1501, 1510");
    assert_eq!(findings(copy()), json!({"repaired": 10}));
    database.sql("TRUNCATE orders; INSERT INTO orders VALUES (0, now())");
    assert_eq!(findings(copy()), json!({"repaired": 1510, "deleted": 1}));

    database.sql("DELETE FROM orders WHERE id = 0 OR id > 1200");
    add_hours("1511, 1520");
    assert_eq!(findings(copy()), json!({"pruned": 320}));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_source_that_lags_neither_overwrites_nor_removes_newer_rows() {
    let (primary, replica, warehouse) = (with_orders(sqlite(), 3), with_orders(sqlite(), 3), sqlite());
    primary.sql("UPDATE source SET amount = 20, changed = '2020-02-01' WHERE id = 1; INSERT INTO source VALUES (4, 20, '2020-02-02')");
    upsert(&primary, &warehouse).run().ok();

    assert_eq!(findings(upsert(&replica, &warehouse).set("to.deleted", "remove")), json!({"newer": 2}));
    assert_eq!(ids(&warehouse, "WHERE amount = 20"), "1 4");
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn keys_match_although_the_databases_sort_and_spell_them_differently() {
    let source = postgres();
    source.sql(
        r"CREATE TABLE source (id text, price numeric, day timestamptz, tag bytea, changed timestamptz);
          INSERT INTO source SELECT id, 1.50, '2020-06-01 12:00:00+02', '\x00ff', '2020-01-01 10:00:00.25+00'
          FROM unnest(ARRAY['a', 'B', 'ä', 'it''s \', '10', '9']) AS id",
    );
    for (warehouse, id) in [(postgres(), "a"), (mysql(), "it''s \\"), (sqlite(), "ä")] {
        let copy = || {
            upsert(&source, &warehouse)
                .set("to.upsert", json!(["id", "price", "day", "tag"]))
                .set("to.deleted", "remove")
        };
        copy().run().ok();
        assert_eq!(findings(copy()), json!({}));
        source.sql(&format!("DELETE FROM source WHERE id = '{id}'"));
        assert_eq!(findings(copy()), json!({"deleted": 1}));
        assert_eq!(warehouse.sql("SELECT count(*) FROM orders"), source.sql("SELECT count(*) FROM source"));
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_bad_row_is_not_repaired_again_in_every_run() {
    let (database, rejected) = (with_orders(sqlite(), 2), Folder::new());
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, amount int CHECK (amount > 0), changed timestamp)");
    let copy = || upsert(&database, &database).set("to.bad_rows", rejected.join("bad").to_str().unwrap());
    copy().run().ok();

    database.sql("INSERT INTO source VALUES (3, -1, '2020-01-03'), (4, 10, '2020-01-04')");
    assert_eq!(copy().run().ok().result["bad_rows"], 1);
    assert_eq!(findings(copy()), json!({"set_aside": 1}));
    database.sql("UPDATE source SET amount = 1, changed = '2020-01-05' WHERE id = 3");
    assert_eq!(findings(copy()), json!({}));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_large_table_is_compared_once_a_day() {
    let database = postgres();
    database.sql(
        "CREATE TABLE source AS SELECT id, timestamptz '2020-01-01' + id * interval '1 minute' AS changed \
         FROM generate_series(1, 260000) AS id",
    );
    upsert(&database, &database).run().ok();
    database.sql("DELETE FROM orders WHERE id = 7");
    assert!(upsert(&database, &database).run().ok().result["verification"].is_null());

    database.sql(
        "UPDATE relais_marks SET high_water_mark = jsonb_set(high_water_mark::jsonb, '{compared_at}', \
         to_jsonb(extract(epoch FROM now() - interval '23 hours')::bigint)) WHERE schedule LIKE '% verified'",
    );
    assert_eq!(findings(upsert(&database, &database)), json!({"repaired": 1}));
    assert!(upsert(&database, &database).run().ok().result["verification"].is_null());
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_check_finds_a_change_that_kept_its_time() {
    let source = postgres();
    source.sql(
        r#"CREATE TABLE source (id int, ok bool, price numeric(8, 2), ratio float8, doc jsonb, at time, changed timestamptz);
           INSERT INTO source VALUES (1, true, 1.50, 1e-7, '{"b": 1, "a": [2]}', '10:00:00.5', '2020-01-01 10:00+02'),
               (2, NULL, 0, 3, NULL, NULL, NULL)"#,
    );
    for warehouse in all() {
        let check = || source.copy("source", &warehouse, "orders").set("mode", "check");
        upsert(&source, &warehouse).run().ok();
        assert_eq!(check().run().ok().result["verification"]["compared"], 2);

        warehouse.sql("UPDATE orders SET price = 2 WHERE id = 1");
        check().run().fails(2, "1 different, 0 missing (for example id=1)");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn replace_accepts_an_empty_source_only_if_that_is_allowed() {
    let database = with_orders(sqlite(), 1);
    let copy = || database.copy("source", &database, "orders").set("to.create", true).set("to.replace", true);
    copy().run().ok();
    database.sql("DELETE FROM source");

    copy().run().fails(2, "`allow_empty`");
    copy().set("to.allow_empty", true).run().ok();
    assert_eq!(ids(&database, ""), "");
}
