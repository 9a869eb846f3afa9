//! Loads that update rows.

use super::bad_rows;
use crate::run::{Folder, THEN};
use crate::servers::databases::{all, postgres};
use serde_json::json;

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_price_list_is_updated_and_the_orders_that_refer_to_it_stay() {
    for database in all() {
        let folder = Folder::new();
        database.sql(
            "CREATE TABLE prices (sku varchar(9) PRIMARY KEY, cents int, note text);
             CREATE TABLE order_lines (sku varchar(9), FOREIGN KEY (sku) REFERENCES prices (sku) ON DELETE CASCADE);
             INSERT INTO prices VALUES ('A', 1, 'kept'), ('B', 1, NULL); INSERT INTO order_lines VALUES ('A'), ('B')",
        );
        folder.write("a.csv", "sku,cents\nA,2\nC'\\,3\nA,4\n", THEN);
        let load = || database.load(&folder.end().at("a.csv"), "prices");
        for dry_run in [true, false] {
            load().set("to.replace", true).set("dry_run", dry_run).run().fails(2, "order_lines").fails(2, "--upsert");
        }
        load().set("to.upsert", "sku").run().ok();
        assert_eq!(database.sql("SELECT * FROM prices ORDER BY 1"), "A|4|kept\nB|1|NULL\nC'\\|3|NULL");
        assert_eq!(database.sql("SELECT count(*) FROM order_lines"), "2");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn an_upsert_changes_only_the_row_with_its_key() {
    for database in all() {
        let folder = Folder::new();
        database.sql(
            "CREATE TABLE t (a int, b int, mail varchar(9) UNIQUE, n int, UNIQUE (a, b));
             INSERT INTO t VALUES (1, 1, 'x', 0), (1, 2, 'y', 0)",
        );
        folder.write("a.csv", "a,b,mail,n\n1,2,y,5\n2,2,x,6\n,3,z,7\n", THEN);
        let load = |key| database.load(&folder.end().at("a.csv"), "t").set("to.upsert", key).set("to.bad_rows", "bad/");
        assert_eq!(load(json!(["a"])).run().code, Some(2), "no index has this key");
        let bad = bad_rows(&folder, &load(json!(["b", "a"])).run().ok());
        assert_eq!(bad.iter().map(|row| row["line"].clone()).collect::<Vec<_>>(), [3, 4]);
        assert_eq!(database.sql("SELECT * FROM t ORDER BY b"), "1|1|x|0\n1|2|y|5");
        load(json!(["a", "b"])).set("to.columns", json!({"b": null})).run().fails(2, "has no column \"b\"");
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn known_rows_are_updated_although_the_file_lacks_a_required_column() {
    for database in all() {
        for rule in ["NOT NULL", "CHECK (shelf IS NOT NULL)"] {
            let folder = Folder::new();
            database.sql(&format!(
                "DROP TABLE IF EXISTS stock;
                 CREATE TABLE stock (site char(3), item int, shelf text {rule}, amount int CHECK (amount >= 0),
                     counted date, PRIMARY KEY (site, item));
                 INSERT INTO stock VALUES ('n', -1, 'top', 0, NULL), ('n', 2, 'low', 0, NULL), ('s''w', 2, 'mid', 0, NULL)"
            ));
            let load = |text: &str| {
                folder.write("a.csv", text, THEN);
                database.load(&folder.end().at("a.csv"), "stock").set("to.upsert", ["item", "site"])
            };
            let stored = || database.sql("SELECT shelf, amount, counted FROM stock ORDER BY site, item");

            let twice_and_unchanged = "amount,item,counted,site\n4,-1,,n\n0,2,,n\n5,-1,2026-01-02,n\n6,2,,s'w\n";
            assert_eq!(load(twice_and_unchanged).run().ok().result["rows"], 4);
            load("site,item\nn,2\n").run().ok();
            load("site,item,amount\nn,2,1\nw,9,1\n").run().fails(2, "line 3: no existing row has this key");
            load("site,item,amount\nn,2,1\nn,-1,-1\nn,2,2\n").run().fails(2, "line 3");
            assert_eq!(stored(), "top|5|2026-01-02\nlow|0|NULL\nmid|6|NULL");

            let mixed = "site,item,amount\nn,2,7\nn,-1,-1\nw,9,1\ns'w,2,8\n";
            let bad = bad_rows(&folder, &load(mixed).set("to.bad_rows", "bad/").run().ok());
            assert_eq!(bad.iter().map(|row| row["line"].clone()).collect::<Vec<_>>(), [3, 4]);
            assert_eq!(stored(), "top|5|2026-01-02\nlow|7|NULL\nmid|8|NULL");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_update_of_some_columns_cuts_no_value_and_changes_no_other_row() {
    let database = postgres();
    let folder = Folder::new();
    database.sql(
        "CREATE DOMAIN label AS text NOT NULL;
         CREATE TABLE cars (id int PRIMARY KEY, maker label, plate varchar(3), extras json, color label);
         CREATE TABLE sold () INHERITS (cars);
         INSERT INTO cars VALUES (1, 'a', 'old', NULL, 'red'); INSERT INTO sold TABLE cars",
    );
    folder.write("a.csv", "id,plate,extras,color\n1,new,[1],tan\n1,longer,[2],red\n1,x,[,red\n", THEN);
    let load = |key| database.load(&folder.end().at("a.csv"), "cars").set("to.upsert", key).set("to.bad_rows", "bad/");

    load("color").run().fails(2, "no unique");
    assert_eq!(load("id").run().ok().result["bad_rows"], 2);
    assert_eq!(database.sql("SELECT * FROM cars ORDER BY plate"), "1|a|new|[1]|tan\n1|a|old|NULL|red");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_last_row_wins_in_a_large_upsert_into_an_empty_table() {
    let database = postgres();
    let folder = Folder::new();
    database.sql("CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n >= 0)); CREATE VIEW v AS TABLE t");
    let rows: Vec<String> = (1..=60_000).map(|id| format!("{id},1\n")).collect();
    let (early, late) = (rows[..40_000].concat(), rows[40_000..].concat());

    for (table, extra, expected) in [
        ("t", "", "60000|60000"),
        ("v", "", "60000|60000"),
        ("t", "7,5\n", "60000|60004"),
        ("t", "40001,9\n", "60000|60000"),
        ("t", "0,-1\n", "60000|60000"),
    ] {
        database.sql("TRUNCATE t");
        folder.write("a.csv", &format!("id,n\n{early}{extra}{late}"), THEN);
        let mut load =
            database.load(&folder.end().at("a.csv"), table).set("to.upsert", "id").set("to.bad_rows", "bad/");

        assert_eq!(load.run().ok().result["bad_rows"], u32::from(extra.contains('-')), "{table} {extra}");
        assert_eq!(database.sql("SELECT count(*), sum(n) FROM t"), expected, "{table} {extra}");
    }

    database.sql("CREATE TABLE keyless (id int, n int)");
    database.load(&folder.end().at("a.csv"), "keyless").set("to.upsert", "id").run().fails(2, "no unique");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_upsert_skips_unchanged_rows_unless_a_trigger_would_notice() {
    let database = postgres();
    let folder = Folder::new();
    database.sql(
        "CREATE TABLE t (id int PRIMARY KEY, amount numeric, extras json);
         INSERT INTO t VALUES (1, 1.0, '[1]'), (2, 1.0, NULL), (3, NULL, '[1]'), (4, NULL, NULL);
         CREATE TABLE versions AS SELECT id, xmin::text AS version FROM t",
    );
    folder.write("a.csv", "id,amount,extras\n1,1.0,[1]\n2,1.00,\n3,,\n4,7,\n4,,\n", THEN);
    let load = || database.load(&folder.end().at("a.csv"), "t").set("to.upsert", "id").run().ok();

    assert_eq!(load().result["rows"], 5);
    let stored =
        "SELECT id, amount, extras, (t.xmin::text = version)::text FROM t JOIN versions USING (id) ORDER BY id";
    assert_eq!(database.sql(stored), "1|1.0|[1]|true\n2|1.00|NULL|false\n3|NULL|NULL|false\n4|NULL|NULL|false");

    database.sql(
        "CREATE TABLE visits (id int);
         CREATE FUNCTION visit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO visits VALUES (NEW.id); RETURN NEW; END';
         CREATE TRIGGER visit BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION visit()",
    );
    load();
    assert_eq!(database.sql("SELECT count(*) FROM visits WHERE id = 1"), "1");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_upsert_stores_the_same_values_as_a_plain_load() {
    let database = postgres();
    let folder = Folder::new();
    database.sql(
        "CREATE DOMAIN code AS varchar(3); CREATE TYPE mood AS ENUM ('glad'); CREATE TYPE pair AS (a int, b code)",
    );

    for (kind, good, bad) in [
        ("varchar(3)", "a\\b", "long"),
        ("char(3)", "ab", "long"),
        ("code", "abc", "long"),
        ("varchar(3)[]", "{abc}", "{long}"),
        ("bit(3)", "101", "1011"),
        ("mood", "glad", "sad"),
        ("pair", "\"(1,abc)\"", "\"(1,long)\""),
        ("interval year", "2", "soon"),
        ("uuid", "123e4567-e89b-12d3-a456-426614174000", "123"),
        ("bytea", "\\x00ff", "\\xz"),
        ("timestamptz(0)", "2026-03-04 05:06:07+02", "today"),
    ] {
        database.sql(&format!(
            "DROP TABLE IF EXISTS plain, keyed; CREATE TABLE plain (id int, v {kind}); CREATE TABLE keyed (id int PRIMARY KEY, v {kind})"
        ));
        folder.write("a.csv", &format!("id,v\n1,{good}\n2,{bad}\n3,\n"), THEN);
        let load = |table| database.load(&folder.end().at("a.csv"), table).set("to.bad_rows", "bad/");

        assert_eq!(load("plain").run().ok().result["bad_rows"], 1, "{kind}");
        assert_eq!(load("keyed").set("to.upsert", "id").run().ok().result["bad_rows"], 1, "{kind}");
        assert_eq!(database.sql("TABLE keyed ORDER BY id"), database.sql("TABLE plain ORDER BY id"), "{kind}");
    }
}
