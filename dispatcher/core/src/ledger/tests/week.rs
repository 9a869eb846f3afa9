//! Simulates a week of a three-node cluster, second by second, and checks its messages in both directions.
//!
//! The ledger, the dispatcher's schedule timer and its node review are the product's code. Nodes, outages and jobs are modelled.

use super::schedules::set;
use super::*;
use crate::dispatcher::schedules::Schedules;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::fields::field;
use relais_protocol::schedules::schedule::Overlap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const WEEK: u64 = 7 * 24 * HOUR;

struct Plan {
    name: &'static str,
    cron: &'static str,
    overlap: Overlap,
    run_s: u64,
    late_s: u64,
}

/// Every other run of `slow` is skipped, because the one before it is still running.
const PLANS: [Plan; 3] = [
    Plan { name: "often", cron: "*/5 * * * *", overlap: Overlap::Allow, run_s: 20, late_s: 10 * MINUTE },
    Plan { name: "slow", cron: "0 * * * *", overlap: Overlap::Forbid, run_s: 90 * MINUTE, late_s: 2 * HOUR },
    Plan { name: "nightly", cron: "30 2 * * *", overlap: Overlap::Allow, run_s: 5 * MINUTE, late_s: HOUR },
];

enum Step {
    SetState(u32, NodeState),
    Restart(u32),
    /// Drains the node, waits for its jobs, shuts it down for three minutes, and continues with the next node.
    Reboot(u32),
}

struct Week {
    fixture: Fixture,
    timer: Schedules,
    seed: u64,
    is_healthy: bool,
    second: u64,
    dispatcher_returns_at: u64,
    steps: Vec<(u64, Step)>,
    endings: BTreeMap<JobId, (u64, AttemptOutcome)>,
    /// The runs that failed or hung, by schedule.
    failed: BTreeMap<&'static str, u64>,
    hung: Vec<JobId>,
    messages: Vec<AlertMessage>,
}

impl Week {
    fn new(seed: u64, is_healthy: bool) -> Self {
        let mut fixture = Fixture::new(8);
        fixture.set_default_channel();
        for node in 2..=3 {
            fixture.ledger.admit_for_test(NodeId(node));
            fixture.apply(up(node, 1, 8));
        }
        for plan in &PLANS {
            let Record::ScheduleSet(mut set) = set(plan.name, plan.cron, plan.overlap) else { unreachable!() };
            set.schedule.fields.set(field::Alert(AlertRule { to: None, late_ms: Some(plan.late_s * 1_000) }));
            fixture.apply(Record::ScheduleSet(set));
        }

        let mut timer = Schedules::default();
        timer.begin(&fixture.ledger);
        Self {
            fixture,
            timer,
            seed,
            is_healthy,
            second: 0,
            dispatcher_returns_at: 0,
            steps: vec![(WEEK / 2, Step::Reboot(1))],
            endings: BTreeMap::new(),
            failed: BTreeMap::new(),
            hung: Vec::new(),
            messages: Vec::new(),
        }
    }

    /// Returns a number below `limit` that depends on the seed, the current second and `purpose`.
    fn random(&self, purpose: &str, limit: u64) -> u64 {
        xxh3_64_with_seed(purpose.as_bytes(), self.seed << 32 | self.second) % limit
    }

    /// Runs the week, followed by a day without faults in which delayed counts are sent.
    fn run(mut self) -> Self {
        for second in 2..WEEK + 26 * HOUR {
            self.second = second;
            self.fixture.now = second * 1_000;
            if second < WEEK {
                self.inject_faults();
            }
            if second >= self.dispatcher_returns_at {
                self.operate_nodes();
                self.run_jobs();
                self.dispatch();
            }
        }
        self.fixture.ledger.check_invariants().unwrap();
        self
    }

    fn inject_faults(&mut self) {
        if self.second < self.dispatcher_returns_at {
            return;
        }
        // Failovers are aimed at the moment when schedules are due.
        if self.second % (5 * MINUTE) == 0 && self.random("failover", 10) == 0 {
            self.dispatcher_returns_at = self.second + 1 + self.random("failover length", 4);
        } else if !self.is_healthy && self.random("blackout", 20 * HOUR) == 0 {
            self.dispatcher_returns_at = self.second + 2 * MINUTE + self.random("blackout length", 3 * HOUR);
        }

        if self.steps.len() > 1 || self.random("node outage", 3 * HOUR) != 0 {
            return;
        }
        let node = 1 + self.random("node", 3) as u32;
        let back_at = self.second + 5 + self.random("node outage length", 20);
        if self.fixture.ledger.node(NodeId(node)).is_some_and(|row| row.draining) {
            return;
        }
        if self.fixture.ledger.running_on(NodeId(node)).next().is_none() {
            self.steps
                .extend([(self.second, Step::SetState(node, NodeState::Offline)), (back_at, Step::Restart(node))]);
        } else {
            let states = [(self.second, NodeState::Suspect), (back_at, NodeState::Online)];
            self.steps.extend(states.map(|(at, state)| (at, Step::SetState(node, state))));
        }
    }

    fn operate_nodes(&mut self) {
        while let Some(position) = self.steps.iter().position(|(at, _)| *at <= self.second) {
            match self.steps.remove(position).1 {
                Step::SetState(node, state) => self.fixture.set_state(node, state),
                Step::Restart(node) => {
                    let incarnation = self.fixture.ledger.node(NodeId(node)).unwrap().incarnation.0 + 1;
                    self.fixture.apply_unchecked(up(node, incarnation, 8));
                    self.fixture.apply_unchecked(Record::Drain { node: NodeId(node), on: false });
                }
                Step::Reboot(node) => self.reboot(node),
            }
        }
    }

    fn reboot(&mut self, node: u32) {
        self.fixture.apply_unchecked(Record::Drain { node: NodeId(node), on: true });
        if self.fixture.ledger.running_on(NodeId(node)).next().is_some() || !self.steps.is_empty() {
            return self.steps.push((self.second + MINUTE, Step::Reboot(node)));
        }
        self.fixture.set_state(node, NodeState::Left);
        self.steps.push((self.second + 3 * MINUTE, Step::Restart(node)));
        self.steps.extend((node < 3).then_some((self.second + 4 * MINUTE, Step::Reboot(node + 1))));
    }

    fn run_jobs(&mut self) {
        let running: Vec<_> = (1..=3).flat_map(|node| self.fixture.ledger.running_on(NodeId(node))).collect();
        for (job, fence) in running {
            let (at, outcome) = self.endings.get(&job).copied().unwrap_or_else(|| self.plan_ending(job));
            if at <= self.second {
                let Record::Finish(mut end) = finish(job.0, fence, outcome) else { unreachable!() };
                end.node = self.fixture.ledger.job(job).unwrap().attempts.last().unwrap().node;
                assert_eq!(self.fixture.apply_unchecked(Record::Finish(end)), Outcome::Done);
                self.endings.remove(&job);
            }
        }
    }

    fn plan_ending(&mut self, job: JobId) -> (u64, AttemptOutcome) {
        let name = self.fixture.ledger.job(job).unwrap().spec.name.clone();
        let plan = PLANS.iter().find(|plan| plan.name == name).unwrap();
        let may_go_wrong = !self.is_healthy && self.second < WEEK;
        // An alert names the oldest run that hangs, so only one hangs at a time.
        let may_hang = may_go_wrong && self.hung.last().is_none_or(|last| !self.endings.contains_key(last));

        let mut ending = (self.second + plan.run_s, AttemptOutcome::Succeeded);
        if may_go_wrong && self.random(plan.name, 25) == 0 {
            ending.1 = AttemptOutcome::Failed;
            *self.failed.entry(plan.name).or_default() += 1;
        } else if may_hang && plan.name == "often" && self.random("hang", 150) == 0 {
            ending.0 += 5 * HOUR;
            self.hung.push(job);
        }
        self.endings.insert(job, ending);
        ending
    }

    fn dispatch(&mut self) {
        let now = UnixMs(self.fixture.now);
        for record in self.timer.due(&self.fixture.ledger, now).concat() {
            self.fixture.apply_unchecked(record);
        }
        if self.fixture.ledger.nodes().any(|row| !row.accepts_work()) {
            self.fixture.review();
        }
        if self.fixture.ledger.next_due().is_some_and(|at| at <= now) {
            self.fixture.apply_unchecked(Record::Tick);
        }
        self.messages.extend(self.fixture.messages());
    }

    fn counts(&self, plan: &Plan) -> relais_protocol::schedules::schedule::FiringCounts {
        self.fixture.ledger.schedule(&ScheduleName::parse(plan.name).unwrap()).unwrap().1.counts
    }
}

#[test]
fn a_healthy_week_with_short_outages_and_a_rolling_reboot_sends_nothing() {
    for seed in 1..=2 {
        let week = Week::new(seed, true).run();
        let sent: Vec<String> = week.messages.iter().map(AlertMessage::summary).collect();
        assert_eq!(sent, [""; 0], "seed {seed}");

        assert!(week.counts(&PLANS[0]).fired > 2_000 && week.counts(&PLANS[1]).skipped > 80);
        assert!(week.fixture.ledger.nodes().all(|row| row.incarnation.0 > 1 && row.accepts_work()));
    }
}

#[test]
fn in_a_bad_week_every_run_without_a_success_is_named_or_counted() {
    for seed in 1..=2 {
        let week = Week::new(seed, false).run();
        assert!(week.counts(&PLANS[0]).missed > 0 && !week.hung.is_empty(), "seed {seed} has too few faults");

        for plan in &PLANS {
            let alerts = week.messages.iter().flat_map(|message| &message.contents.named);
            let about_it = alerts.filter(|state| state.alert.subject.name() == Some(plan.name));
            let counted: u64 = about_it.map(|state| state.told.untold).sum();
            let without_success = week.counts(plan).missed + week.failed.get(plan.name).copied().unwrap_or(0);
            assert!(counted >= without_success, "seed {seed}: {counted} of {without_success} runs of {}", plan.name);
        }

        let named = week.messages.iter().flat_map(|message| &message.contents.named);
        let named: Vec<JobId> = named.filter_map(|state| state.alert.cause.job).collect();
        let hidden: Vec<&JobId> = week.hung.iter().filter(|job| !named.contains(job)).collect();
        assert!(hidden.is_empty(), "seed {seed}: no message names {hidden:?}");
    }
}
