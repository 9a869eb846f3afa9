//! Executions as the jobs themselves saw them. Each job writes marks to one file while it runs.
//!
//! The marks carry the system's uptime, which is independent of the nodes' clocks. An execution that was killed ends
//! with its last mark: it may have lived a little longer, never shorter.

use crate::cluster::Gate;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use relais_checkers::history::{At, Execution};
use relais_protocol::ids::{Fence, JobId, NodeId};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The marks per second, and the time between two.
const PER_SECOND: u32 = 5;
const PAUSE_S: f64 = 0.2;

/// The file with the marks of a scenario.
#[derive(Clone, Debug)]
pub(crate) struct ExecutionMarks {
    file: PathBuf,
    /// A named pipe to which nobody writes. Jobs pause by reading it, because `sleep` would start a process for each mark.
    silence: PathBuf,
    /// The system's uptime at the start of the scenario, in ms.
    began: u64,
}

/// Returns the system's uptime in ms.
fn uptime() -> u64 {
    let text = std::fs::read_to_string("/proc/uptime").expect("the up-time of the system");
    ms(text.split(' ').next().unwrap_or_default()).expect("a number of seconds")
}

fn ms(seconds: &str) -> Option<u64> {
    seconds.parse::<f64>().ok().map(|seconds| (seconds * 1e3) as u64)
}

impl ExecutionMarks {
    pub(crate) fn new(folder: &Path) -> Self {
        let silence = folder.join("marks.silence");
        mkfifo(&silence, Mode::S_IRWXU).expect("a named pipe");
        Self { file: folder.join("marks"), silence, began: uptime() }
    }

    /// Returns a job that writes marks for about this number of seconds.
    pub(crate) fn spec(&self, seconds: u32) -> Value {
        self.spec_while(&format!("[ $i -lt {} ]", seconds * PER_SECOND))
    }

    /// Returns a job that writes marks until the gate opens.
    pub(crate) fn spec_until(&self, gate: &Gate) -> Value {
        self.spec_while(&format!("[ ! -e '{}' ]", gate.path()))
    }

    /// Returns whether a process of the job has written a mark.
    pub(crate) fn has_begun(&self, job: &str) -> bool {
        std::fs::read_to_string(&self.file).is_ok_and(|text| text.contains(job))
    }

    fn spec_while(&self, condition: &str) -> Value {
        let file = self.file.display();
        let mark = format!(
            "m() {{ read up _ < /proc/uptime; echo \"$RELAIS_JOB_ID $RELAIS_FENCE $RELAIS_NODE $up\" >> '{file}'; }}"
        );
        let pause = format!("read -t {PAUSE_S} <> '{}'", self.silence.display());
        let script = format!("{mark}; m; i=0; while {condition}; do {pause}; m; i=$((i+1)); done");
        json!({"kind": "exec", "payload": {"command": ["bash", "-c", script]}, "retry": {"max_lost": 100}})
    }

    /// Returns the executions that left marks. `node` returns the id of a node by its name.
    pub(crate) fn executions(&self, node: impl Fn(&str) -> Option<NodeId>) -> Vec<Execution> {
        let text = std::fs::read_to_string(&self.file).unwrap_or_default();
        let mut found: BTreeMap<(JobId, Fence, NodeId), (u64, u64)> = BTreeMap::new();
        for line in text.lines() {
            let mut words = line.split(' ');
            let mut read = || {
                let job = words.next()?.parse().ok()?;
                let fence = Fence(words.next()?.parse().ok()?);
                let node = node(words.next()?)?;
                Some(((job, fence, node), ms(words.next()?)?.saturating_sub(self.began)))
            };
            // The last line of a killed shell can be incomplete.
            let Some((which, at)) = read() else { continue };
            let span = found.entry(which).or_insert((at, at));
            *span = (span.0.min(at), span.1.max(at));
        }
        let execution = |((job, fence, node), (began, ended)): ((JobId, Fence, NodeId), (u64, u64))| Execution {
            job,
            fence,
            node,
            began: At(began),
            ended: Some(At(ended)),
            lease_over: None,
            outcome: None,
        };
        found.into_iter().map(execution).collect()
    }
}
