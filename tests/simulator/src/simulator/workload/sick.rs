//! The operator's actions in a cluster with sick nodes: enough jobs to judge the nodes by, and changes of the settings.

use super::operator::{NAME, Operator};
use crate::rng::Rng;
use crate::simulator::node;
use crate::simulator::node::worker::Script;
use crate::simulator::plan::sick::QUIET_FROM_MS;
use crate::simulator::plan::{FaultKind, Plan};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::spec::{JobOptions, JobSpec, QueueName, Requires, RetryPolicy};
use relais_protocol::record::{Record, Submit};

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x51c4_0de5_5eed_0001;
/// The time between two jobs of the stream, in ms.
const STREAM_PACE_MS: usize = 90;
/// The number of jobs that fail on every node.
const BROKEN_JOBS: u32 = 12;

struct Planner {
    rng: Rng,
    operator: Operator,
}

pub(super) fn operator(seed: u64, plan: &Plan) -> Operator {
    let mut planner = Planner { rng: Rng::new(seed.rotate_left(29) ^ OWN_SEED), operator: Operator::without_tasks() };
    planner.plan_stream();
    planner.plan_broken_jobs();
    planner.plan_retry_waits();
    planner.plan_leases(plan.nodes);

    for cut in plan.faults.iter().filter(|fault| fault.kind == FaultKind::CutNode) {
        planner.occupy(0, cut.node, plan.heal_at);
    }
    planner.operator
}

fn quick_retries(max_attempts: u16) -> RetryPolicy {
    RetryPolicy { max_attempts, initial_interval_ms: 50, maximum_interval_ms: 200, ..RetryPolicy::default() }
}

impl Planner {
    /// Plans short jobs that succeed on every healthy node.
    fn plan_stream(&mut self) {
        for at in (2_000..QUIET_FROM_MS).step_by(STREAM_PACE_MS) {
            let script = Script { ms: self.rng.range(50, 300), exit_code: 1, ..Script::default() };
            let retry = quick_retries(self.rng.range(1, 3) as u16);
            self.submit(at, "stream", script, JobOptions { retry, timeout_ms: Some(700), ..JobOptions::default() });
        }
    }

    /// Plans jobs that fail everywhere. They must try one node after the other, and suspend none.
    fn plan_broken_jobs(&mut self) {
        let first_at = self.rng.range(2_000, 15_000);
        for _ in 0..BROKEN_JOBS {
            let at = first_at + self.rng.range(0, 4_000);
            let attempts = self.rng.range(3, 5);
            let script = Script { ms: self.rng.range(5, 100), fails: attempts, exit_code: 1, ..Script::default() };
            let options = JobOptions { retry: quick_retries(attempts as u16), ..JobOptions::default() };
            self.submit(at, "broken", script, options);
        }
    }

    fn plan_retry_waits(&mut self) {
        for _ in 0..self.rng.range(0, 3) {
            let wait_ms = self.rng.pick(&[0, 20, 100, 500, 3_000]).unwrap_or(0);
            self.operator.set(self.rng.range(0, 12_000), "retry_elsewhere", format!("{wait_ms}ms"));
        }
    }

    fn plan_leases(&mut self, nodes: u32) {
        for _ in 0..self.rng.range(0, 3) {
            let lease_ms = self.rng.range(3_000, 15_000);
            self.operator.set(self.rng.range(2_000, 15_000), "lease", format!("{lease_ms}ms"));
        }

        // The new lease is shorter than the time between two heartbeats under the old one. Each reported result renews a
        // lease, too, so this is a danger only while no job ends.
        let long_ms = self.rng.range(15_000, 20_000);
        self.operator.set(QUIET_FROM_MS - 3_000, "lease", format!("{long_ms}ms"));
        self.operator.set(QUIET_FROM_MS + 2_000, "lease", "2s".to_owned());
        for node in (1..=nodes).map(NodeId) {
            self.occupy(QUIET_FROM_MS, node, 8_000);
        }
    }

    /// Plans a job that runs on one node for `ms`.
    fn occupy(&mut self, at: u64, node: NodeId, ms: u64) {
        let script = Script { ms, exit_code: 1, ..Script::default() };
        let requires = Requires { node: Some(node), ..Requires::default() };
        self.submit(at, "long", script, JobOptions { requires, retry: quick_retries(1), ..JobOptions::default() });
    }

    fn submit(&mut self, at: u64, queue: &str, script: Script, options: JobOptions) {
        let spec = JobSpec {
            kind: "noop".into(),
            queue: QueueName::parse(queue).expect("a valid name"),
            priority: 50,
            name: String::new(),
            payload: script.payload(),
            options: None,
            fields: Default::default(),
        };

        let id = JobId::v7(node::wall(at, 0).0, self.rng.next_u128());
        let submit = Submit { id, spec: spec.with_options(options), body_hash: 0, submitted_by: NAME.to_owned() };
        self.operator.plan(at, Record::Submit(Box::new(submit)));
    }
}
