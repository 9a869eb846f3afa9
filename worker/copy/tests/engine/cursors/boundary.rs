//! Rows that are written with a value that the cursor has already reached. No load here has any option for them.

use crate::node::Node;
use crate::random_trees::Dice;
use crate::run::{Folder, THEN, size};
use crate::servers::databases::{self, Database, mysql, postgres, sqlite};
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

const COLUMNS: &str = "id int, version int, changed timestamp NULL";
const NOON: &str = "'2020-01-01 12:00:00'";

/// The ways by which the rows of `source` reach `orders`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Route {
    Append,
    Upsert,
    /// Through a staging table and an appending merge.
    Staged,
    /// Through a folder of files.
    Lake,
}

struct Load {
    node: Node,
    database: Database,
    _lake: Folder,
}

impl Load {
    fn new(database: Database, route: Route) -> Self {
        let key = if route == Route::Upsert { ", PRIMARY KEY (id)" } else { "" };
        database.sql(&format!(
            "CREATE TABLE source ({COLUMNS}, PRIMARY KEY (id)); CREATE INDEX by_time ON source (changed);
             CREATE TABLE stage ({COLUMNS}); CREATE TABLE orders ({COLUMNS}{key})"
        ));
        let (node, lake) = (Node::start("--name one"), Folder::new());
        node.add_connection("db", &database.end);
        node.add_connection("lake", &lake.end());

        let from = json!({"connection": "db", "table": "source", "since": {"column": "changed"}});
        let orders = json!({"connection": "db", "table": "orders"});
        let mut steps = json!({"pull": {"copy": {"from": from, "to": orders, "cursor": {"name": "orders"}}}});
        let pull = &mut steps["pull"]["copy"];
        match route {
            Route::Append => {}
            Route::Upsert => pull["to"]["upsert"] = json!(["id"]),
            Route::Staged => {
                pull["to"] = json!({"connection": "db", "table": "stage", "replace": true});
                pull["cursor"]["commit"] = json!({"after": "merge"});
                steps["merge"] = json!({"needs": "pull", "sql": {"connection": "db", "query": "INSERT INTO orders SELECT * FROM stage"}});
            }
            Route::Lake => {
                // The whole folder is loaded each time, which also shows a file that an export has replaced by mistake.
                let files = json!({"connection": "lake", "path": "orders/", "format": "csv"});
                pull["to"] = files.clone();
                steps["load"] = json!({"needs": "pull", "copy": {"from": files, "to": orders}});
                steps["load"]["copy"]["to"]["replace"] = json!(true);
            }
        }
        node.home.write("project/orders.yaml", &json!({"workflow": "orders", "steps": steps}).to_string(), THEN);
        node.run("apply project");
        Self { node, database, _lake: lake }
    }

    /// Returns how many rows the run copied, and its warning.
    #[track_caller]
    fn run(&self) -> (u64, String) {
        let run: Value = self.node.run("run orders --wait -o json").parse().unwrap();
        let pull = &run["steps"]["pull"];
        (pull["rows"].as_u64().unwrap(), pull["result"]["warning"].as_str().unwrap_or_default().to_owned())
    }

    #[track_caller]
    fn assert_copies(&self, rows: u64) {
        assert_eq!(self.run(), (rows, String::new()));
    }

    fn insert(&self, id: u64, time: &str) {
        self.database.sql(&format!("INSERT INTO source VALUES ({id}, 1, {time})"));
    }

    /// Adds more rows than the smallest window has. Their ids begin at 100, and `time` can read them as `id`.
    fn insert_many(&self, time: &str) {
        self.database.sql(&format!(
            "WITH RECURSIVE ids(id) AS (SELECT 100 UNION ALL SELECT id + 1 FROM ids WHERE id < 6099)
             INSERT INTO source SELECT id, 1, {time} FROM ids"
        ));
    }

    #[track_caller]
    fn assert_equal(&self) {
        let rows = |table: &str| self.database.sql(&format!("SELECT id, version, changed FROM {table} ORDER BY id"));
        assert_eq!(rows("orders"), rows("source"));
    }
}

fn each_kind_of_late_row_arrives_once(load: &Load) {
    load.insert(1, NOON);
    load.insert(2, "NULL");
    load.assert_copies(2);

    let later = UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(2);
    let in_two_hours = format!("'{:.19}'", UnixMs(later.as_millis() as u64).rfc3339().replace('T', " "));
    for (id, time) in (3..).zip([NOON, "'2020-01-01 11:55:00'", "NULL", &in_two_hours, "'2020-01-02 09:00:00'"]) {
        load.insert(id, time);
        load.assert_copies(1);
    }
    load.assert_copies(0);
    load.assert_equal();
}

#[test]
#[ignore = "needs sqlite3, PostgreSQL and MariaDB"]
fn late_rows_arrive_once_in_every_database() {
    for database in databases::all().filter(|database| database.end.kind() != "mssql") {
        each_kind_of_late_row_arrives_once(&Load::new(database, Route::Append));
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn late_rows_arrive_once_on_every_route() {
    for route in [Route::Upsert, Route::Staged, Route::Lake] {
        each_kind_of_late_row_arrives_once(&Load::new(sqlite(), route));
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_row_that_changes_without_its_time_arrives_once_for_each_version() {
    for route in [Route::Append, Route::Upsert] {
        let load = Load::new(sqlite(), route);
        (1..=3).for_each(|id| load.insert(id, NOON));
        load.assert_copies(3);

        load.database.sql("UPDATE source SET version = 2 WHERE id = 1; DELETE FROM source WHERE id = 2");
        load.insert(4, NOON);
        load.assert_copies(2);
        load.assert_copies(0);
        load.database.sql("UPDATE source SET version = 1 WHERE id = 1");
        load.assert_copies(1);
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn late_rows_arrive_among_thousands_with_the_same_value() {
    for (route, time) in
        [(Route::Append, NOON), (Route::Upsert, NOON), (Route::Lake, "'2020-01-01'"), (Route::Staged, "NULL")]
    {
        let load = Load::new(sqlite(), route);
        load.insert(3, "'2019-12-31'");
        load.insert_many(time);
        load.assert_copies(6_001);
        load.assert_copies(0);

        (1..=2).for_each(|id| load.insert(id, time));
        load.assert_copies(2);
        load.assert_copies(0);
        load.assert_equal();
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn the_boundary_follows_the_newest_rows_of_a_large_table() {
    let load = Load::new(sqlite(), Route::Append);
    load.insert(1, NOON);
    load.assert_copies(1);

    // The late row is among those that the same run forgets.
    load.insert(2, NOON);
    load.insert_many(&format!("datetime({NOON}, id || ' minutes')"));
    load.assert_copies(6_001);
    load.insert(3, &format!("datetime({NOON}, '6095 minutes')"));
    load.assert_copies(1);
    load.assert_copies(0);
    load.assert_equal();
}

#[test]
#[ignore = "needs sqlite3"]
fn rows_that_vanish_for_one_run_are_not_copied_again() {
    for (condition, is_large) in [("1 = 1", false), ("id % 3 = 0", false), ("1 = 1", true), ("id % 3 = 0", true)] {
        let load = Load::new(sqlite(), Route::Staged);
        (1..=6).for_each(|id| load.insert(id, if id > 4 { "NULL" } else { NOON }));
        if is_large {
            load.insert_many(&format!("datetime({NOON}, id || ' minutes')"));
        }
        load.run();

        load.database.sql(&format!(
            "CREATE TABLE away AS SELECT * FROM source WHERE {condition}; DELETE FROM source WHERE {condition}"
        ));
        load.insert(7, "'2021-01-01 12:00:00'");
        assert_eq!(load.run().0, 1);
        load.database.sql("INSERT INTO source SELECT * FROM away");
        load.assert_copies(0);
        load.assert_equal();
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn values_that_are_all_spelt_differently_are_not_taken_for_late_rows() {
    let load = Load::new(sqlite(), Route::Append);
    (1..=3).for_each(|id| load.insert(id, NOON));
    load.assert_copies(3);

    load.database.sql("UPDATE source SET changed = '2020-01-01 11:00:00'");
    let failed = load.node.command("run orders --follow").output().unwrap();
    assert!(format!("{failed:?}").contains("relais cursors set orders '2020-01-01 12:00:00'"), "{failed:?}");

    load.node.run("cursors set orders 2020-01-01T12:00:00");
    assert!(matches!(load.run(), (0, warning) if warning.contains("count as delivered")));
    load.assert_copies(0);
    assert_eq!(load.database.sql("SELECT count(*) FROM orders"), "3");
}

#[test]
#[ignore = "needs sqlite3"]
fn continuing_after_a_dropped_column_neither_loses_nor_repeats_a_row() {
    for route in [Route::Append, Route::Staged, Route::Lake] {
        let load = Load::new(sqlite(), route);
        load.insert(1, NOON);
        load.insert(2, "'2962-01-01 12:00:00'");
        load.assert_copies(2);

        load.insert(3, NOON);
        load.database.sql("ALTER TABLE source DROP COLUMN version");
        let failed = load.node.command("run orders --follow").output().unwrap();
        assert!(format!("{failed:?}").contains("was dropped"), "{failed:?}");

        load.node.run("cursors set orders 2020-01-01T12:00:00");
        load.assert_copies(1);
        load.assert_copies(0);
        assert_eq!(load.database.sql("SELECT id FROM orders ORDER BY id"), "1\n2\n3", "{route:?}");
    }
}

/// Writes in transactions of up to two seconds. Each row gets the second in which it is written, long before it commits.
fn write_until(stopped: &AtomicBool, database: &Database, writer: u64, updates: bool) {
    let (now, sleep) = if database.end.kind() == "postgres" {
        ("date_trunc('second', localtimestamp)", "pg_sleep")
    } else {
        ("now()", "sleep")
    };
    let mut dice = Dice(writer);
    let first = writer * 1_000_000;
    for id in (first..).take_while(|_| !stopped.load(Relaxed)) {
        let mut changes = format!("INSERT INTO source VALUES ({id}, 1, {now})");
        if updates {
            let earlier = id - dice.below((id - first).min(5) + 1);
            changes += &format!("; UPDATE source SET version = version + 1, changed = {now} WHERE id = {earlier}");
        }
        let seconds = if dice.below(4) == 0 { dice.below(2_000) as f64 / 1_000.0 } else { 0.0 };
        database.sql(&format!("BEGIN; {changes}; SELECT {sleep}({seconds}); COMMIT"));
    }
}

fn loads_beside_writers(database: fn() -> Database) {
    // The writers keep a core busy, and jobs yield to them and to all other tests.
    let count = if size("RELAIS_LONG", 0) == 1 { 30 } else { 6 };
    for route in [Route::Upsert, Route::Append] {
        let load = Load::new(database(), route);
        load.insert(1, NOON);
        let stopped = AtomicBool::new(false);

        let warnings = std::thread::scope(|scope| {
            for writer in 1..=3 {
                let (stopped, database) = (&stopped, &load.database);
                scope.spawn(move || write_until(stopped, database, writer, route == Route::Upsert));
            }
            // The writers must stop even if a run fails.
            let loads = scope.spawn(|| (0..count).map(|_| load.run().1).collect::<String>()).join();
            stopped.store(true, Relaxed);
            loads.unwrap()
        });
        assert_eq!(warnings + &load.run().1, "");
        load.assert_equal();
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_busy_table_of_postgres_arrives_whole() {
    loads_beside_writers(postgres);
}

#[test]
#[ignore = "needs MariaDB"]
fn a_busy_table_of_mariadb_arrives_whole() {
    loads_beside_writers(mysql);
}
