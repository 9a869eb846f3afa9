//! Cursors on real nodes: a pipeline that empties a staging table, fills it with the new orders of a shop, and merges them.

mod boundary;
mod complete_files;
mod defaults;
mod destinations;
mod hidden_sql;
mod lake;
mod nights;
mod runs;
mod upgrade;

use crate::node::Node;
use crate::run::{Folder, THEN};
use crate::servers::databases::{Database, sqlite};
use serde_json::{Value, json};

/// The way by which the orders reach the staging table.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Table,
    Files,
    /// One step fetches the new files, and the next one loads them.
    Artifacts,
}

struct Pipeline {
    nodes: Vec<Node>,
    database: Database,
    share: Folder,
    way: Way,
    definition: Value,
}

/// A row in `faults` fails the step, and rolls its changes back.
fn sql_step(name: &str, needs: &[&str], query: &str) -> Value {
    let query = format!("{query}; SELECT * FROM faults WHERE step = '{name}'");
    json!({"needs": needs, "sql": {"connection": "dwh", "query": query, "expect": "empty"}})
}

fn definition(way: Way) -> Value {
    let stage = json!({"connection": "dwh", "table": "stage"});
    let mut files =
        json!({"connection": "share", "path": "in/${{ params.shop }}/", "modified": {"since": "last_success"}});
    let mut copy = match way {
        Way::Table => json!({"to": stage, "from": {
            "connection": "erp", "query": "SELECT * FROM source WHERE shop = :shop", "params": {"shop": "${{ params.shop }}"},
            "since": {"column": "changed", "lookback": "10m"},
        }}),
        Way::Files => {
            files["format"] = json!("csv");
            json!({"from": files, "to": stage})
        }
        Way::Artifacts => json!({"from": files, "to": {"path": "new/"}}),
    };
    copy["cursor"] = json!({"name": "orders-${{ params.shop }}", "commit": "run"});

    // The merge takes any version, so that old data would show in the warehouse.
    let merge = "INSERT INTO orders SELECT id, shop, max(version) FROM stage GROUP BY id, shop
        ON CONFLICT (id) DO UPDATE SET version = excluded.version";
    let mut steps = json!({
        "clear": sql_step("clear", &[], "DELETE FROM stage"),
        "pull": {"needs": ["clear"], "copy": copy},
        "merge": sql_step("merge", &["pull"], merge),
        "report": sql_step("report", &["merge"], "DELETE FROM orders WHERE id < 0"),
    });
    if way == Way::Artifacts {
        steps["load"] = json!({"needs": ["pull"], "copy": {"from": {"path": "new/", "format": "csv"}, "to": stage}});
        steps["merge"]["needs"] = json!(["load"]);
    }
    json!({"workflow": "orders", "params": {"shop": {"default": "north"}}, "steps": steps})
}

impl Pipeline {
    fn on_sqlite(way: Way) -> Self {
        Self::new(way, vec![Node::start("--name one")], sqlite())
    }

    fn new(way: Way, nodes: Vec<Node>, database: Database) -> Self {
        let columns = "id int, shop text, version int, changed timestamp";
        database.sql(&format!(
            "CREATE TABLE source ({columns}); CREATE TABLE stage ({columns}); CREATE TABLE faults (step text);
             CREATE TABLE orders (id int PRIMARY KEY, shop text, version int)"
        ));

        let share = Folder::new();
        for (name, end) in
            [("erp", &database.end), ("dwh", &database.end), ("share", &share.end()), ("nas", &share.end())]
        {
            nodes[0].add_connection(name, end);
        }
        Self { nodes, database, share, way, definition: definition(way) }
    }

    fn copy(&mut self) -> &mut Value {
        &mut self.definition["steps"]["pull"]["copy"]
    }

    /// Returns all that a command prints, whatever its exit code.
    fn said(&self, line: &str) -> String {
        let output = self.nodes[0].command(line).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Returns the warnings.
    fn apply(&self) -> String {
        self.nodes[0].home.write("project/orders.yaml", &self.definition.to_string(), THEN);
        let output = self.nodes[0].command("apply project").output().unwrap();
        let warnings = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{warnings}");
        warnings
    }

    /// Returns the errors with which `apply` rejects the definition.
    #[track_caller]
    fn rejected(&self) -> String {
        self.nodes[0].home.write("project/orders.yaml", &self.definition.to_string(), THEN);
        let output = self.nodes[0].command("apply project").output().unwrap();
        assert_eq!(output.status.code(), Some(2));
        String::from_utf8(output.stderr).unwrap()
    }

    /// Stores a version of an order, as a row and as a file. Its time is so many minutes after the start of 2020.
    fn change(&self, shop: &str, id: u64, version: u64, minutes: u64) {
        let changed = format!("2020-01-{:02} {:02}:{:02}:00", 1 + minutes / 1_440, minutes / 60 % 24, minutes % 60);
        self.database.sql(&format!(
            "DELETE FROM source WHERE id = {id}; INSERT INTO source VALUES ({id}, '{shop}', {version}, '{changed}')"
        ));
        let rows = format!("id,shop,version\n{id},{shop},{version}\n");
        self.share.write(&format!("in/{shop}/{id}-{version}.csv"), &rows, 1_577_836_800 + minutes * 60);
    }

    /// Adds an order of the northern shop, an hour after the one before.
    fn add(&self, id: u64) {
        self.change("north", id, 1, id * 60);
    }

    fn start(&self, shop: &str) -> String {
        self.nodes[0].run(&format!("run {} -p shop={shop}", self.definition["workflow"].as_str().unwrap()))
    }

    fn ended(&self, run: &str) -> Value {
        self.said(&format!("wait {run}"));
        self.nodes[0].show(run)
    }

    /// Runs it for the northern shop, and returns the result of the copy.
    #[track_caller]
    fn night(&self) -> Value {
        let run = self.ended(&self.start("north"));
        assert_eq!(run["state"], "succeeded", "{:?}: {}", self.way, run["error"]);
        run["steps"]["pull"]["result"].clone()
    }

    fn ids(&self, table: &str) -> String {
        self.database.sql(&format!("SELECT id FROM {table} ORDER BY id")).replace('\n', " ")
    }

    /// Makes a step fail while `work` runs.
    fn failing<T>(&mut self, step: &str, work: impl FnOnce(&mut Self) -> T) -> T {
        self.database.sql(&format!("INSERT INTO faults VALUES ('{step}')"));
        let rename = |this: &Self, from: &str, to: &str| match step {
            "pull" => {
                this.database.sql(&format!("ALTER TABLE source{from} RENAME TO source{to}"));
                std::fs::rename(this.share.join(format!("in{from}")), this.share.join(format!("in{to}"))).unwrap();
            }
            "load" => _ = this.database.sql(&format!("ALTER TABLE stage RENAME COLUMN version{from} TO version{to}")),
            _ => {}
        };

        rename(self, "", "_away");
        let result = work(self);
        rename(self, "_away", "");
        self.database.sql("DELETE FROM faults");
        result
    }
}
