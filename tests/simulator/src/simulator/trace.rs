//! The trace of a run: a hash of all events and, on request, a readable text.

use crate::rng::mix;
use std::fmt::Write;

/// The trace.
#[derive(Default)]
pub(crate) struct Trace {
    hash: u64,
    events: u64,
    text: Option<String>,
}

impl Trace {
    /// Creates a trace. `with_text` also records a readable text.
    pub(crate) fn new(with_text: bool) -> Self {
        Self { hash: 0, events: 0, text: with_text.then(String::new) }
    }

    /// Adds an event to the hash.
    pub(crate) fn event(&mut self, at: u64, what: u64, node: u64) {
        self.events += 1;
        self.mark(at << 16 ^ what << 8 ^ node);
    }

    /// Adds a value that must be equal in equal runs.
    pub(crate) fn mark(&mut self, value: u64) {
        self.hash = mix(self.hash.rotate_left(5) ^ value);
    }

    /// Adds a line to the text, if there is one.
    pub(crate) fn line(&mut self, at: u64, node: u64, line: impl FnOnce() -> String) {
        if let Some(text) = &mut self.text {
            let who = if node == 0 { "-".to_owned() } else { format!("n{node}") };
            // Writing to a string can't fail.
            let _ = writeln!(text, "{at:>6} {who:<3} {}", line());
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    pub(crate) fn into_text(self) -> Option<String> {
        self.text
    }
}
