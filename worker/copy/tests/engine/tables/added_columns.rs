//! Columns that a load fills with the file's name, the time or a constant.

use crate::run::{Folder, THEN};
use crate::servers::databases::{all, sqlite};
use serde_json::json;

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_new_table_gets_the_added_columns() {
    for database in all() {
        let folder = Folder::new();
        folder.write("in/a'.csv", "id;day\n1;31.12.2026\n", THEN);
        folder.write("in/deep/b.csv", "id;day\n1;30.12.2026\n", THEN);
        let added =
            json!({"origin": {"from": "file_name"}, "loaded": {"from": "load_time"}, "region": "eu", "rate": 1.5});
        let load = database.load(&folder.end().at("in/"), "t").set("to.add_columns", added).set("to.create", true);
        let format = json!({"type": "csv", "decimal": ",", "date": "%d.%m.%Y"});
        load.set("from.format", format).set("to.upsert", ["id", "origin"]).run().ok();

        let query = "SELECT origin FROM t WHERE region = 'eu' AND rate = 1.5 AND loaded > '2025-01-01' ORDER BY origin";
        assert_eq!(database.sql(query), "a'.csv\nb.csv");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn an_added_column_is_not_expected_in_the_file_and_never_replaces_its_values() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (region text, id int)");
    let load = |text: &str| {
        folder.write("a.csv", text, THEN);
        database.load(&folder.end().at("a.csv"), "t").set("to.add_columns.region", "eu")
    };

    load("1\n").set("from.format.header", false).run().ok();
    load("id,Region\n2,us\n").run().fails(2, "has its own column");
    load("id,region\n3,us\n").set("to.columns", json!({"region": null})).run().ok();
    load("id\n4\n").set("to.add_columns.typo", 1).run().fails(2, "no column \"typo\"");
    load("id\n5\n").set("to.add_columns.region", json!({"from": "file"})).run().fails(2, "{from: file_name}");
    assert_eq!(database.sql("SELECT * FROM t"), "eu|1\neu|3");
}
