//! Requests that tests of pairs need: settings, the mode, and which node dispatches alone.

use super::wait::until;
use super::{Cluster, Node, Options};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

impl Options {
    /// Returns options for `count` nodes that tolerate a stall of the dispatcher for this time instead of ten seconds.
    /// A dispatcher without a majority keeps its role that much longer, too.
    #[must_use]
    pub fn tolerating(count: usize, stall: Duration) -> Self {
        let variable = |number: usize| (number, "RELAIS_TOLERATED_STALL_MS", stall.as_millis().to_string());
        Self { env: (0..count).map(variable).collect(), ..Self::default() }
    }
}

impl Node {
    /// Returns the node's view of the cluster.
    #[must_use]
    pub fn cluster(&self) -> Option<Value> {
        self.read("/v1/cluster")
    }

    /// Returns the generation in the header of an answer.
    #[must_use]
    pub fn generation(&self) -> Option<u64> {
        self.ask("GET", "/v1/cluster", "")?.header("relais-generation")?.parse().ok()
    }

    /// Returns whether the node reports itself as the dispatcher.
    #[must_use]
    pub fn dispatches(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster["dispatcher"] == self.name.as_str())
    }

    /// Changes settings of the cluster.
    ///
    /// # Panics
    /// When they are not taken.
    pub fn set(&self, settings: &Value) {
        // A busy cluster answers 503, and the request is safe to repeat.
        let answer = until("an answer to new settings", super::COMPLETE_LIMIT, || {
            self.ask("PATCH", "/v1/cluster/settings", &settings.to_string()).filter(|answer| answer.status != 503)
        });
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    /// Submits an empty job and returns the answer.
    ///
    /// # Panics
    /// When it does not answer.
    #[must_use]
    pub fn submit_noop(&self, key: &str) -> (u16, Value) {
        let spec = json!({"kind": "noop", "payload": {}, "idempotency_key": key});
        let answer = self.ask("POST", "/v1/jobs", &spec.to_string());
        let answer = answer.unwrap_or_else(|| panic!("{} does not answer", self.name));
        (answer.status, answer.json())
    }

    /// Runs `relais` with these arguments against this node.
    ///
    /// # Panics
    /// When it can't be run.
    #[must_use]
    pub fn relais(&self, args: &[&str]) -> Output {
        let mut command = Command::new(super::program::program());
        command.args(args).env("RELAIS_ADDR", format!("http://{}", self.http)).env("NO_COLOR", "1");
        command.stdin(std::process::Stdio::null()).output().expect("relais can be run")
    }

    /// Returns the journals that were put aside.
    #[must_use]
    pub fn put_aside(&self) -> Vec<String> {
        names(&self.data_dir.join("journal")).into_iter().filter(|name| name != "current").collect()
    }

    /// Returns the number of exports that were merged.
    #[must_use]
    pub fn exports_done(&self) -> usize {
        names(&self.data_dir).iter().filter(|name| name.starts_with("heal-") && name.ends_with(".done")).count()
    }
}

fn names(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

impl Cluster {
    /// Waits until a node dispatches alone.
    ///
    /// # Panics
    /// When it does not in time.
    pub fn await_alone(&self, number: usize) -> Value {
        self.until("a survivor that dispatches alone", |cluster| {
            let node = &cluster.nodes[number];
            node.cluster().filter(|view| view["dispatcher"] == node.name.as_str() && view["generation"] != 0)
        })
    }

    /// Waits until a node reports that there is no dispatcher, with a reason that contains these words.
    ///
    /// # Panics
    /// When it does not in time.
    pub fn await_reason(&self, number: usize, words: &[&str]) -> String {
        self.until("the reason why there is no dispatcher", |cluster| {
            let view = cluster.nodes[number].cluster()?;
            let reason = view["reason"].as_str()?.to_owned();
            let told = view["status"] == "no dispatcher" && words.iter().all(|word| reason.contains(word));
            told.then_some(reason)
        })
    }
}
