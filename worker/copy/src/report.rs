//! What a copy tells: one line for each file, its progress, and its result.

use crate::host;
use crate::store::Proof;
use relais_formats::{CopySpec, CopyTask};
use relais_protocol::time::UnixMs;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Write};
use std::time::Duration;
use tokio::time::Instant;

/// The room in the result for the files that had a problem.
const PROBLEMS_BYTES_MAX: usize = 32 << 10;
const RATE_WINDOW: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Copied,
    Same,
    Skipped,
    Deleted,
    Failed,
    Different,
    Extra,
}

#[derive(Clone, Copy)]
pub(crate) enum Stage {
    List,
    Read,
    Write,
    Verify,
}

/// What happened to a file.
#[derive(Serialize)]
pub(crate) struct Outcome {
    pub(crate) action: Action,
    pub(crate) bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verified: Option<Proof>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

impl Action {
    pub(crate) fn of(self, bytes: u64) -> Outcome {
        Outcome { action: self, bytes, verified: None, reason: None, error: None }
    }

    pub(crate) fn because(self, reason: &'static str, bytes: u64) -> Outcome {
        Outcome { reason: Some(reason), ..self.of(bytes) }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    path: &'a str,
    #[serde(flatten)]
    outcome: &'a Outcome,
}

#[derive(Default, Serialize)]
pub(crate) struct Files {
    pub(crate) listed: u64,
    copied: u64,
    same: u64,
    skipped: u64,
    pub(crate) deleted: u64,
    pub(crate) failed: u64,
    pub(crate) different: u64,
    extra: u64,
}

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) files: Files,
    pub(crate) bytes_total: u64,
    pub(crate) bytes_resumed: u64,
    pub(crate) warnings: BTreeSet<&'static str>,
    /// How many rows of a table were copied so far.
    pub(crate) rows: Option<u64>,
    /// The times of the oldest and the newest file that were read.
    times: Option<(UnixMs, UnixMs)>,
    bytes_copied: u64,
    /// The size of the files that are done and were not copied.
    bytes_passed_over: u64,
    verified: BTreeMap<Proof, u64>,
    stages: [Duration; 4],
    problems: Vec<Value>,
    problems_bytes: usize,
    /// How many bytes were sent at recent times.
    samples: VecDeque<(Instant, u64)>,
}

impl Report {
    pub(crate) fn record(&mut self, path: &str, outcome: &Outcome) {
        *match outcome.action {
            Action::Copied => &mut self.files.copied,
            Action::Same => &mut self.files.same,
            Action::Skipped => &mut self.files.skipped,
            Action::Deleted => &mut self.files.deleted,
            Action::Failed => &mut self.files.failed,
            Action::Different => &mut self.files.different,
            Action::Extra => &mut self.files.extra,
        } += 1;
        match outcome.action {
            Action::Copied => self.bytes_copied += outcome.bytes,
            Action::Deleted | Action::Extra => {}
            _ => self.bytes_passed_over += outcome.bytes,
        }
        if let Some(proof) = outcome.verified {
            *self.verified.entry(proof).or_default() += 1;
        }
        let line = printable(&serde_json::to_string(&Line { path, outcome }).expect("a line is plain data"));
        if outcome.reason.is_some_and(|reason| reason != "exists") && self.problems_bytes < PROBLEMS_BYTES_MAX {
            let problem = json!(Line { path: &printable(&format!("{path:.1000}")), outcome });
            self.problems_bytes += problem.to_string().len();
            self.problems.push(problem);
        }
        // The copy goes on if nobody reads its output.
        let _ = io::stdout().write_all((line + "\n").as_bytes());
    }

    pub(crate) fn note_time(&mut self, modified: Option<UnixMs>) {
        let Some(time) = modified else { return };
        let (oldest, newest) = self.times.unwrap_or((time, time));
        self.times = Some((oldest.min(time), newest.max(time)));
    }

    pub(crate) fn spent(&mut self, stage: Stage, time: Duration) {
        self.stages[stage as usize] += time;
    }

    /// Writes the progress. `sent` counts the bytes that this attempt has transferred.
    pub(crate) fn show_progress(&mut self, sent: u64) {
        self.samples.retain(|(at, _)| at.elapsed() < RATE_WINDOW);
        let rate = self
            .samples
            .front()
            .map_or(0, |(at, then)| (sent - then) * 1_000 / (at.elapsed().as_millis() as u64).max(1));
        self.samples.push_back((Instant::now(), sent));
        let bytes = (self.bytes_passed_over + self.bytes_copied.max(self.bytes_resumed + sent)).min(self.bytes_total);
        let Files { listed, copied, same, skipped, failed, different, .. } = self.files;
        let mut progress = json!({
            "bytes": bytes,
            "bytes_total": self.bytes_total,
            "files": copied + same + skipped + failed + different,
            "files_total": listed,
            "bytes_per_second": rate,
            "seconds_left": (self.bytes_total - bytes).checked_div(rate),
        });
        if let Some(rows) = self.rows {
            // The bytes don't show how long the database will take.
            (progress["rows"], progress["seconds_left"]) = (rows.into(), Value::Null);
        }
        let _ = host::write(host::PROGRESS, &progress);
    }

    pub(crate) fn result(&self, task: &CopyTask, spec: &CopySpec) -> Value {
        let stages = || ["list", "read", "write", "verify"].into_iter().zip(self.stages);
        let cursor_warning = task.cursor.as_ref().and_then(|cursor| cursor.warning.as_deref());
        let warnings: Vec<&str> = cursor_warning.into_iter().chain(self.warnings.iter().copied()).collect();
        let mut result = json!({
            "files": self.files,
            "bytes": self.bytes_copied,
            "bytes_resumed": self.bytes_resumed,
            "verified": self.verified,
            "stages_ms": stages().map(|(name, time)| (name, time.as_millis() as u64)).collect::<BTreeMap<_, _>>(),
            "slowest": stages().max_by_key(|(_, time)| *time).map(|(name, _)| name),
            "problems": self.problems,
            "warning": (!warnings.is_empty()).then(|| warnings.join("; ")),
            "dry_run": spec.dry_run,
        });

        if spec.is_incremental() {
            let (from, to) = self.times.map(|(oldest, newest)| (oldest.rfc3339(), newest.rfc3339())).unzip();
            result["cursor"] = json!(task.cursor.as_ref().map(|cursor| &cursor.name));
            result["range"] = json!({"from": from, "to": to});
        }
        result
    }
}

/// Escapes the characters that a terminal acts on, as JSON does.
pub(crate) fn printable(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            safe += &format!("\\u{:04x}", u32::from(c));
        } else {
            safe.push(c);
        }
    }
    safe
}
