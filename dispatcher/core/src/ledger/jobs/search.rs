//! A search for jobs by one text, which can be in the id, the name, a label, the command, the arguments or an error.

use relais_protocol::access::redaction::redacted;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{Job, JobError};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::short_id::ShortId;

/// The minimum number of digits that find a job by its id.
const ID_DIGITS_MIN: usize = 4;

/// A text to search for. It finds a job if the id begins with it, or if one of these contains it: the name, a label
/// (`KEY=VALUE`), the command, the name or the arguments of a task, the parameters of a run, or the error of an attempt.
/// Upper and lower case are the same. A short id finds only the jobs with such an id.
#[derive(Clone, Debug)]
pub struct JobSearch {
    text: String,
    /// The text as a part of a label. `KEY:VALUE` means the same as `KEY=VALUE`.
    label: String,
    /// The ids that begin with the text.
    ids: Option<(JobId, JobId)>,
    pub(super) short_id: Option<ShortId>,
    describe: fn(JobKind, &str) -> String,
}

impl JobSearch {
    /// Creates a search for `text`. `describe` returns the command of a job from its kind and its payload.
    #[must_use]
    pub fn new(text: &str, describe: fn(JobKind, &str) -> String) -> Self {
        let digits = text.chars().filter(|c| *c != '-').count();
        let text = text.to_lowercase();
        let label = text.replacen(':', "=", 1);
        let (ids, short_id) = (JobId::prefix_range(&text).filter(|_| digits >= ID_DIGITS_MIN), ShortId::parse(&text));
        Self { text, label, ids, short_id, describe }
    }

    /// Returns whether the search finds `job`.
    #[must_use]
    pub fn finds(&self, job: &Job) -> bool {
        if let Some(short_id) = self.short_id {
            return short_id.matches(job.id);
        }
        let has_label =
            |(key, value): (&String, &String)| format!("{key}={value}").to_lowercase().contains(&self.label);
        self.ids.is_some_and(|(low, high)| low <= job.id && job.id <= high)
            || self.is_in(&job.spec.name)
            || job.spec.options().labels.iter().any(has_label)
            || self.is_in(&(self.describe)(job.spec.kind(), &job.spec.payload))
            || job.spec.options().requires.fields.task().is_some_and(|task| self.is_in(task))
            // A reader must not be able to guess a hidden value letter by letter.
            || arguments(job).is_some_and(|json| self.is_in_json(json) && self.is_in_json(&redacted(json)))
            || errors(job).any(|error| self.is_in(&error.message.text()))
    }

    fn is_in(&self, text: &str) -> bool {
        text.to_lowercase().contains(&self.text)
    }

    /// Python writes `ü` as `\u00fc`, so strings with escapes are decoded.
    fn is_in_json(&self, json: &str) -> bool {
        if !json.contains('\\') {
            return self.is_in(json);
        }

        let mut plain = String::with_capacity(json.len());
        let mut rest = json;
        while let Some(quote) = rest.find('"') {
            let mut strings = serde_json::Deserializer::from_str(&rest[quote..]).into_iter::<String>();
            let Some(Ok(string)) = strings.next() else { break };
            plain.extend([&rest[..=quote], string.as_str(), "\""]);
            rest = &rest[quote + strings.byte_offset()..];
        }
        self.is_in(&(plain + rest))
    }
}

fn arguments(job: &Job) -> Option<&str> {
    if job.spec.kind() == JobKind::External { Some(&job.spec.payload) } else { job.role().workflow_run()?.params() }
}

fn errors(job: &Job) -> impl Iterator<Item = &JobError> {
    job.attempts.iter().filter_map(|attempt| attempt.end.as_ref()?.error.as_ref()).chain(&job.error)
}
