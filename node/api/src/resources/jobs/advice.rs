//! Warnings about valid jobs that depend on the time and on the cluster: times that are far away, queues with a
//! misspelt name, requirements that no node meets, limits that no node enforces, and users that nodes refuse.

mod users;

use crate::Api;
use crate::http::request::Caller;
use parking_lot::RecursiveRwLockReadGuard;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::jobs::limits;
use relais_protocol::jobs::spec::{JobOptions, JobSpec, QueueName, Requires, StartTime};
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::queues::confinement::named_user;
use relais_protocol::time::{UnixMs, duration_text};
use relais_spec::Warning;
use relais_spec::spelling::{is_misspelt, nearest};

/// A time that is so much further away is probably a mistake.
const FAR_MS: u64 = 366 * 86_400_000;
/// A time that is only this much in the past was probably the present when the request was written.
const DELAY_MS_MAX: u64 = 60_000;
/// How many unknown queues of a request are compared with the known ones.
const UNKNOWN_QUEUES_MAX: usize = 10;

/// Reviews the jobs of one request before they are submitted. It reads the ledger only for jobs with an own queue or
/// with requirements, and only once for equal ones that follow each other.
pub(crate) struct Reviewer<'a> {
    api: &'a Api,
    caller: &'a Caller,
    now: UnixMs,
    ledger: Option<RecursiveRwLockReadGuard<'a, Ledger>>,
    queue: Option<(QueueName, Option<Warning>)>,
    requires: Option<(Requires, Option<Warning>)>,
    unknown_queues: usize,
}

impl<'a> Reviewer<'a> {
    /// Creates the reviewer. It can keep the ledger locked: drop it before an `await`.
    pub(crate) fn new(api: &'a Api, caller: &'a Caller) -> Self {
        let now = api.backend.now();
        Self { api, caller, now, ledger: None, queue: None, requires: None, unknown_queues: 0 }
    }

    /// Lets the journal apply entries again, until the next job needs the ledger.
    pub(crate) fn unlock(&mut self) {
        self.ledger = None;
    }

    /// Adds the warnings about `spec`.
    pub(crate) fn review(&mut self, spec: &JobSpec, warnings: &mut Vec<Warning>) {
        if spec.queue.as_str() != QueueName::DEFAULT {
            warnings.extend(self.misspelt_queue(&spec.queue));
        }
        if spec.fields.alert().is_some_and(|rule| rule.to.is_none()) {
            warnings.extend(self.unheard_alert(None, spec));
        }
        if let Some(user) = named_user(&spec.kind, &spec.payload) {
            warnings.extend(self.ledger().and_then(|ledger| users::refusal(ledger, spec, &user)));
        }
        let Some(options) = spec.options.as_deref() else { return };
        if options.start != StartTime::Now || options.expires_at.is_some() {
            warnings.extend(unusual_times(options, self.now));
        }
        if let Some(ms) = options.timeout_ms.filter(|ms| *ms < 1_000) {
            let detail = format!("is less than a second, so each attempt times out after {}", duration_text(ms));
            warnings.push(Warning::new("/timeout", detail));
        }
        if options.requires != Requires::default() && !options.requires.is_external() {
            let unmet = self.unmet_requirements(spec);
            warnings.extend(unmet.or_else(|| self.unenforced_memory(spec)));
        }
    }

    /// Warns of a rule that says when work is late, if no channel would hear of that. `own` is the rule of a schedule.
    pub(crate) fn unheard_alert(&mut self, own: Option<&AlertRule>, spec: &JobSpec) -> Option<Warning> {
        let detail = "doesn't specify a channel, and neither the queue nor the cluster has a default channel, so nobody will be notified";
        self.ledger()?.channels_for(own, spec).is_empty().then(|| Warning::new("/alert", detail))
    }

    /// A job without a process of its own only reserves its memory, on any node.
    fn unenforced_memory(&mut self, spec: &JobSpec) -> Option<Warning> {
        let requires = &spec.options().requires;
        if requires.memory_bytes == 0 || !spec.kind().has_process() {
            return None;
        }
        let could_run = |row: &&NodeRow| {
            !row.facts.witness && row.node_state != NodeState::Left && row.has_labels(&requires.labels)
        };
        let enforces =
            |row: &NodeRow| row.label(limits::LABEL).is_some_and(|limited| limited.split(',').any(|r| r == "memory"));
        let detail = "won't be enforced by any of the nodes that can run this job. The memory is reserved, but the job can use \
            more; see `relais doctor`";
        (!self.ledger()?.nodes().filter(could_run).any(enforces)).then(|| Warning::new("/requires/memory", detail))
    }

    /// The ledger, if this node has one.
    fn ledger(&mut self) -> Option<&Ledger> {
        if self.ledger.is_none() && self.api.backend.has_ledger() {
            self.ledger = Some(self.api.backend.ledger());
        }
        self.ledger.as_deref()
    }

    fn misspelt_queue(&mut self, name: &QueueName) -> Option<Warning> {
        if let Some((_, warning)) = self.queue.as_ref().filter(|(known, _)| known == name) {
            return warning.clone();
        }
        let is_unknown = self.ledger().is_some_and(|ledger| !ledger.has_queue(name));
        self.unknown_queues += usize::from(is_unknown);
        let warning = if is_unknown && self.unknown_queues <= UNKNOWN_QUEUES_MAX {
            let caller = self.caller;
            let mut names = self.ledger()?.queue_names().map(QueueName::as_str).filter(|name| caller.may_use(name));
            names.find(|known| is_misspelt(name.as_str(), known)).map(|known| {
                Warning::new("/queue", format!("the queue `{name}` didn't exist before; did you mean `{known}`?"))
            })
        } else {
            None
        };
        self.queue = Some((name.clone(), warning.clone()));
        warning
    }

    fn unmet_requirements(&mut self, spec: &JobSpec) -> Option<Warning> {
        let requires = &*self.ledger()?.needs_of(spec);
        if let Some((_, warning)) = self.requires.as_ref().filter(|(known, _)| known == requires) {
            return warning.clone();
        }
        let why = self.ledger()?.why_no_node_fits(requires);
        let warning =
            why.map(|why| Warning::new("/requires", format!("{why}; the job will wait until a node can run it")));
        self.requires = Some((requires.clone(), warning.clone()));
        warning
    }
}

fn unusual_times(options: &JobOptions, now: UnixMs) -> Option<Warning> {
    let is_past = |at: UnixMs| at.plus(DELAY_MS_MAX) < now;
    match options.start {
        StartTime::At(at) if is_past(at) => {
            Some(Warning::new("/run_at", format!("is in the past ({at}), so the job starts immediately")))
        }
        StartTime::At(at) if at.since(now) > FAR_MS => {
            Some(Warning::new("/run_at", format!("is more than a year away: {at}")))
        }
        StartTime::After(ms) if ms > FAR_MS => Some(Warning::new(
            "/delay",
            format!("is longer than a year, so the job won't start until {}", now.plus(ms)),
        )),
        _ => {
            let past = options.expires_at.filter(|at| is_past(*at))?;
            Some(Warning::new("/expires_at", format!("is in the past ({past}), so the job expires immediately")))
        }
    }
}

/// A warning about a request for a queue that does not exist.
pub(crate) fn no_such_queue(ledger: &Ledger, caller: &Caller, name: &QueueName) -> Option<Warning> {
    if ledger.has_queue(name) {
        return None;
    }
    let known = nearest(name.as_str(), ledger.queue_names().map(QueueName::as_str).filter(|name| caller.may_use(name)));
    let meant = known.map_or_else(String::new, |known| format!("; did you mean `{known}`?"));
    Some(Warning::new("/name", format!("the queue `{name}` didn't exist before{meant}")))
}
