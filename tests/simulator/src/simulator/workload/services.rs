//! Services whose processes end now and then, and jobs that need counted resources. An operator restarts and changes the
//! services. The checks look at the processes, not at the ledger.

mod changes;
mod rollbacks;

use super::alerts;
use crate::rng::Rng;
use crate::simulator::node::claims::{Claim, POOL};
use crate::simulator::node::worker::Script;
use crate::simulator::{Simulation, node};
use changes::ChangingService;
use relais_core::ledger::{InstanceState, Ledger};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::record::{Record, Submit};
use relais_protocol::schedules::schedule::ScheduleSet;
use relais_spec::service::RawService;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x5e71_ce5e_ed00_0001;
/// The processes of a service that does not end by itself run for so many ms.
const FOR_EVER_MS: u64 = 1 << 30;
/// The submitter of the jobs.
pub(crate) const SUBMITTER: &str = "units";

/// The planned services and jobs, and how far they are.
#[derive(Default)]
pub(crate) struct PlannedServices {
    services: Vec<ScheduleSet>,
    changing: ChangingService,
    /// The records that are sent once, the latest first.
    later: Vec<(u64, Record)>,
    /// Whether all instances have run at the same time after the faults. Then the services are deleted.
    are_back: bool,
}

fn service(name: &str, mut definition: Value, ms: u64) -> ScheduleSet {
    definition["command"] = json!([Script { ms, fails: 0, sigterm_delay_ms: 150, exit_code: 1 }.payload()]);
    definition["alert"] = alerts::rule();
    let text = definition.to_string();
    let raw: RawService<'_> = relais_spec::json::read(text.as_bytes()).expect("a service");
    let job = raw.job();
    raw.check(name, &job).expect("a valid service").set
}

impl PlannedServices {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(23) ^ OWN_SEED);
        let services = vec![
            service("single", json!({"port": 80, "requires": {"resources": {POOL: 1}}}), FOR_EVER_MS),
            service("beside", json!({"with": "single"}), FOR_EVER_MS),
            service("several", json!({"count": 3}), FOR_EVER_MS),
            service("everywhere", json!({"count": "every"}), FOR_EVER_MS),
            service("flaky", json!({"count": 2}), rng.range(300, 4_000)),
            rollbacks::good_version(),
        ];
        let mut later = Vec::new();
        for _ in 0..4 {
            let name = services[rng.range(0, 4) as usize].schedule.name.clone();
            later.push((rng.range(2_000, 9_000), Record::ServiceRestarted(name)));
        }
        for _ in 0..12 {
            let needs = [json!({"gpu": 1}), json!({"gpu": 2}), json!({POOL: 1}), json!({"gpu": 1, POOL: 1})];
            let script = Script { ms: rng.range(50, 1_500), ..Script::default() };
            let job = json!({"kind": "exec", "payload": {"command": [script.payload()]}, "retry": {"max_lost": 50},
                "requires": {"resources": needs[rng.range(0, 3) as usize]}});
            let (at, spec) = (
                rng.range(1_000, 6_000),
                relais_spec::job::check(job.to_string().as_bytes(), None).expect("a job").spec,
            );
            let id = JobId::v7(node::wall(at, 0).0, rng.next_u128());
            later.push((
                at,
                Record::Submit(Box::new(Submit { id, spec, body_hash: 0, submitted_by: SUBMITTER.to_owned() })),
            ));
        }
        later.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        Self { services, changing: ChangingService::new(&mut rng), later, are_back: false }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Returns the records that the operator and the nodes send, by what this ledger shows.
    fn wishes(&self, ledger: &Ledger) -> Vec<Record> {
        let pool = Record::Setting { key: "resources".to_owned(), value: format!("{POOL}=3") };
        let mut records: Vec<Record> = ledger.settings().resources.is_empty().then_some(pool).into_iter().collect();

        if !self.are_back {
            let missing = self.services.iter().filter(|set| ledger.schedule(&set.schedule.name).is_none());
            records.extend(missing.map(|set| Record::ScheduleSet(Box::new(set.clone()))));
        }

        for (row, _) in ledger.services() {
            let name = &row.schedule.name;
            if self.are_back {
                records.push(Record::ScheduleRemoved(name.clone()));
            }
            for (job, state) in ledger.instances(name.as_str()) {
                let Some(fence) = job.attempts.last().map(|attempt| attempt.fence) else { continue };
                if state == InstanceState::Starting {
                    records.push(Record::InstanceHealthy(job.id, fence));
                } else if state == InstanceState::Healthy && !job.is_proven() && !rollbacks::is_broken(&job) {
                    records.push(Record::InstanceProven(job.id, fence));
                }
            }
        }
        records
    }
}

impl Simulation {
    /// Sends the wishes. In a split, each side has its own.
    pub(crate) fn operate_services(&mut self) {
        if self.services.is_empty() {
            return;
        }
        let is_rolled_out =
            self.services.changing.difference(&self.nodes).is_none() && rollbacks::difference(&self.nodes).is_none();
        self.services.are_back |=
            self.history.recovery.is_some() && self.missing_instances().is_empty() && is_rolled_out;

        for node in self.acting_dispatchers() {
            let Some(process) = self.nodes[node.0 as usize - 1].process.as_deref() else { continue };
            let mut records = self.services.wishes(&process.ledger);
            let is_rolled_back = rollbacks::is_rolled_back(&process.ledger);
            if !self.services.are_back {
                records.extend(rollbacks::broken_deploy(&process.ledger));
            }
            if !self.services.are_back
                && let Some((change, feature)) = self.services.changing.change(&process.ledger, self.now)
            {
                records.push(change);
                self.uses(feature);
            }
            if is_rolled_back {
                self.uses("service: rolled back");
            }

            records.extend(self.services.later.pop_if(|(at, _)| *at <= self.now).map(|(_, record)| record));
            if !records.is_empty() {
                let call = self.new_call();
                self.on_request(node, usize::MAX, call, records);
            }
        }
    }

    /// Checks a process that starts against those that run. The two sides of a split can only keep their own nodes in order.
    pub(crate) fn check_claims(&mut self, id: NodeId, job: JobId, claims: &[Claim]) {
        for claim in claims {
            let nodes = self.nodes.iter().filter(|node| self.pair.is_none() || node.id == id);
            let rival = nodes.flat_map(|node| node.worker_state.claims()).find(|(_, other)| *other == claim);
            if let Some(rival) = rival.map(|(rival, _)| rival) {
                let property = if matches!(claim, Claim::Unit(..)) {
                    "no-unit-is-used-twice"
                } else {
                    "at-most-one-for-each-instance"
                };
                self.report_violation(property, format!("{job} on node {id} gets {claim:?}, which {rival} has"));
            }
            let feature = if matches!(claim, Claim::Unit(..)) { "unit: given" } else { "instance: started" };
            *self.feature_counts.entry(feature).or_default() += 1;
        }
    }

    /// Returns the instances that should run for ever, but have no process.
    fn missing_instances(&self) -> Vec<String> {
        let claims = |node: &node::Node| node.worker_state.claims().map(|(_, claim)| claim.clone()).collect::<Vec<_>>();
        let running: BTreeSet<(Claim, NodeId)> =
            self.nodes.iter().flat_map(|node| claims(node).into_iter().map(|claim| (claim, node.id))).collect();
        let node_of = |name: &str, number| {
            running.iter().find(|(claim, _)| *claim == Claim::Instance(name.to_owned(), number)).map(|(_, node)| *node)
        };
        let on_each_node = self.nodes.iter().filter(|node| node.slots > 0).map(|node| ("everywhere", node.id.0));
        let wanted = [("single", 1), ("several", 1), ("several", 2), ("several", 3)].into_iter().chain(on_each_node);
        let missing = wanted
            .filter(|(name, number)| node_of(name, *number).is_none())
            .map(|(name, number)| format!("{name} {number}"));
        missing.chain((node_of("beside", 1) != node_of("single", 1)).then(|| "beside 1".to_owned())).collect()
    }

    /// Returns what the services still have to do.
    pub(crate) fn unfinished_services(&self, ledger: &Ledger) -> Option<String> {
        let is_over = self.services.are_back && ledger.services().next().is_none() && self.services.later.is_empty();
        (!self.services.is_empty() && !is_over).then(|| "the services are not deleted".to_owned())
    }

    /// Checks that all instances have come back after the faults, with their last definition.
    pub(crate) fn check_services(&mut self) {
        let has_given_up = self.history.recovery.as_ref().is_some_and(|recovery| recovery.gave_up.is_some());
        if !has_given_up || self.services.is_empty() || self.services.are_back {
            return;
        }

        let missing = self.missing_instances();
        if !missing.is_empty() {
            self.report_violation("services-come-back", format!("no process runs for {missing:?}"));
        }
        if let Some(difference) = self.services.changing.difference(&self.nodes) {
            self.report_violation("changes-are-rolled-out", difference);
        }
        if let Some(difference) = rollbacks::difference(&self.nodes) {
            self.report_violation("failed-deploys-are-rolled-back", difference);
        }
    }
}
