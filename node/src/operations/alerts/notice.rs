//! The text of a message, as all channels show it. It has users' text, so each [format](super::formats) must escape it.

use crate::base::node::Node;
use crate::jobs::channels::markup::printable;
use relais_core::ledger::Ledger;
use relais_formats::{ApprovalFields, Record as _};
use relais_protocol::alerts::alert::{Alert, AlertEvent, Subject};
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Origin;

const QUESTION_CHARS: usize = 1_000;
/// The most characters of an item, and of the headline and the error of each further alert. Teams takes 28 KB in all.
const BRIEF_CHARS: usize = 300;
const LEFT_OUT: &str = "(omitted because the receiver rejected the full message)";

/// How much a message says.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Whole,
    WithoutOutput,
    /// Also without errors, parameters, items and questions.
    Headlines,
}

/// The text of a message.
pub(super) struct Notice {
    /// The same in each try.
    pub(super) id: String,
    pub(super) message: AlertMessage,
    /// The name of the cluster.
    pub(super) cluster: String,
    /// The page that says more.
    pub(super) link: String,
    /// The alerts that it names.
    pub(super) entries: Vec<Entry>,
}

/// An alert, with what the ledger knows of its job.
pub(super) struct Entry {
    pub(super) state: AlertState,
    pub(super) local_time: Option<String>,
    pub(super) error_line: Option<String>,
    pub(super) item: Option<String>,
    pub(super) question: Option<String>,
    pub(super) command: Option<String>,
    pub(super) link: String,
}

impl Entry {
    fn of(ledger: &Ledger, page: &str, state: &AlertState, extent: Extent) -> Self {
        let job = if extent == Extent::Headlines { None } else { state.alert.cause.job.and_then(|id| ledger.job(id)) };
        let current = state.current();
        let may_quote_output = extent == Extent::Whole && current.event == AlertEvent::Failed;
        let shown = match (state.work.kind, &current.subject) {
            (WorkKind::Scan, _) => None,
            // The cause can be a step, but the page is that of its run.
            (_, Subject::Workflow(_)) if current.event != AlertEvent::Recovered => {
                state.facts.whole.or(current.cause.job)
            }
            _ => current.cause.job,
        };
        // Retention may have deleted the job since.
        let shown = shown.filter(|id| ledger.job(*id).is_some() || ledger.group_with_id(*id).is_some());

        Self {
            state: state.clone(),
            local_time: ledger.local_time_of_alert(state),
            error_line: may_quote_output.then(|| relais_api::error_line::of_alert(ledger, state)).flatten(),
            item: job.as_ref().and_then(item_of),
            question: if state.work.kind == WorkKind::Approval { job.as_ref().and_then(question_of) } else { None },
            command: ledger.next_command_for(state),
            link: format!("{page}/{}", path_of(ledger, &current.subject, shown)),
        }
    }

    pub(super) fn headline(&self) -> String {
        self.state.headline(self.local_time.as_deref())
    }

    /// Returns a line for each thing that is known of open trouble.
    fn facts(&self) -> Vec<String> {
        let AlertState { facts, work, .. } = &self.state;
        if !self.state.is_open() {
            return Vec::new();
        }

        let jobs = self.several_jobs();
        let known = [
            ("Cause", &self.error_line),
            ("Question", &self.question),
            ("Scheduled time", &self.local_time),
            ("Parameters", &facts.params),
            ("Step", &work.step),
            ("Item", &self.item),
            ("Node", &facts.node),
            ("Unsuccessful jobs", &jobs),
            ("Next", &self.command),
        ];
        known.into_iter().filter_map(|(name, value)| Some(format!("{name}: {}", value.as_ref()?))).collect()
    }

    /// Lists the alert's jobs, unless the suggested command already names the only one.
    fn several_jobs(&self) -> Option<String> {
        let jobs = &self.state.jobs;
        let mut ids: Vec<String> = jobs.ids().map(|id| id.to_string()).collect();
        ids.extend(jobs.has_unlisted().then(|| format!("and earlier ones; see `{}`", self.state.overview_command())));
        (ids.len() > 1).then(|| ids.join(", "))
    }

    fn in_brief(&self) -> String {
        let error = self.state.current().cause.text.to_string();
        let mut lines = vec![format!("Also: {:.BRIEF_CHARS$}", self.headline())];
        lines.push(format!("{:.BRIEF_CHARS$}", self.question.as_ref().unwrap_or(&error).replace('\n', " ")));
        lines.extend(self.error_line.as_ref().map(|line| format!("Cause: {line}")));
        lines.extend(self.command.as_ref().map(|command| format!("Next: {command}")));
        if self.question.is_some() {
            lines.push(self.link.clone());
        }
        paragraph(lines)
    }
}

fn item_of(job: &Job) -> Option<String> {
    let Some(Origin::Member { input: Some(input), .. }) = &job.spec.options().origin else { return None };
    Some(format!("{input:.BRIEF_CHARS$}"))
}

fn question_of(approval: &Job) -> Option<String> {
    let question = ApprovalFields::of_text(&approval.spec.payload).text.get().ok()?;
    Some(format!("{question:.QUESTION_CHARS$}"))
}

fn path_of(ledger: &Ledger, subject: &Subject, job: Option<JobId>) -> String {
    match (job, subject) {
        (Some(id), _) if ledger.group_with_id(id).is_some() => format!("jobs?group={id}"),
        (_, Subject::Service(name)) => format!("services/{name}"),
        (Some(id), Subject::Workflow(_)) => format!("runs/{id}"),
        (None, Subject::Workflow(name)) => format!("workflows/{name}"),
        (Some(id), _) => format!("jobs/{id}"),
        (None, Subject::Schedule(name)) => format!("schedules?name={name}"),
        (None, Subject::Node(name)) => format!("nodes/{name}"),
        (None, Subject::Queue(name)) => format!("jobs?queue={name}"),
        (None, _) => String::new(),
    }
}

fn shortened(mut message: AlertMessage, extent: Extent) -> AlertMessage {
    let shorten = |alert: &mut Alert| {
        if extent != Extent::Whole && !alert.cause.output.is_empty() {
            alert.cause.output = LEFT_OUT.to_owned();
        }
        if extent == Extent::Headlines {
            alert.cause.text = LEFT_OUT.into();
        }
    };

    shorten(&mut message.alert);
    for state in &mut message.contents.named {
        shorten(&mut state.alert);
        if extent == Extent::Headlines {
            state.facts.params = None;
            state.closure.iter_mut().for_each(|closure| closure.note = "".into());
        }
    }
    message
}

impl Notice {
    pub(super) fn of(node: &Node, name: &str, message: &AlertMessage, extent: Extent) -> Self {
        let message = shortened(message.clone(), extent);
        let own_page = node.facts.read().http.clone();
        let ledger = node.ledger.read();
        let page = ledger.settings().page_url.as_ref().unwrap_or(&own_page).trim_end_matches('/');

        let entries: Vec<Entry> =
            message.contents.named.iter().map(|state| Entry::of(&ledger, page, state, extent)).collect();
        let link = match entries.first() {
            Some(first) => first.link.clone(),
            None => format!("{page}/{}", path_of(&ledger, &message.alert.subject, message.alert.cause.job)),
        };
        Self { id: format!("alert_{name}"), message, cluster: ledger.settings().name.clone(), link, entries }
    }

    /// Returns the headline, on one line.
    pub(super) fn title(&self) -> String {
        let first = self.entries.first().map_or_else(|| self.message.alert.headline(), Entry::headline);
        self.title_for(&self.message.with_others(first))
    }

    pub(super) fn title_for(&self, summary: &str) -> String {
        let reminder = if self.message.is_reminder { "reminder: " } else { "" };
        printable(&format!("{}: {reminder}{summary}", self.cluster)).replace(['\n', '\t'], " ")
    }

    /// Returns the error of the first alert, the facts of its work, and since when the trouble lasts.
    pub(super) fn details(&self) -> String {
        let Alert { event, since, count, cause, .. } = &self.message.alert;
        let mut lines = vec![cause.text.to_string()];
        lines.extend(self.entries.first().into_iter().flat_map(Entry::facts));
        lines.push(match (event, count) {
            (AlertEvent::Test | AlertEvent::Closed, _) => String::new(),
            (AlertEvent::Waiting, _) => format!("Waiting since {since}."),
            (_, 1) => format!("First seen at {since}."),
            (_, count) => format!("First seen at {since}. Occurred {count} times."),
        });
        paragraph(lines)
    }

    /// Returns the last lines of the first job's output.
    pub(super) fn output(&self) -> String {
        printable(&self.message.alert.cause.output)
    }

    /// Returns a paragraph for each further alert, and the counts of those that it does not name.
    pub(super) fn others(&self) -> Vec<String> {
        let contents = &self.message.contents;
        let mut paragraphs: Vec<String> = self.entries.iter().skip(1).map(Entry::in_brief).collect();
        if contents.more > 0 {
            paragraphs.push(format!("And {} more.", contents.more));
        }

        let named_as_open = self.entries.iter().filter(|entry| entry.state.is_open()).count() as u64;
        if contents.still_open > named_as_open {
            let group =
                contents.named.first().map_or_else(|| self.message.alert.subject.group(), AlertState::message_group);
            let group = Vec::from_iter(group.split('/').take(2)).join(" ");
            paragraphs
                .push(format!("Open alerts for {group}: {}. Run `relais alerts` to list them.", contents.still_open));
        }
        paragraphs
    }
}

fn paragraph(mut lines: Vec<String>) -> String {
    lines.retain(|line| !line.trim().is_empty());
    printable(&lines.join("\n"))
}
