//! Copies from one database into another.

use crate::run::Folder;
use crate::servers::databases::{Database, all, sqlite};

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn rows_arrive_unchanged_in_each_kind_of_database() {
    let targets: Vec<_> = all().collect();
    for source in all() {
        source.sql(
            "CREATE TABLE a (id int, price decimal(9, 2), day date, note varchar(20));
             INSERT INTO a VALUES (1, 10.25, '2026-01-02', 'é,\"x\"'), (2, NULL, NULL, ''), (NULL, NULL, NULL, NULL),
                 (3, -0.75, '1900-01-01', '007')",
        );
        let name = format!("of_{}", source.end.kind());
        let rows = |table: &str| format!("SELECT id, round(price, 2), day, note FROM {table} ORDER BY coalesce(id, 0)");
        for target in targets.iter().chain([&source]) {
            for _ in 0..2 {
                let copy = source.copy("a", target, &name).set("to.create", true).set("to.replace", true);
                assert_eq!(copy.set("from.split.column", "id").run().ok().result["rows"], 4);
            }
            let shown = |database: &Database, table| match database.end.kind() {
                "postgres" => database.sql(&rows(table).replace("(price", "(price::numeric")),
                "mssql" => database.sql(&rows(table).replace("round(price, 2)", "CAST(price AS decimal(9, 2))")),
                _ => database.sql(&rows(table)),
            };
            assert_eq!(shown(target, &name), shown(&source, "a"), "into {}", target.end.kind());
        }
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_row_that_does_not_fit_fails_the_copy_or_is_put_aside() {
    let (source, target, folder) = (sqlite(), sqlite(), Folder::new());
    source.sql("CREATE TABLE a (n text); INSERT INTO a VALUES ('1'), ('two')");
    source.copy("a", &target, "b").run().fails(2, "no such table");
    target.sql("CREATE TABLE b (n int)");
    source.copy("a", &target, "b").run().fails(2, "\"two\" in column \"n\"");
    assert_eq!(target.sql("SELECT count(*) FROM b"), "0");
    let mut copy = source.copy("a", &target, "b").set("to.bad_rows", folder.to_str().unwrap());
    assert_eq!(copy.run().ok().result["bad_rows"], 1);
    assert!(folder.read(&folder.names()[0]).contains("two"));
    assert!(copy.run().ok().warning().contains("an earlier attempt"));
    assert_eq!(target.sql("SELECT n FROM b"), "1");
}
