//! A real node, for the tests of workflows that need these servers.

use crate::run::{End, Folder, Process, THEN, wait_until};
use crate::servers::databases::output;
use crate::servers::free_port;
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Command, Stdio};

pub(crate) struct Node {
    program: PathBuf,
    process: Option<Process>,
    pub(crate) home: Folder,
    address: String,
    pub(crate) listen: String,
    options: String,
}

impl Node {
    pub(crate) fn start(options: &str) -> Self {
        Self::start_program(current_program(), options)
    }

    pub(crate) fn upgrade(&mut self) {
        self.program = current_program();
        self.restart();
    }

    pub(crate) fn start_program(program: PathBuf, options: &str) -> Self {
        let address = || format!("127.0.0.1:{}", free_port());
        let mut node = Self {
            program,
            process: None,
            home: Folder::new(),
            address: address(),
            listen: address(),
            options: options.to_owned(),
        };
        node.restart();
        node
    }

    /// Kills it if it runs, and starts it.
    pub(crate) fn restart(&mut self) {
        self.process = None;
        let line = format!("start --data-dir data --http {} --listen {} {}", self.address, self.listen, self.options);
        let log = std::fs::File::create(self.home.join("log")).unwrap();
        let mut process = Process::spawn(self.command(&line).stdout(Stdio::null()).stderr(log));
        wait_until("the node is ready", || {
            assert!(process.runs(), "the node has ended: {}", self.home.read("log"));
            self.command("status").output().unwrap().status.success()
        });
        self.process = Some(process);
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(line.split(' '))
            .current_dir(&*self.home)
            .env("HOME", &*self.home)
            .env("RELAIS_ADDR", &self.address);
        command
    }

    pub(crate) fn run(&self, line: &str) -> String {
        output(&mut self.command(line))
    }

    pub(crate) fn set_secret(&self, name: &str, value: &str) {
        self.home.write("value", value, THEN);
        output(
            self.command(&format!("secrets set {name}")).stdin(std::fs::File::open(self.home.join("value")).unwrap()),
        );
    }

    /// Stores the secrets of a connection, and adds it to the project.
    pub(crate) fn add_connection(&self, name: &str, end: &End) {
        end.secrets.iter().for_each(|(name, value)| self.set_secret(name, value));
        let text = format!(r#"{{"connection": "{name}", {}"#, &end.connection.to_string()[1..]);
        self.home.write(&format!("project/{name}.yaml"), &text, THEN);
    }

    pub(crate) fn show(&self, run: &str) -> Value {
        serde_json::from_str(&self.run(&format!("runs show {run} -o json"))).unwrap()
    }
}

pub(crate) fn three_nodes() -> Vec<Node> {
    let options = |number: u32| format!("--name n{number} --label node=n{number} --slots 2");
    let mut nodes = vec![Node::start(&options(1))];
    let join = format!("--join {} --token {}", nodes[0].listen, nodes[0].run("token create -o quiet"));
    nodes.extend([2, 3].map(|number| Node::start(&format!("{} {join}", options(number)))));

    wait_until("all nodes vote", || {
        let list: Value = serde_json::from_str(&nodes[0].run("nodes -o json")).unwrap();
        list["nodes"].as_array().unwrap().iter().filter(|node| node["voter"] == true).count() == 3
    });
    nodes
}

fn current_program() -> PathBuf {
    let built = relais_test_support::built::profile_directory().unwrap().join("relais");
    let program = std::env::var_os("RELAIS_BIN").map_or(built, Into::into);
    assert!(program.is_file(), "`cargo test --workspace` builds {}", program.display());
    program
}
