//! The receivers of alerts, and the properties of alerts. Stored workflows and services name two channels, of which one is down
//! for a while.

mod truth;

use crate::rng::Rng;
use crate::simulator::Simulation;
use relais_checkers::Violation;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::Record;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use truth::Truth;

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0xa1e2_75ee_d000_0001;
const UNRELIABLE_CHANNEL: &str = "chat";
const CHANNELS: [&str; 2] = ["mail", UNRELIABLE_CHANNEL];

/// Returns the field `alert` of all stored workflows and services.
pub(super) fn rule() -> Value {
    json!({"to": CHANNELS})
}

/// Returns the same rule as a plain schedule stores it.
pub(super) fn stored_rule() -> field::Alert {
    field::Alert(AlertRule { to: Some(CHANNELS.map(str::to_owned).into()), late_ms: None })
}

/// What the ledgers have made, and what the channels have taken.
pub(crate) struct Alerts {
    /// When the unreliable channel takes nothing.
    outage: Range<u64>,
    /// Each message that any ledger has had, by name.
    made: BTreeMap<String, AlertMessage>,
    /// The names of the messages in the order of their arrival, with repeats.
    received: Vec<String>,
    truth: Truth,
}

impl Alerts {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(29) ^ OWN_SEED);
        let down_at = rng.range(3_000, 10_000);
        Self {
            outage: down_at..down_at + rng.range(1_000, 6_000),
            made: BTreeMap::new(),
            received: Vec::new(),
            truth: Truth::default(),
        }
    }

    /// Notes the new messages of a ledger.
    pub(super) fn observe(&mut self, ledger: &Ledger) {
        for name in ledger.message_names() {
            if !self.made.contains_key(name) {
                self.made.extend(ledger.message(name).map(|message| (name.clone(), message)));
            }
        }
    }

    /// Notes the state of a job that has just changed.
    pub(super) fn observe_job(&mut self, ledger: &Ledger, job: &Job) {
        self.truth.observe_job(ledger, job);
    }

    pub(super) fn observe_record(&mut self, record: &Record) {
        self.truth.observe_record(record);
    }

    /// Checks what the messages say against what has happened.
    pub(super) fn check_truth(&self, ledger: &Ledger) -> Vec<Violation> {
        let messages: Vec<&AlertMessage> = self.made.values().collect();
        let mut violations = self.truth.check_recoveries(&messages);
        for channel in CHANNELS {
            violations.extend(self.truth.check_counts(ledger, &messages, channel));
            violations.extend(truth::check_missed_times(ledger, &messages, channel));
        }
        violations
    }

    /// Checks that each message has reached its channel, and was removed.
    pub(super) fn check_deliveries(&self, ledger: &Ledger) -> Vec<Violation> {
        let lost = self.made.iter().filter(|(name, _)| !self.received.contains(name));
        let lost = lost.map(|(name, message)| format!("`{}` never got {name}: {:?}", message.channel, message.alert));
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
            AlertEvent::Waiting => "alert: waiting",
            AlertEvent::Closed => "alert: closed",
            AlertEvent::Test => "alert: test",
        });
        self.trace.line(self.now, 0, || format!("`{}` gets {name}: {:?}", message.channel, message.alert));
        self.alerts.received.push(name.to_owned());
        true
    }
}
