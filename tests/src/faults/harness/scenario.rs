//! A scenario: a cluster under load, with observers, and the checks at its end.

use super::execution_marks::ExecutionMarks;
use super::history::Observations;
use super::observer::StateObserver;
use super::runner::Run;
use crate::cluster::jobs::Job;
use crate::cluster::wait::{look_for, until};
use crate::cluster::{Cluster, Gate, Node, Options};
use crate::load_generator::{LoadGenerator, LoadReport, Outage, Plan, SentJob};
use relais_checkers::history::{At, Execution, Recovery};
use relais_checkers::{Violation, check_all};
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// The time limit for acknowledgements: the longest gap that any fault may cause.
const ACKNOWLEDGED_LIMIT: Duration = Duration::from_secs(60);
/// The time limit for the last jobs after all faults.
const ENDED_LIMIT: Duration = Duration::from_secs(60);
/// Outside a long run, the load is this many times lighter, and a scenario waits for this many times fewer jobs.
const LIGHTER: usize = 8;

/// A cluster under load, with its observers.
pub struct Scenario {
    /// The cluster.
    pub cluster: Cluster,
    /// The clients.
    pub load: LoadGenerator,
    /// [`LIGHTER`], or 1 in a long run.
    lighter: usize,
    marks: ExecutionMarks,
    watch: StateObserver,
    hits: Vec<Outage>,
    began: Instant,
    began_unix: UnixMs,
    healed: Option<Instant>,
    earlier: Vec<SentJob>,
    expected_failed: Vec<String>,
}

/// A fault that was injected into a node.
#[derive(Clone, Debug)]
pub struct InjectedFault {
    /// The number of the node.
    pub node: usize,
    /// When it began, by the wall clock of the test.
    pub from: UnixMs,
    /// When.
    pub at: Instant,
}

/// The result of a scenario.
pub struct ScenarioResult {
    /// The cluster, which is still running.
    pub cluster: Cluster,
    /// The jobs as the clients saw them.
    pub sent: Vec<SentJob>,
    /// The jobs in the record.
    pub jobs: Vec<Job>,
    /// The comparison of both.
    pub verdict: LoadReport,
    /// The executions that left marks.
    pub executions: Vec<Execution>,
}

impl Scenario {
    /// Starts a cluster of `count` nodes under the usual load.
    #[must_use]
    pub fn start(run: &Run, count: usize, options: Options) -> Self {
        let scenario = Self::with(run, Cluster::start(count, options), 8, 40.0);
        scenario.await_acknowledged(50);
        scenario
    }

    /// Puts a cluster under load: clients that submit empty jobs to all nodes, and others that submit jobs of a second
    /// which write marks. The number of the former, and the rate of each, are those of a long run.
    #[must_use]
    pub fn with(run: &Run, cluster: Cluster, clients: usize, per_second: f64) -> Self {
        let lighter = run.size(LIGHTER, 1);
        // At least two, so that submits overlap.
        let fewer = clients.div_ceil(lighter).max(2);
        let (clients, per_second) = (fewer, per_second * clients as f64 / (lighter * fewer) as f64);
        let marks = ExecutionMarks::new(cluster.folder());
        let quick = json!({"kind": "noop", "payload": {}, "retry": {"max_lost": 100}});
        let plans = [
            Plan { clients, per_second, prefix: "quick", spec: quick },
            // On a busy machine, a single client submits too slowly to keep a job running on every node.
            Plan { clients: 4, per_second: 1.0, prefix: "marked", spec: marks.spec(1) },
        ];
        let (began, began_unix) = (Instant::now(), cluster.now());
        let load = LoadGenerator::start(&cluster, &plans);
        let watch = StateObserver::of(&cluster, 300 / lighter);
        Self {
            cluster,
            load,
            lighter,
            marks,
            watch,
            hits: Vec::new(),
            began,
            began_unix,
            healed: None,
            earlier: Vec::new(),
            expected_failed: Vec::new(),
        }
    }

    /// Waits until this number of further jobs is acknowledged, or as many fewer as the load is lighter.
    pub fn await_acknowledged(&self, more: usize) {
        let (before, more) = (self.load.acknowledged(), more.div_ceil(self.lighter));
        let what = format!("{more} more acknowledged jobs");
        until(&what, ACKNOWLEDGED_LIMIT, || (self.load.acknowledged() >= before + more).then_some(()));
    }

    /// Waits until jobs run on all nodes.
    pub fn await_work_everywhere(&self) {
        self.cluster.until("jobs that run on all nodes", |cluster| {
            let runs = |node: &Node| node.figure("relais_attempts_running").unwrap_or(0) > 0;
            cluster.nodes.iter().all(runs).then_some(())
        });
    }

    /// Lets the load continue for a time.
    pub fn run_load_for(&self, time: Duration) {
        std::thread::sleep(time);
    }

    /// Injects a fault into a node.
    pub fn inject(&mut self, node: usize, damage: impl FnOnce(&mut Node)) -> InjectedFault {
        let fault = InjectedFault { node, from: self.cluster.now(), at: Instant::now() };
        damage(&mut self.cluster.nodes[node]);
        fault
    }

    /// Declares an outage of a node from the fault until now. Its attempts may have been lost.
    pub fn declare_outage(&mut self, fault: &InjectedFault) {
        let node = self.cluster.nodes[fault.node].name.clone();
        self.hits.push(Outage { node, from: fault.from, until: self.cluster.now() });
    }

    /// Declares an outage of all nodes from `from` until now.
    pub fn declare_outage_of_all(&mut self, from: UnixMs) {
        let until = self.cluster.now();
        let hit = |node: &Node| Outage { node: node.name.clone(), from, until };
        self.hits.extend(self.cluster.nodes.iter().map(hit));
    }

    /// Declares that all faults are over. There must be a dispatcher again, in a long run within 5 s.
    pub fn heal(&mut self) {
        self.healed = Some(Instant::now());
    }

    /// Converts a time to that of the history.
    #[must_use]
    pub fn at(&self, when: Instant) -> At {
        At(u64::try_from((when - self.began).as_millis()).unwrap_or(u64::MAX))
    }

    /// Waits until a job sent after the fault is acknowledged, and returns the time since the fault.
    #[must_use]
    pub fn gap(&self, fault: &InjectedFault) -> Duration {
        let first = until("an acknowledgement after the blow", ACKNOWLEDGED_LIMIT, || {
            self.load.first_acknowledged_of_those_sent_after(fault.at)
        });
        first - fault.at
    }

    /// Submits one more job, which is checked with the others, and returns its id.
    ///
    /// # Panics
    /// When it is not acknowledged.
    pub fn submit(&mut self, node: usize, spec: &Value) -> String {
        let mut spec = spec.clone();
        let key = format!("single-{}", self.earlier.len());
        spec["idempotency_key"] = Value::from(key.as_str());
        let at = Instant::now();
        // A busy cluster answers 503. With the key, the request is safe to repeat.
        let answer = self.cluster.until("an answer to a submit", |cluster| {
            cluster.nodes[node].ask("POST", "/v1/jobs", &spec.to_string()).filter(|answer| answer.status != 503)
        });
        assert!(matches!(answer.status, 200 | 201), "{}", answer.text());
        let id = answer.json()["id"].as_str().expect("an id").to_owned();
        let acked = Some((Instant::now(), id.clone(), node));
        self.earlier.push(SentJob { key, at, acked, tries: 1, troubles: Vec::new() });
        id
    }

    /// Returns a job that writes marks until the gate opens.
    #[must_use]
    pub fn marked(&self, gate: &Gate) -> Value {
        self.marks.spec_until(gate)
    }

    /// Waits until a job of [`Scenario::marked`] has a process. The record calls it running before that.
    pub fn await_process(&self, id: &str) {
        self.cluster.until("the process of a job", |_| self.marks.has_begun(id).then_some(()));
    }

    /// Declares that this job is expected to fail.
    pub fn expect_failed(&mut self, id: &str) {
        self.expected_failed.push(id.to_owned());
    }

    /// Adds jobs that were submitted outside the load, to be checked with the others.
    pub fn also_sent(&mut self, sent: Vec<SentJob>) {
        self.earlier.extend(sent);
    }

    /// Ends the scenario: all jobs must end and succeed, and no checker may find a violation. In a long run, no attempt
    /// may restart on a healthy node either. Fills the result of the run first.
    ///
    /// # Panics
    /// With what is wrong.
    pub fn close(self, run: &mut Run) -> ScenarioResult {
        let (closed, violations) = self.close_unchecked(run);
        assert!(violations.is_empty(), "{} violations, like {}", violations.len(), violations[0]);
        closed.verdict.assert_flawless();
        closed
    }

    /// Like [`Scenario::close`], but without assertions, for faults with another expected outcome.
    ///
    /// # Panics
    /// When jobs are not over in time.
    pub fn close_unchecked(mut self, run: &mut Run) -> (ScenarioResult, Vec<Violation>) {
        let recovery = self.healed.map(|healed| self.recovery(healed));
        // The checker would limit the time of a recovery that came about.
        let recovery = recovery.filter(|recovery| run.is_long() || recovery.dispatcher.is_none());
        let mut sent = self.load.finish();
        run.result.unavailable = run.result.unavailable.max(longest_silence(&sent));
        sent.append(&mut self.earlier);
        let acknowledged = sent.iter().filter(|sent| sent.acked.is_some()).count();
        run.result.acknowledged += acknowledged;
        let reader = self.cluster.running().first().copied().expect("a node that runs");
        self.cluster.await_all_ended(reader, ENDED_LIMIT);
        let jobs = self.cluster.nodes[reader].jobs();
        let mut verdict = LoadReport::of(&sent, &jobs, &self.hits);
        verdict.failed.retain(|text| !self.expected_failed.iter().any(|id| text.contains(id.as_str())));
        if !run.is_long() {
            // A busy machine can stall a healthy node for longer than its lease.
            verdict.restarted.clear();
        }
        let terminals = self.watch.end();
        let gathered = Observations {
            cluster: &self.cluster,
            began: self.began,
            began_unix: self.began_unix,
            sent: &sent,
            jobs: &jobs,
            hits: &self.hits,
            marks: &self.marks,
            terminals: &terminals,
            recovery,
        };
        let history = gathered.history();
        let violations = check_all(&history);
        let executions = history.executions;
        let twice = violations.iter().filter(|violation| violation.property == "one-terminal").count();
        run.result.lost += verdict.lost.len();
        run.result.duplicates += verdict.duplicates.len() + twice;
        violations.iter().take(5).for_each(|violation| println!("  {violation}"));
        println!(
            "  {verdict}; {} jobs seen over by bystanders, {} executions left marks",
            terminals.len(),
            executions.len()
        );
        (ScenarioResult { cluster: self.cluster, sent, jobs, verdict, executions }, violations)
    }

    fn recovery(&self, healed: Instant) -> Recovery {
        let running = self.cluster.running();
        let seen = look_for(ACKNOWLEDGED_LIMIT, || self.cluster.agreed(&running));
        let dispatcher = seen.map(|_| self.at(Instant::now()));
        Recovery { healed: self.at(healed), dispatcher, ..Recovery::default() }
    }
}

/// Returns the longest time between two acknowledgements.
fn longest_silence(sent: &[SentJob]) -> Duration {
    let mut times: Vec<Instant> = sent.iter().filter_map(|sent| sent.acked.as_ref().map(|(at, ..)| *at)).collect();
    times.sort();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}
