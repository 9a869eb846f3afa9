//! The jobs of a cluster with network outages: a steady stream of short and long ones, all of which succeed if left alone.

use super::operator::{NAME, Operator};
use crate::rng::Rng;
use crate::simulator::node;
use crate::simulator::node::worker::Script;
use crate::simulator::plan::Plan;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::{JobOptions, JobSpec, OnLost, QueueName, RetryPolicy, StartTime};
use relais_protocol::record::{Record, Submit};

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x0a7a_9e5e_5eed_0001;
/// The time between two jobs, in ms.
const PACE_MS: usize = 1_500;

pub(super) fn operator(seed: u64, plan: &Plan) -> Operator {
    let mut rng = Rng::new(seed.rotate_left(31) ^ OWN_SEED);
    let mut operator = Operator::without_tasks();

    for at in (1_500..plan.heal_at).step_by(PACE_MS) {
        let ms = if rng.chance(50) { rng.range(100, 3_000) } else { rng.range(3_000, 15_000) };
        let on_lost = if rng.chance(30) { OnLost::Fail } else { OnLost::Retry };
        let spec = JobSpec {
            kind: "exec".into(),
            queue: QueueName::default(),
            priority: 50,
            name: String::new(),
            payload: Script { ms, exit_code: 1, ..Script::default() }.payload(),
            options: None,
            fields: Default::default(),
        };
        // Both sides of a split pair know a job that was submitted before the outage and becomes due during it.
        let start = if rng.chance(40) { StartTime::After(rng.range(1_000, 12_000)) } else { StartTime::Now };
        let retry = RetryPolicy { on_lost, ..RetryPolicy::default() };
        let options = JobOptions { start, retry, ..JobOptions::default() };

        let id = JobId::v7(node::wall(at, 0).0, rng.next_u128());
        let submit = Submit { id, spec: spec.with_options(options), body_hash: 0, submitted_by: NAME.to_owned() };
        operator.plan(at, Record::Submit(Box::new(submit)));
    }
    operator
}
