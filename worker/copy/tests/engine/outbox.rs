//! Jobs that an application inserts into an outbox table are submitted once, on real nodes and databases.

use crate::node::{Node, three_nodes};
use crate::run::{End, wait_until};
use crate::servers::databases::{Database, mysql, postgres, sqlite};
use serde_json::{Value, json};

const WAITING: &str = "SELECT count(*) FROM jobs WHERE error IS NULL";

fn task(number: u64) -> Value {
    let (labels, payload) = (json!({"half": (number % 2).to_string()}), json!({"args": [number], "name": "Zoë"}));
    json!({"kind": "external", "requires": {"task": "charge"}, "labels": labels, "payload": payload})
}

/// The SQLite client doesn't wait for a lock unless it is told to.
fn sql(database: &Database, statements: &str) -> String {
    let is_sqlite = database.end.kind() == "sqlite";
    let answer = database.sql(&format!("{}{statements}", if is_sqlite { "PRAGMA busy_timeout = 60000;" } else { "" }));
    answer.strip_prefix("60000").filter(|_| is_sqlite).map_or(answer.clone(), |rest| rest.trim_start().to_owned())
}

fn insert(database: &Database, jobs: &[String]) {
    let rows: Vec<String> = jobs.iter().map(|job| format!("('{job}')")).collect();
    sql(database, &format!("INSERT INTO jobs (job) VALUES {}", rows.join(", ")));
}

fn open(node: &Node, database: &Database, end: &End) {
    node.add_connection("shop", &end.with("outbox", "jobs"));
    node.run("apply project");
    let tables = match database.end.kind() {
        "sqlite" => "SELECT name FROM sqlite_master",
        "mysql" => "SHOW TABLES",
        _ => "SELECT tablename FROM pg_tables WHERE schemaname = 'public'",
    };
    wait_until("the table is created", || sql(database, tables).lines().any(|name| name == "jobs"));
}

fn submitted(node: &Node) -> Vec<u64> {
    // One list holds at most 500 jobs.
    let halves = [0, 1].map(|half| node.run(&format!("jobs --label half={half} --limit 500 -o jsonl")));
    let number = |line: &str| {
        let job: Value = line.parse().unwrap();
        assert_eq!(job["payload"]["name"], "Zoë");
        job["payload"]["args"][0].as_u64().unwrap()
    };
    let mut numbers: Vec<u64> = halves.iter().flat_map(|jobs| jobs.lines()).map(number).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
#[ignore = "needs sqlite3, PostgreSQL and MariaDB"]
fn bad_rows_raise_an_alert_and_block_no_others() {
    for database in [sqlite, postgres, mysql].map(|start| start()) {
        let node = Node::start("--name one");
        open(&node, &database, &database.end.with("queues", json!(["shop"])));

        let command = json!({"kind": "exec", "payload": {"command": ["true"]}});
        let foreign = json!({"kind": "external", "queue": "bank", "payload": {}});
        insert(&database, &["{".to_owned(), command.to_string(), foreign.to_string()]);
        sql(&database, &format!("INSERT INTO jobs (id, job) VALUES ('a b', '{}')", task(600)));
        insert(&database, &Vec::from_iter((0..600).map(|number| task(number).to_string())));
        sql(&database, &format!("BEGIN; INSERT INTO jobs (job) VALUES ('{}'); ROLLBACK", task(999)));

        wait_until("all rows are handled", || sql(&database, WAITING) == "0");
        assert_eq!(submitted(&node), Vec::from_iter(0..600));
        let errors = sql(&database, "SELECT error FROM jobs ORDER BY seq");
        let causes = ["JSON", "outbox_kinds", "connection's queues", "`id`"];
        assert!(
            errors.lines().count() == 4 && errors.lines().zip(causes).all(|(error, cause)| error.contains(cause)),
            "{errors}"
        );
        wait_until("an alert opens", || node.run("alerts").contains("rejected"));

        sql(&database, "DELETE FROM jobs WHERE id <> 'a b'; UPDATE jobs SET id = 'order-600', error = NULL");
        wait_until("the alert closes", || !node.run("alerts").contains("rejected") && sql(&database, WAITING) == "0");

        // This is what a row looks like that was read again after a crash.
        sql(&database, &format!("INSERT INTO jobs (id, job) VALUES ('order-600', '{}')", task(600)));
        wait_until("the row is deleted", || sql(&database, "SELECT count(*) FROM jobs") == "0");
        assert_eq!(submitted(&node), Vec::from_iter(0..=600));
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn only_a_node_with_the_labels_of_the_connection_reads_its_outbox() {
    let (nodes, database) = (three_nodes(), sqlite());
    let cluster: Value = nodes[0].run("cluster status -o json").parse().unwrap();
    let reader = ["n1", "n2"].into_iter().find(|name| cluster["dispatcher"] != *name).unwrap();

    open(&nodes[0], &database, &database.end.with("nodes", json!({"node": reader})));
    insert(&database, &[task(1).to_string()]);
    wait_until("the row is deleted", || sql(&database, WAITING) == "0");
    assert_eq!(submitted(&nodes[0]), [1]);
}
