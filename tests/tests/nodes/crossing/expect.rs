//! What a row can expect: effects outside of the cluster, how often each may happen, and what the API says of them.

use super::work::{HELD_PATH, Outcome, Work};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;

/// How often an effect happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Times {
    Never,
    /// Exactly once, in every disturbance.
    Once,
    /// Exactly once, unless the disturbance names the wave in `in_two_histories`. Then it may happen twice, but a script
    /// still never has it twice for the same job on the same node.
    ///
    /// This is more than Relais promises. It holds because no disturbance takes a node between an effect and its report.
    OncePerHistory,
    AtLeastOnce,
}

#[derive(Debug)]
pub(super) enum Expect {
    /// A script has noted this effect in its file.
    Noted(&'static str, Times),
    /// The database has this effect.
    Inserted(&'static str, Times),
    /// The receiver has accepted a request with these words.
    Received(&'static str, Times),
    /// This file has these lines.
    File(&'static str, &'static [&'static str]),
    /// So many of the processes whose ids are in this file are alive.
    Alive(&'static str, usize),
    /// A script waits for the release.
    ScriptHeld,
    /// A transaction waits for the release.
    TransactionHeld,
    /// The receiver has put off a request.
    RequestHeld,
    /// The API's answer for this path has this value at this JSON pointer.
    Shows(String, &'static str, Value),
    /// The API refuses this token.
    SignedOut(String),
    /// The work has no open alert.
    NoAlert,
}

/// Expects the success of a job or a run.
pub(super) fn succeeded(id: &str) -> Expect {
    Expect::Shows(format!("jobs/{id}"), "/state", json!("succeeded"))
}

/// The rest of a row whose work is held.
pub(super) struct HalfDone {
    pub(super) release: Box<dyn Fn(&Work) -> Outcome + Send>,
    pub(super) expected: Vec<Expect>,
}

impl HalfDone {
    /// Says what must hold after the release, which opens all gates of the work.
    pub(super) fn expecting(expected: impl Into<Vec<Expect>>) -> Self {
        Self { release: Box::new(|_| Ok(())), expected: expected.into() }
    }

    /// Adds what a person or another system does at the release. They do it again if a restore has undone it.
    pub(super) fn after(self, release: impl Fn(&Work) -> Outcome + Send + 'static) -> Self {
        Self { release: Box::new(release), expected: self.expected }
    }
}

fn require(holds: bool, found: impl std::fmt::Debug) -> Outcome {
    if holds { Ok(()) } else { Err(format!("found {found:?}")) }
}

impl Work {
    /// Waits until all of this holds. The error names each expectation that does not.
    pub(super) fn await_all(&self, expected: &[Expect]) -> Outcome {
        if self.until(|| expected.iter().try_for_each(|one| self.check(one))).is_ok() {
            return Ok(());
        }
        let describe = |one: &Expect| self.check(one).err().map(|found| format!("\n  expected {one:?}: {found}"));
        let unmet: String = expected.iter().filter_map(describe).collect();
        if unmet.is_empty() { Ok(()) } else { Err(unmet) }
    }

    fn check(&self, expected: &Expect) -> Outcome {
        match expected {
            Expect::Noted(effect, times) => {
                let notes = self.lines(effect)?;
                let are_distinct = notes.iter().collect::<BTreeSet<_>>().len() == notes.len();
                require(self.allows(*times, notes.len()) && (are_distinct || *times == Times::AtLeastOnce), notes)
            }
            Expect::Inserted(effect, times) => {
                let rows = self.database.query(&format!("select effect from effects where owner = '{}'", self.name))?;
                let count = rows.iter().filter(|row| row.as_str() == *effect).count();
                require(self.allows(*times, count), rows)
            }
            Expect::Received(words, times) => {
                let accepted = self.receiver.of(HELD_PATH).into_iter().filter(|request| request.found_it_open);
                let bodies: Vec<String> = accepted.map(|request| request.body).collect();
                let count = bodies.iter().filter(|body| body.contains(*words)).count();
                require(self.allows(*times, count), bodies)
            }
            Expect::File(name, wanted) => {
                let lines = self.lines(name)?;
                require(lines == *wanted, lines)
            }
            // Each side has instances of its own.
            Expect::Alive(..) if self.is_split => Ok(()),
            Expect::Alive(name, count) => {
                let mut pids = self.lines(name)?;
                pids.retain(|pid| {
                    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(b"sleep"))
                });
                require(pids.len() == *count, pids)
            }
            Expect::ScriptHeld => self.check(&Expect::Noted("held", Times::AtLeastOnce)),
            Expect::TransactionHeld => {
                let sessions = self.database.query("select application_name from pg_stat_activity")?;
                require(sessions.contains(&self.name), sessions)
            }
            Expect::RequestHeld => require(!self.receiver.of(HELD_PATH).is_empty(), "no request"),
            Expect::Shows(path, pointer, wanted) => {
                let answer = self.get(path)?;
                let found = answer.pointer(pointer).unwrap_or(&Value::Null);
                require(found == wanted, format_args!("{found} in {:.1500}", answer.to_string()))
            }
            Expect::SignedOut(token) => {
                let status = self.ask_as(token, "GET", "me", &Value::Null)?.status;
                require(status == 401, status)
            }
            Expect::NoAlert => {
                self.check(&Expect::Shows(format!("alerts?target=queue/{}", self.name), "/total", json!(0)))
            }
        }
    }

    fn allows(&self, times: Times, count: usize) -> bool {
        match times {
            Times::Never => count == 0,
            Times::Once => count == 1,
            Times::OncePerHistory => (1..=self.histories).contains(&count),
            Times::AtLeastOnce => count >= 1,
        }
    }

    fn lines(&self, name: &str) -> Outcome<Vec<String>> {
        match fs::read_to_string(self.folder.join(name)) {
            Ok(text) => Ok(text.lines().map(str::to_owned).collect()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error.to_string()),
        }
    }
}
