//! The example `docs/examples/orders` runs on a real node. It is here because these tests have the servers that it needs.

use crate::run::{End, Folder, Process, THEN, wait_until};
use crate::servers::databases::{output, postgres};
use crate::servers::{KEY, free_port, s3, sftp};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};

struct Node {
    home: Folder,
    address: String,
}

impl Node {
    fn command(&self, line: &str) -> Command {
        let program = std::env::current_exe().unwrap().ancestors().nth(2).unwrap().join("relais");
        assert!(program.is_file(), "`cargo test --workspace` builds {}", program.display());
        let mut command = Command::new(program);
        command
            .args(line.split(' '))
            .current_dir(&*self.home)
            .env("HOME", &*self.home)
            .env("RELAIS_ADDR", &self.address);
        command
    }

    fn run(&self, line: &str) -> String {
        output(&mut self.command(line))
    }

    fn set_secret(&self, name: &str, value: &str) {
        self.home.write("value", value, THEN);
        output(
            self.command(&format!("secrets set {name}")).stdin(std::fs::File::open(self.home.join("value")).unwrap()),
        );
    }

    /// Stores the secrets of a connection, and adds it to the project.
    fn add_connection(&self, name: &str, end: &End) {
        end.secrets.iter().for_each(|(name, value)| self.set_secret(name, value));
        let text = format!(r#"{{"connection": "{name}", {}"#, &end.connection.to_string()[1..]);
        self.home.write(&format!("orders/{name}.yaml"), &text, THEN);
    }

    fn show(&self, run: &str) -> Value {
        serde_json::from_str(&self.run(&format!("runs show {run} -o json"))).unwrap()
    }
}

#[test]
#[ignore = "needs sshd, SeaweedFS, PostgreSQL and curl"]
fn the_orders_come_from_sftp_through_s3_into_postgres_and_a_report() {
    let (outbox, database, lake) = (Folder::new(), postgres(), s3());
    let (partner, erp) = (sftp(&outbox), TcpListener::bind("127.0.0.1:0").unwrap());
    outbox.write("outbox/a.csv", "id,amount\n1,10\n2,20\n", THEN);
    outbox.write("outbox/b $(id).csv", "id,amount\n3,30\n", THEN);
    outbox.write("outbox/notes.txt", "no orders", THEN);
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, amount int)");

    let node = Node { home: Folder::new(), address: format!("127.0.0.1:{}", free_port()) };
    let line = format!("start --data-dir data --http {} --listen 127.0.0.1:{}", node.address, free_port());
    let _process = Process::spawn(node.command(&line).stdout(Stdio::null()).stderr(Stdio::null()));
    wait_until("the node is ready", || node.command("status").output().unwrap().status.success());
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples/orders");
    output(Command::new("cp").args(["-r", example]).arg(&*node.home));
    let (port, name) = (&database.end.connection["port"], database.end.connection["database"].as_str().unwrap());
    let text = (node.home.read("orders/orders.yaml"))
        .replace("https://lake.example.org", lake.end.connection["endpoint"].as_str().unwrap())
        .replace("etl@dwh.example.org/dwh", &format!("tests@127.0.0.1:{port}/{name}"))
        .replace("https://erp.example.org", &format!("http://{}", erp.local_addr().unwrap()));
    node.home.write("orders/orders.yaml", &text, THEN);
    node.home.write("orders/ops.yaml", "channel: ops\ntype: webhook\nurl: http://127.0.0.1:1/\n", THEN);
    node.add_connection("partner", &partner.end);
    node.add_connection("lake", &lake.end);
    for (name, value) in
        [("lake-key", &*format!("tests:{KEY}")), ("dwh", KEY), ("partner-hook", "the key of the partner")]
    {
        node.set_secret(name, value);
    }

    node.run("apply orders");
    let run = node.run("run orders --time 2026-12-23T23:30:00Z");
    wait_until("the run asks", || node.show(&run)["steps"]["check"]["state"] != "pending");
    let steps = &node.show(&run)["steps"];
    assert_eq!(steps["check"]["approval"]["text"], "Publish 2026-12-24?", "{}", node.run(&format!("logs {run}")));
    assert_eq!(steps["load"]["results"], json!([{"rows": 2}, {"rows": 1}]));
    assert_eq!(database.sql("SELECT count(*), sum(amount) FROM orders"), "3|60");
    assert_eq!(lake.request("GET", "data/reports/2026-12-24.html").unwrap().0, 404);

    node.run(&format!("approve {run} check"));
    let (mut call, _) = erp.accept().unwrap();
    let head: Vec<_> = BufReader::new(&call).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], "POST /unlock?day=2026-12-24 HTTP/1.1");
    call.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    node.run(&format!("wait {run}"));
    let report = lake.request("GET", "data/reports/2026-12-24.html").unwrap().1;
    assert_eq!(report, "<h1>Orders of 2026-12-24</h1><p>3 rows</p>\n");
}
