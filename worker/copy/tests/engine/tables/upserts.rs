//! Loads that update rows.

use super::bad_rows;
use crate::run::{Folder, THEN};
use crate::servers::databases::all;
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
