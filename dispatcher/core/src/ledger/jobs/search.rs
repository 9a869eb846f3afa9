//! A search for jobs by one text, which can be in the id, the name, a label or the command.

use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::short_id::ShortId;

/// The minimum number of digits that find a job by its id.
const ID_DIGITS_MIN: usize = 4;

/// A text to search for. It finds a job if the id begins with it, or if the name, a label (`KEY=VALUE`) or the command
/// contains it. Upper and lower case are the same. A short id finds only the jobs with such an id.
#[derive(Clone, Debug)]
pub struct JobSearch {
    text: String,
    /// The text as a part of a label. `KEY:VALUE` means the same as `KEY=VALUE`.
    label: String,
    /// The ids that begin with the text.
    ids: Option<(JobId, JobId)>,
    pub(super) short_id: Option<ShortId>,
    describe: fn(&str, &str) -> String,
}

impl JobSearch {
    /// Creates a search for `text`. `describe` returns the command of a job from its kind and its payload.
    #[must_use]
    pub fn new(text: &str, describe: fn(&str, &str) -> String) -> Self {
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
            || job.spec.name.to_lowercase().contains(&self.text)
            || job.spec.options().labels.iter().any(has_label)
            || (self.describe)(&job.spec.kind, &job.spec.payload).to_lowercase().contains(&self.text)
    }
}
