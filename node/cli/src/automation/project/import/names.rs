//! Names the schedules of a crontab, like `web1.backup-3fa2c1`: the node, the program, and a hash of the line.
//!
//! So a line gets the same name in each import, and never the name of other work from another crontab.

use super::passwords;
use crate::automation::project::crontab::Entry;
use aws_lc_rs::digest::{SHA256, digest};
use relais_client::types::Schedule;
use relais_protocol::access::redaction::redacted;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const HASH_BYTES: usize = 3;
/// The words of a command that say nothing about it.
const PLAIN_WORDS: [&str; 12] =
    ["cd", "test", "sh", "bash", "python", "python3", "env", "nice", "exec", "flock", "timeout", "command"];

/// The names of one import.
pub(super) struct Names<'a> {
    node: &'a str,
    stored: &'a [Schedule],
    /// How many lines have asked for each name.
    taken: BTreeMap<String, usize>,
    /// The stored schedules that may be earlier forms of a line, with the number of that line.
    similar: BTreeMap<&'a str, usize>,
}

impl<'a> Names<'a> {
    pub(super) fn new(node: &'a str, stored: &'a [Schedule]) -> Self {
        Self { node, stored, taken: BTreeMap::new(), similar: BTreeMap::new() }
    }

    /// Returns the name for a line whose job has this payload.
    pub(super) fn add(&mut self, entry: &Entry, payload: &Value) -> String {
        let base_of = |lock_file| format!("{:.28}.{}", self.node, program_of(&entry.command, lock_file));
        let short_base = format!("{:.50}", base_of(LockFile::Skipped));
        // Relais 0.6.0 named a line with `flock` after its lock file.
        let old_base = base_of(LockFile::GivesName);
        let old_short_base = format!("{old_base:.50}");
        let has_base = |name: &str| name.starts_with(&short_base) || name.starts_with(&old_short_base);
        let shown: Value = serde_json::from_str(&redacted(&payload.to_string())).unwrap_or_default();

        for stored in self.stored.iter().filter(|stored| has_base(&stored.name)) {
            let has_same = |field: &str| stored.job.payload[field] == shown[field];
            let has_same_times = entry.cron.as_ref() == Some(&stored.cron);
            if has_same("user") && (has_same_times || has_same("command")) {
                self.similar.insert(&stored.name, entry.line);
            }

            // Relais 0.6.0 put at most a number after the program. Under a new name, such a line would run twice.
            let has_no_hash = stored.name.len() <= old_base.len() + "-999".len() && !ends_with_hash(&stored.name);
            let is_same = has_same_times && ["user", "command", "stdin", "env"].into_iter().all(has_same);
            if has_no_hash && is_same && !self.taken.contains_key(&stored.name) {
                return self.take(stored.name.clone());
            }
        }
        self.take(format!("{short_base}-{}", hash_of(entry, &shown)))
    }

    /// Cron runs a line twice if it is there twice.
    fn take(&mut self, wanted: String) -> String {
        let count = self.taken.entry(wanted.clone()).or_default();
        *count += 1;
        if *count == 1 {
            return wanted;
        }

        let name = format!("{wanted}-{count}");
        self.taken.insert(name.clone(), 1);
        name
    }

    /// Returns a line and a warning for each similar schedule that this import does not replace.
    pub(super) fn warnings(&self) -> Vec<(usize, String)> {
        let mut warnings = Vec::new();
        for (name, line) in self.similar.iter().filter(|(name, _)| !self.taken.contains_key(**name)) {
            let advice =
                format!("if this line is meant to replace the existing schedule, run `relais schedules delete {name}`");
            warnings.push((*line, format!("the cluster already has a similar schedule, and both would run; {advice}")));
        }
        warnings
    }
}

fn ends_with_hash(name: &str) -> bool {
    let last = name.rsplit('-').next().unwrap_or_default();
    last.len() == 2 * HASH_BYTES && last.chars().all(|c| c.is_ascii_hexdigit())
}

/// Leaves out hidden passwords, so that a name gives no hint of them.
fn hash_of(entry: &Entry, shown: &Value) -> String {
    let variables: Vec<_> = entry.variables.iter().filter(|(name, _)| !passwords::is_name(name)).collect();
    let work = json!([entry.cron, shown["user"], shown["command"], entry.input, variables]);
    let hash = digest(&SHA256, redacted(&work.to_string()).as_bytes());
    hex::encode(&hash.as_ref()[..HASH_BYTES])
}

/// Says whether a line with `flock` is named after its lock file.
#[derive(Clone, Copy, PartialEq)]
enum LockFile {
    Skipped,
    GivesName,
}

fn program_of(command: &str, lock_file: LockFile) -> String {
    let mut words = command
        .split([' ', '\t', ';', '&', '|', '('])
        .filter(|word| !word.is_empty() && !word.contains('=') && !word.starts_with('-'));
    let mut program = String::new();
    while program.is_empty()
        && let Some(word) = words.next()
    {
        let name = word.rsplit('/').next().unwrap_or_default().split('.').next().unwrap_or_default().to_lowercase();
        match name.as_str() {
            // A number is the value of an option, as in `flock -w 10 FILE`.
            "flock" if lock_file == LockFile::Skipped => drop(words.find(|word| word.parse::<f64>().is_err())),
            "cd" => drop(words.next()),
            plain if PLAIN_WORDS.contains(&plain) => {}
            _ => program = name.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).take(28).collect(),
        }
    }
    if program.is_empty() { "cron".to_owned() } else { program }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_named_after_its_program_and_not_its_lock_file() {
        for command in
            ["flock -n /run/nightly.lock /opt/backup.sh", "cd /opt && /bin/flock -w 10 x.lock -c './backup all'"]
        {
            assert_eq!(program_of(command, LockFile::Skipped), "backup", "{command}");
        }
        assert_eq!(program_of("flock -n /run/nightly.lock /opt/backup.sh", LockFile::GivesName), "nightly");
    }
}
