//! The receivers of alerts, and the properties of alerts. Stored workflows and services name two channels, of which one is down
//! for a while.

use crate::checkers::Violation;
use crate::rng::Rng;
use crate::simulator::Simulation;
use relais_core::ledger::{Ledger, RunEntry};
use relais_protocol::alert::{AlertEvent, Subject};
use relais_protocol::alert_message::AlertMessage;
use relais_protocol::job::{AttemptOutcome, Job};
use relais_protocol::state::StateName;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0xa1e2_75ee_d000_0001;
const UNRELIABLE_CHANNEL: &str = "chat";
const CHANNELS: [&str; 2] = ["mail", UNRELIABLE_CHANNEL];

/// Returns the field `alert` of all stored workflows and services.
pub(super) fn rule() -> Value {
    json!({"to": CHANNELS})
}

/// What the ledgers have made, and what the channels have taken.
pub(crate) struct Alerts {
    /// When the unreliable channel takes nothing.
    outage: Range<u64>,
    /// Each message that any ledger has had, by name.
    made: BTreeMap<String, AlertMessage>,
    /// The names of the messages in the order of their arrival, with repeats.
    received: Vec<String>,
}

/// Returns whose trouble a job is, if it is a failed run of a stored workflow, or an instance that has ended by itself.
fn subject_in_trouble(ledger: &Ledger, job: &Job) -> Option<Subject> {
    if let Some(run) = RunEntry::of(job) {
        let has_failed = run.is_stored && run.state == StateName::Failed;
        return has_failed.then_some(Subject::Workflow(run.workflow));
    }

    let service = &job.spec.role().instance()?.service;
    let outcome = job.attempts.last()?.end.as_ref()?.outcome;
    let has_exited = matches!(outcome, AttemptOutcome::Succeeded | AttemptOutcome::Failed);
    let is_wanted = job.cancel.is_none() && ledger.service(service).is_some();
    (has_exited && is_wanted).then(|| Subject::Service(service.clone()))
}

impl Alerts {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(29) ^ OWN_SEED);
        let down_at = rng.range(3_000, 10_000);
        Self { outage: down_at..down_at + rng.range(1_000, 6_000), made: BTreeMap::new(), received: Vec::new() }
    }

    /// Notes the new messages of a ledger.
    pub(super) fn observe(&mut self, ledger: &Ledger) {
        for name in ledger.message_names() {
            if !self.made.contains_key(name) {
                self.made.extend(ledger.message(name).map(|message| (name.clone(), message)));
            }
        }
    }

    /// Checks that the entry in which a job fails leaves an incident, and that each channel has a message about that.
    pub(super) fn check_failure(&self, ledger: &Ledger, job: &Job) -> Option<Violation> {
        let subject = subject_in_trouble(ledger, job)?;
        let violation = |what: &str| {
            let seen = format!("{} of {subject:?} has failed, but {what}", job.id);
            Some(Violation { property: "failures-are-alerted", seen })
        };
        let Some(incident) = ledger.incident(&subject) else { return violation("there is no incident") };

        // A success in the same entry can close the incident at once.
        let closed_at = incident.healed_at.unwrap_or(incident.told_at);
        if !incident.is_open() && closed_at != ledger.now() {
            return violation("its incident stays closed");
        }

        let is_about_it = |message: &&AlertMessage| {
            let alert = &message.alert;
            alert.subject == subject && alert.since == incident.alert.since && alert.event != AlertEvent::Recovered
        };
        let is_told = |channel: &str| self.made.values().filter(is_about_it).any(|message| message.channel == channel);
        let untold = CHANNELS.into_iter().find(|channel| !is_told(channel))?;
        violation(&format!("there was no message for `{untold}`"))
    }

    /// Checks that each message has reached its channel, and was removed.
    pub(super) fn check_deliveries(&self, ledger: &Ledger) -> Vec<Violation> {
        let lost = self.made.iter().filter(|(name, _)| !self.received.contains(name));
        let lost = lost.map(|(name, message)| format!("`{}` never got {name}: {}", message.channel, message.alert));
        let left = ledger.message_names().map(|name| format!("{name} is still stored"));

        lost.chain(left).map(|seen| Violation { property: "alerts-are-delivered", seen }).collect()
    }
}

impl Simulation {
    /// Lets each dispatcher send its messages. In a split, each side has its own.
    pub(crate) fn send_alerts(&mut self) {
        for node in self.acting_dispatchers() {
            for channel in CHANNELS {
                self.serve_channel(node, channel);
            }
        }
    }

    /// Returns whether the channel of a message takes it.
    pub(crate) fn offer_alert(&mut self, name: &str, message: &AlertMessage) -> bool {
        if message.channel == UNRELIABLE_CHANNEL && self.alerts.outage.contains(&self.now) {
            self.uses("alert: refused");
            return false;
        }

        let is_repeated = self.alerts.received.iter().any(|known| known == name);
        self.uses(match message.alert.event {
            _ if is_repeated => "alert: sent again",
            AlertEvent::Failed => "alert: failed",
            AlertEvent::Recovered => "alert: recovered",
            AlertEvent::Late => "alert: late",
            AlertEvent::Test => "alert: test",
        });
        self.trace.line(self.now, 0, || format!("`{}` gets {name}: {}", message.channel, message.alert));
        self.alerts.received.push(name.to_owned());
        true
    }
}
