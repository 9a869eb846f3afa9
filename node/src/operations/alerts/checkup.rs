//! Finds the problems that need a person before they stop any work: expiring certificates and tokens, and stuck queues.

use crate::base::node::Node;
use crate::cluster::certificates::Certificates;
use futures::future::join_all;
use parking_lot::Mutex;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::message::{Call, NodeCheckup, Reply};
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(30);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Replacing the certificate authority needs every node to be online, so it gets a long notice.
const AUTHORITY_NOTICE_MS: u64 = 180 * DAY_MS;

/// A subject that was checked, with its problem if it has one.
type Finding = (Subject, Option<String>);

pub(crate) struct Checkup {
    node: Arc<Node>,
    certificates: Arc<Certificates>,
    /// The expiring tokens that this node has accepted since the dispatcher last asked.
    tokens_in_use: Mutex<BTreeSet<u64>>,
}

impl Checkup {
    pub(crate) fn new(node: Arc<Node>, certificates: Arc<Certificates>) -> Arc<Self> {
        Arc::new(Self { node, certificates, tokens_in_use: Mutex::default() })
    }

    pub(crate) fn note_expiring_token(&self, id: u64) {
        self.tokens_in_use.lock().insert(id);
    }

    /// Answers [`Call::Checkup`].
    pub(crate) fn own(&self) -> NodeCheckup {
        let tokens_in_use = std::mem::take(&mut *self.tokens_in_use.lock()).into_iter().collect();
        NodeCheckup { tokens_in_use, ..self.certificates.overdue() }
    }

    /// Runs on the dispatcher.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut without_node_since = BTreeMap::new();
        loop {
            if Feature::Checkups.is_in(self.node.ledger.read().rules()) {
                let answers = self.ask_nodes().await;
                let records = self.review(&answers, &mut without_node_since);
                if !records.is_empty() {
                    // If this fails, the next check finds the same.
                    drop(self.node.commit_here(records).await);
                }
            }
            self.node.next_tick(INTERVAL).await;
        }
    }

    async fn ask_nodes(&self) -> Vec<(NodeId, NodeCheckup)> {
        let nodes: Vec<NodeId> = self.node.ledger.read().nodes().map(|row| row.id).collect();
        let ask = async |node: NodeId| {
            if node == self.node.id {
                return Some((node, self.own()));
            }
            let Reply::Checkup(answer) = self.node.call(node, &Call::Checkup, ANSWER_LIMIT).await? else { return None };
            Some((node, answer))
        };
        join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    fn review(
        &self,
        answers: &[(NodeId, NodeCheckup)],
        without_node_since: &mut BTreeMap<String, UnixMs>,
    ) -> Vec<Record> {
        let (now, authority_ends) = (self.node.clock.unix(), self.certificates.authority_ends());
        let ledger = self.node.ledger.read();

        let of_authority = (authority_ends.since(now) < AUTHORITY_NOTICE_MS)
            .then(|| format!("it {}; replace it with `relais cluster rotate-ca`", expires(authority_ends, now)));
        let mut expiries = vec![(Subject::Certificate(Subject::AUTHORITY.to_owned()), of_authority)];
        for (node, answer) in answers {
            expiries.extend(ledger.node(*node).map(|row| of_certificates(&row.name, answer, now)));
        }
        let in_use: BTreeSet<u64> =
            answers.iter().flat_map(|(_, answer)| answer.tokens_in_use.iter().copied()).collect();
        expiries.extend(of_tokens(&ledger, &in_use, now));

        let mut records = Vec::new();
        for finding in expiries {
            records.extend(changes_for(&ledger, WorkKind::Expiry, finding));
        }
        for finding in of_queues(&ledger, now, without_node_since) {
            records.extend(changes_for(&ledger, WorkKind::StuckJobs, finding));
        }
        records.extend(
            ledger.alerts().filter(|state| state.is_open()).filter_map(|state| close_if_gone(&ledger, state, now)),
        );
        records
    }
}

fn expires(end: UnixMs, now: UnixMs) -> String {
    if end <= now { format!("expired at {end}") } else { format!("expires at {end}") }
}

fn of_certificates(node: &str, answer: &NodeCheckup, now: UnixMs) -> Finding {
    let own = answer.own_certificate_ends.map(|end| {
        format!("the certificate in `http_tls` {}; replace its files, which needs no restart", expires(end, now))
    });
    let of_cluster = answer.cluster_certificate_ends.map(|end| {
        let advice = "check the node's log; renewal requires accurate clocks and a connection to a voter";
        format!("the node can't renew its certificate, which {}; {advice}", expires(end, now))
    });
    (Subject::Certificate(node.to_owned()), own.or(of_cluster))
}

fn token_subject(id: u64) -> Subject {
    Subject::Token(format!("{id:016x}"))
}

fn of_tokens(ledger: &Ledger, in_use: &BTreeSet<u64>, now: UnixMs) -> Vec<Finding> {
    let used = ledger.tokens().filter(|token| in_use.contains(&token.id) && token.expires_soon(now));
    let finding = |(id, name, end): (u64, &str, UnixMs)| {
        let advice = "create a new token, update its clients, then revoke this one";
        (token_subject(id), Some(format!("the token `{name}` is in use and {}; {advice}", expires(end, now))))
    };
    let valid =
        used.filter_map(|token| Some((token.id, token.name.as_str(), token.expires_at.filter(|end| *end > now)?)));
    valid.map(finding).collect()
}

/// A pause is deliberate, so it gets a day. Jobs for which there is no node get an hour, which is enough for a reboot.
fn of_queues(ledger: &Ledger, now: UnixMs, without_node_since: &mut BTreeMap<String, UnixMs>) -> Vec<Finding> {
    let earlier = std::mem::take(without_node_since);
    if ledger.settings().paused {
        return Vec::new();
    }

    let mut findings = Vec::new();
    for queue in ledger.queue_names().filter_map(|name| ledger.queue(name)) {
        let name = queue.name;
        let problem = if queue.paused {
            let waiting = queue.counts[StateName::Queued as usize];
            let oldest = queue.oldest.filter(|oldest| waiting > 0 && now.since(*oldest) >= DAY_MS);
            oldest.map(|oldest| {
                format!("the queue is paused, and jobs have waited since {oldest}; run `relais queues resume {name}`")
            })
        } else if let Some(stuck) = queue.unschedulable {
            let since = earlier.get(&name).copied().unwrap_or(now);
            without_node_since.insert(name.clone(), since);
            if now.since(since) < HOUR_MS {
                // An alert from an earlier dispatcher stays open.
                continue;
            }
            Some(format!("jobs have had no node to run on since {since}: {}", stuck.reason))
        } else {
            None
        };
        findings.push((Subject::Queue(name), problem));
    }
    findings
}

fn changes_for(ledger: &Ledger, kind: WorkKind, (subject, problem): Finding) -> Vec<Record> {
    let condition = |why| Record::AlertCondition(Box::new(subject.clone()), kind, why);
    let is_unheard = || {
        let mut open = ledger.open_alerts_of(&subject);
        !ledger.settings().alert_to.is_empty() && open.any(|state| state.work.kind == kind && state.to.is_empty())
    };
    match (problem, ledger.has_condition(&subject, kind)) {
        (Some(why), false) => vec![condition(Some(why))],
        // The cluster had no channel when the alert opened.
        (Some(why), true) if subject.is_of_cluster() && is_unheard() => vec![condition(None), condition(Some(why))],
        (None, true) => vec![condition(None)],
        _ => Vec::new(),
    }
}

/// Closes the alert about something that can no longer be replaced or resumed.
fn close_if_gone(ledger: &Ledger, state: &AlertState, now: UnixMs) -> Option<Record> {
    let note = match &state.alert.subject {
        subject @ Subject::Token(_) => match ledger.tokens().find(|token| token_subject(token.id) == *subject) {
            Some(token) if token.expires_at > Some(now) => return None,
            Some(_) => "the token has expired",
            None => "the token was revoked",
        },
        Subject::Certificate(name) if name != Subject::AUTHORITY && ledger.nodes().all(|row| row.name != *name) => {
            "the node was removed"
        }
        Subject::Queue(name)
            if state.work.kind == WorkKind::StuckJobs && ledger.queue_names().all(|queue| queue.as_str() != name) =>
        {
            "the queue is gone"
        }
        _ => return None,
    };
    Some(Record::AlertsDismissed { ids: vec![state.id()], by: String::new(), note: note.to_owned() })
}
