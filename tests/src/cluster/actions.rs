//! Common actions of tests: requests that are retried until they succeed, jobs that end when the test says so, and
//! failovers.

use super::{Cluster, Options};
use nix::errno::Errno;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use serde_json::{Value, json};
use std::fs::File;
use std::path::PathBuf;

impl Options {
    /// Returns options for `count` nodes, each with a label `node` that is its name. Released versions don't have it by themselves.
    #[must_use]
    pub fn labelled(count: usize, slots: u32) -> Self {
        let label = |number: usize| (number, "RELAIS_LABELS", format!("node=n{}", number + 1));
        Self { slots, env: (0..count).map(label).collect(), ..Self::default() }
    }
}

/// A file that jobs wait for.
#[derive(Clone, Debug)]
pub struct Gate(PathBuf);

impl Gate {
    /// Returns the named pipe at which jobs wait. Opening it blocks until it has a writer.
    fn pipe(&self) -> PathBuf {
        self.0.with_added_extension("pipe")
    }

    /// Returns a shell command that waits for the gate. It starts no process: the kernel gives each job as much CPU as all
    /// nodes together, so jobs that poll would starve their cluster.
    #[must_use]
    pub fn wait(&self) -> String {
        format!("until [ -e '{}' ]; do true < '{}' || sleep 1; done", self.0.display(), self.pipe().display())
    }

    /// Returns the payload of an `exec` job that waits for the gate and then runs a shell script.
    #[must_use]
    pub fn payload(&self, then: &str) -> Value {
        let script = format!(": > '{}.reached'; {}; {then}", self.0.display(), self.wait());
        json!({"command": ["sh", "-c", script]})
    }

    /// Returns whether a process has begun to wait. Its job is `running` before that.
    #[must_use]
    pub fn is_reached(&self) -> bool {
        self.0.with_added_extension("reached").exists()
    }

    /// Returns the path of the file. The gate is open once the file exists.
    #[must_use]
    pub fn path(&self) -> String {
        self.0.display().to_string()
    }

    /// Opens the gate.
    ///
    /// # Panics
    /// When the file can't be written.
    pub fn open(&self) {
        std::fs::write(&self.0, "").expect("a gate can be opened");
        // The writer stays, for a job that has just looked for the file and has not opened the pipe yet.
        std::mem::forget(File::options().read(true).write(true).open(self.pipe()).expect("the pipe of a gate"));
    }
}

impl Cluster {
    /// Returns the gate of this name. A new one is closed.
    ///
    /// # Panics
    /// When its pipe can't be made.
    #[must_use]
    pub fn gate(&self, name: &str) -> Gate {
        let gate = Gate(self.folder().join(format!("{name}.gate")));
        let made = mkfifo(&gate.pipe(), Mode::from_bits_truncate(0o644));
        assert!(matches!(made, Ok(()) | Err(Errno::EEXIST)), "the pipe of a gate: {made:?}");
        gate
    }

    /// Returns the `requires` of a job that may run on one node only.
    #[must_use]
    pub fn requires_node(&self, number: usize) -> Value {
        json!({"labels": {"node": self.nodes[number].name}})
    }

    /// Sends a request to the running nodes in turn until one succeeds. The request must be safe to repeat.
    ///
    /// # Panics
    /// When it is refused, or not done in time.
    pub fn retry_until_accepted(&self, method: &str, target: &str, body: &Value) -> Value {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        self.until(&format!("{method} {target}"), |cluster| {
            cluster.running().into_iter().find_map(|number| {
                let node = &cluster.nodes[number];
                let answer = node.ask(method, target, &text)?;
                // A worker gets its turn while the voters elect a dispatcher, but it can't manage the cluster without a token.
                if answer.status == 401 && node.is_worker_only() {
                    return None;
                }
                assert!(answer.status < 400 || answer.status >= 500, "{method} {target}: {}", answer.text());
                (answer.status < 300).then(|| answer.json())
            })
        })
    }

    /// Returns a job as the API shows it, from the first node that answers.
    ///
    /// # Panics
    /// When none does in time.
    #[must_use]
    pub fn row(&self, id: &str) -> Value {
        self.retry_until_accepted("GET", &format!("/v1/jobs/{id}"), &Value::Null)
    }

    /// Waits until a job matches a condition.
    ///
    /// # Panics
    /// When that does not come about in time.
    pub fn await_row(&self, id: &str, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let seen = super::wait::look_for(super::COMPLETE_LIMIT, || {
            last = self.row(id);
            wanted(&last).then_some(())
        });
        assert!(seen.is_some(), "waited in vain for a job to be {what}: {last}");
        last
    }

    /// Waits until a job has this state.
    ///
    /// # Panics
    /// When that does not come about in time.
    pub fn await_state(&self, id: &str, state: &str) -> Value {
        self.await_row(id, state, |row| row["state"] == state)
    }

    /// Submits jobs in one batch and returns their ids.
    ///
    /// # Panics
    /// When one of them is not taken.
    #[must_use]
    pub fn submit_all(&self, specs: &[Value]) -> Vec<String> {
        let answer = self.retry_until_accepted("POST", "/v1/jobs:batch", &Value::from(specs.to_vec()));
        let results = answer["results"].as_array().expect("results of a batch");
        let id = |result: &Value| {
            assert_eq!(result["status"], 201, "{result}");
            result["id"].as_str().expect("an id").to_owned()
        };
        results.iter().map(id).collect()
    }

    /// Kills the dispatcher, waits for its successor, and restarts it. Returns the old and the new dispatcher once the
    /// cluster is complete.
    ///
    /// # Panics
    /// When that does not come about in time.
    pub fn fail_over(&mut self) -> (usize, usize) {
        self.fail_over_after(|_| {})
    }

    /// The same, right after `work` returns. No request comes between the two, so jobs that `work` has seen under way
    /// are still under way.
    ///
    /// # Panics
    /// When that does not come about in time.
    pub fn fail_over_after(&mut self, work: impl FnOnce(&Self)) -> (usize, usize) {
        let (old, epoch) = self.dispatcher();
        work(self);
        self.nodes[old].kill();
        let (next, _) = self.successor(old, epoch);
        self.nodes[old].start();
        self.await_whole();
        (old, next)
    }
}
