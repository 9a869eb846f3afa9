//! Tables and folders in which rows or columns could get lost or doubled without an error.

use crate::run::{Folder, THEN};
use crate::servers::KEY;
use crate::servers::databases::{all, is_babelfish, mysql, on_servers, postgres, sqlite};

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_load_waits_for_the_one_before_it() {
    let waiting = [
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'",
        "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE 'UPDATE %'",
        "SELECT count(DISTINCT spid) FROM sys.sysprocesses WHERE dbid = DB_ID() AND blocked <> 0",
    ];
    for (database, waiting) in on_servers().zip(waiting) {
        // Babelfish also shows sessions as blocked that are not.
        let of_babelfish = "SELECT count(DISTINCT l.pid) FROM pg_catalog.pg_locks l JOIN sys.sysprocesses p ON p.spid = l.pid \
            WHERE p.dbid = DB_ID() AND l.granted = 'f'";
        let waiting = if database.is_mssql() && is_babelfish() { of_babelfish } else { waiting };
        let folder = super::loads::short_and_long_file();
        database.sql("CREATE TABLE t (id int)");
        let load = |from| database.load(&from, "t").set("from.format", "csv").set("to.replace", true);
        let (mut early, mut late) = (load(folder.end().with("bandwidth", "1GiB/s")), load(folder.end()));
        early.files.write("shares", r#"{"from": 1000000}"#, THEN);
        let shares = early.files.join("shares");
        let mut first = early.start();
        first.until("the first file is loaded", |files| files.read("out").contains("a.csv"));
        let mut second = late.start();
        second.until("the second job waits", |_| database.sql(waiting) == "1");
        std::fs::write(shares, "{}").unwrap();
        assert_eq!([first.wait().ok().count("copied"), second.wait().ok().count("copied")], [2, 2]);
        assert_eq!(database.sql("SELECT count(*) FROM t"), "3");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn the_folders_of_a_data_lake_fill_their_columns_or_are_refused() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (id int, country text)");
    folder.write("hive/country=C%C3%B4te/day=1/a.csv", "id\n1\n", THEN);
    folder.write("hive/country=__HIVE_DEFAULT_PARTITION__/a.csv", "id\n2\n", THEN);
    folder.write("hive/country=FR/a.csv", "id,country\n3,own\n", THEN);
    let load =
        |path| database.load(&folder.end().at(path), "t").set("from.format", "csv").set("from.include", ["*.csv"]);
    load("hive/").run().ok();
    for (log, format) in [("_delta_log/0.json", "Delta"), ("metadata/v1.metadata.json", "Iceberg")] {
        folder.write(&format!("{format}/sales/{log}"), "{}", THEN);
        folder.write(&format!("{format}/sales/a.csv"), "id\n4\n", THEN);
        load(format).run().fails(2, format);
    }
    assert_eq!(database.sql("SELECT * FROM t ORDER BY id"), "1|Côte\n2|NULL\n3|own");
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn an_export_with_a_generated_column_is_loaded_again() {
    for database in all() {
        let file = Folder::new();
        database.sql(
            "CREATE TABLE t (gross int GENERATED ALWAYS AS (net * 2) STORED, net int); INSERT INTO t (net) VALUES (21)",
        );
        for name in ["a.csv", "a.ndjson", "a.parquet"] {
            database.export("t", &file.end().at(name)).run().ok();
            database.load(&file.end().at(name), "t").set("to.replace", true).run().ok();
            assert_eq!(database.sql("SELECT * FROM t"), "42|21", "{name}");
        }
    }
}

#[test]
#[ignore = "needs MariaDB"]
fn invisible_columns_are_exported_and_loaded() {
    let (database, folder) = (mysql(), Folder::new());
    database.sql("CREATE TABLE t (id int, code int INVISIBLE); INSERT INTO t (id, code) VALUES (1, 7)");
    database.export("t", &folder.end()).set("to.format", "csv").set("from.since.column", "id").run().ok();
    database.load(&folder.end(), "t").set("from.format", "csv").run().ok();
    assert_eq!(database.sql("SELECT id, code FROM t"), "1|7\n1|7");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_whose_rows_a_policy_hides_is_exported_only_by_a_query() {
    let (mut database, folder) = (postgres(), Folder::new());
    database.sql(&format!(
        "CREATE USER tenant PASSWORD '{KEY}'; CREATE TABLE t (id int); INSERT INTO t VALUES (1), (2);
         GRANT SELECT ON t TO tenant; ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON t USING (id = 1)"
    ));
    let file = folder.end().at("a.csv");
    assert_eq!(database.export("t", &file).run().ok().result["rows"], 2);
    database.end = database.end.with("user", "tenant");
    database.export("t", &file).run().fails(2, "row-level security");
    assert_eq!(database.query("SELECT * FROM t", &file).run().ok().result["rows"], 1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn sequences_continue_after_the_loaded_ids() {
    let (mut database, folder) = (postgres(), Folder::new());
    folder.write("a.csv", "id\n1\n2\n", THEN);
    let file = folder.end().at("a.csv");
    for (kind, next) in [
        ("serial", "3"),
        ("int GENERATED ALWAYS AS IDENTITY", "3"),
        ("int GENERATED BY DEFAULT AS IDENTITY (START 9)", "9"),
    ] {
        database.sql(&format!("DROP TABLE IF EXISTS \"T\"; CREATE TABLE \"T\" (id {kind} PRIMARY KEY)"));
        assert_eq!(database.load(&file, "T").run().ok().warning(), "");
        assert_eq!(database.sql("INSERT INTO \"T\" DEFAULT VALUES RETURNING id"), next, "{kind}");
    }
    database.sql(&format!("CREATE USER porter PASSWORD '{KEY}'; GRANT ALL ON ALL TABLES IN SCHEMA public TO porter"));
    database.end = database.end.with("user", "porter");
    assert!(database.load(&file, "T").set("to.upsert", "id").run().ok().warning().contains("sequence"));
}

#[test]
#[ignore = "needs sqlite3"]
fn a_query_gets_the_date_of_its_job() {
    let (database, folder) = (sqlite(), Folder::new());
    database.query("SELECT '{date}' AS day", &folder.end().at("{date}.txt")).set("to.format", "csv").run().ok();
    assert_eq!(folder.read("2020-01-02.txt"), "day\n2020-01-02\n");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn replace_leaves_the_tables_that_inherit_but_empties_partitions() {
    let database = postgres();
    let folder = Folder::new();
    folder.write("a.csv", "id\n9\n", THEN);
    let replace = |table| database.load(&folder.end().at("a.csv"), table).set("to.replace", true).run();
    database.sql(
        "CREATE TABLE towns (id int PRIMARY KEY); CREATE TABLE capitals (twin int) INHERITS (towns);
         INSERT INTO towns VALUES (1); INSERT INTO capitals VALUES (2);
         CREATE TABLE visits (id int) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF visits DEFAULT;
         INSERT INTO visits VALUES (1)",
    );

    assert!(replace("towns").ok().warning().contains("inherit"));
    assert_eq!(database.sql("TABLE towns ORDER BY id"), "2\n9");
    assert_eq!(replace("visits").ok().warning(), "");
    assert_eq!(database.sql("TABLE visits"), "9");

    database.sql(
        "CREATE FUNCTION route() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN INSERT INTO capitals VALUES (NEW.id); RETURN NULL; END';
         CREATE TRIGGER routing BEFORE INSERT ON towns FOR EACH ROW EXECUTE FUNCTION route()",
    );
    replace("towns").fails(2, "the trigger routing");
    database.sql("ALTER TABLE capitals ADD FOREIGN KEY (twin) REFERENCES towns ON DELETE CASCADE");
    replace("towns").fails(2, "foreign key");
}

#[test]
#[ignore = "needs sqlite3"]
fn a_load_fails_if_all_its_rows_are_bad() {
    let database = sqlite();
    let folder = Folder::new();
    database.sql("CREATE TABLE t (id int)");
    let load = || database.load(&folder.end(), "t").set("from.format", "csv").set("to.bad_rows", "bad/");

    folder.write("a.csv", "id\n", THEN);
    load().run().ok();

    folder.write("a.csv", "id\none\ntwo\n", THEN);
    for dry_run in [true, false] {
        load().set("dry_run", dry_run).run().fails(2, "all rows are bad").fails(2, "line 2");
    }
    assert!(folder.names().iter().any(|name| name.contains("_bad-rows-")));

    folder.write("b.csv", "id\n3\n", THEN);
    assert!(load().run().ok().warning().contains("every row in one of the files"));
}
