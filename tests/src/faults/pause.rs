//! F4 and F5: processes that are stopped with SIGSTOP and continue later.

use super::{Fault, Run, Scenario, ScenarioResult, Variant};
use crate::cluster::late_messages::Late;
use crate::cluster::wait::until;
use crate::cluster::{Cluster, Gate, Options};
use crate::load_generator::LoadReport;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::time::Duration;

/// The duration of the pause in a long run, and otherwise. Both are longer than its leases.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_QUICK: Duration = Duration::from_secs(5);
/// The time limit for the old dispatcher to follow the new one.
const STEP_DOWN_LIMIT: Duration = Duration::from_secs(1);
/// The time limit for the failover: a lease of 0.4 s and the election.
const FAILOVER_LIMIT: Duration = Duration::from_secs(1);
const SOON: Duration = Duration::from_secs(30);
/// The time limit for killing the jobs of a frozen node, which is its lease.
const KILLED: Duration = Duration::from_millis(3_500);

/// A paused dispatcher.
pub(crate) const F4: Fault = Fault {
    id: "F4",
    title: "SIGSTOP the dispatcher 10 s, SIGCONT",
    variants: &[
        Variant::timed("pause", dispatcher),
        Variant::timed("late order", late_order),
        Variant::timed("late report", late_report),
    ],
};

/// A worker that is paused longer than its lease.
pub(crate) const F5: Fault =
    Fault { id: "F5", title: "SIGSTOP a worker past its lease", variants: &[Variant::timed("", worker)] };

fn dispatcher(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { shipped_timers: true, ..Options::default() });
    let (old, epoch) = scenario.cluster.dispatcher();
    // Its kernel still accepts connections, so a client would only measure its own time-out.
    scenario.load.avoid(old);
    scenario.await_acknowledged(50);
    let fault = scenario.inject(old, |node| node.signal(Signal::SIGSTOP));
    let gap = scenario.gap(&fault);
    let (new, after) = scenario.cluster.successor(old, epoch);
    scenario.run_load_for(run.size(PAUSE_QUICK, PAUSE).saturating_sub(fault.at.elapsed()));
    let goes_on = scenario.inject(old, |node| node.signal(Signal::SIGCONT));
    until("the paused node to follow", SOON, || {
        scenario.cluster.view(old).filter(|view| view.dispatcher.is_some() && view.epoch >= after)
    });
    let followed = goes_on.at.elapsed();
    run.note(format!("followed after {} ms, it follows {} ms after SIGCONT", gap.as_millis(), followed.as_millis()));
    let whole = scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.load.use_all_nodes();
    scenario.heal();
    // With these timers, a busy machine causes more elections.
    if run.is_long() {
        assert_eq!((whole.dispatcher, whole.epoch), (Some(new), after), "the role stays where it is");
    }
    scenario.close(run);
    run.assert_within("the failover", gap, FAILOVER_LIMIT);
    run.assert_within("following after SIGCONT", followed, STEP_DOWN_LIMIT);
}

fn late(run: &mut Run, what: &str, late: fn(&Cluster) -> Late) {
    let cluster = Cluster::start(3, Options { proxy: true, shipped_timers: true, ..Options::default() });
    let tries = cluster.until_refused(late);
    let Some(Late::Refused(arrived, told)) = tries.last() else { panic!("no late {what} was refused: {tries:?}") };
    run.note(format!("refused and counted where it arrived {arrived}, where it came from {told}"));
    cluster.await_whole();
    cluster.await_all_ended(0, SOON);
    let jobs = cluster.nodes[0].jobs();
    run.result.acknowledged += jobs.len();
    assert!(jobs.iter().all(|job| job.state == "succeeded"), "{jobs:#?}");
}

fn late_order(run: &mut Run) {
    late(run, "order", Cluster::late_order);
}

fn late_report(run: &mut Run) {
    late(run, "report", Cluster::late_report);
}

/// Returns the node and the outcome of each attempt.
fn attempts(cluster: &Cluster, reader: usize, id: &str) -> Option<Vec<(String, Option<String>)>> {
    let job = cluster.nodes[reader].job(id)?;
    Some(job.attempts.into_iter().map(|attempt| (attempt.node, attempt.outcome)).collect())
}

/// Submits jobs that wait for the gate until one has a process on the node, and returns its id.
fn job_on(scenario: &mut Scenario, reader: usize, node: usize, gate: &Gate) -> String {
    let spec = scenario.marked(gate);
    let id = place(scenario, reader, node, &spec);
    scenario.await_process(&id);
    id
}

/// Submits jobs with this spec until one runs on the node, and returns its id.
pub(crate) fn place(scenario: &mut Scenario, reader: usize, node: usize, spec: &Value) -> String {
    let name = scenario.cluster.nodes[node].name.clone();
    for _ in 0..20 {
        let id = scenario.submit(reader, spec);
        let at =
            scenario.cluster.until("a job to run", |cluster| Some(attempts(cluster, reader, &id)?.first()?.0.clone()));
        if at == name {
            return id;
        }
    }
    panic!("of 20 jobs none was given to {name}");
}

fn worker(run: &mut Run) {
    let mut scenario = Scenario::start(run, 3, Options { slots: 32, ..Options::default() });
    let (reader, epoch) = scenario.cluster.dispatcher();
    // The shortest wait leaves the least time between two attempts.
    scenario.cluster.nodes[reader].set(&json!({"reassign_after": "0s", "max_lease": "0s"}));
    let hit = scenario.cluster.others(reader)[run.number % 2];
    let name = scenario.cluster.nodes[hit].name.clone();
    let (in_pause, after_pause) = (scenario.cluster.gate("in-pause"), scenario.cluster.gate("after-pause"));
    let long = job_on(&mut scenario, reader, hit, &after_pause);
    scenario.load.avoid(hit);
    scenario.await_acknowledged(20);
    let short = job_on(&mut scenario, reader, hit, &in_pause);
    let script = scenario.cluster.folder().join("marks").display().to_string();
    let states = || process_states(&script, &long, &name);
    assert!(!states().is_empty(), "the job has no process");
    let fault = scenario.inject(hit, |node| node.signal(Signal::SIGSTOP));
    in_pause.open();
    // The frozen node can't kill its jobs. Its process supervisor does, when their leases end.
    until("the job to be killed", SOON, || states().is_empty().then_some(()));
    for id in [&short, &long] {
        scenario.cluster.until("a newer attempt elsewhere", |cluster| {
            let attempts = attempts(cluster, reader, id)?;
            (attempts.first()?.1.as_deref() == Some("lost") && attempts.get(1)?.0 != name).then_some(())
        });
    }
    let lost = fault.at.elapsed();
    // The short job has ended there, and was started again elsewhere, so its report is too late.
    scenario.cluster.nodes[hit].signal(Signal::SIGCONT);
    until("the node to have no report left", SOON, || {
        scenario.cluster.nodes[hit].figure("relais_reports_unsettled").filter(|count| *count == 0)
    });
    after_pause.open();
    let stopped = scenario.at(fault.at);
    scenario.cluster.await_whole();
    scenario.declare_outage(&fault);
    scenario.load.use_all_nodes();
    scenario.heal();
    assert_eq!(scenario.cluster.dispatcher(), (reader, epoch), "there was no other election");
    let closed = scenario.close(run);
    check_attempts(&closed.jobs, &[&short, &long], &name, &closed.verdict);
    let killed = dead_before_the_next(&closed, &long).saturating_sub(Duration::from_millis(stopped.0));
    run.note(format!("killed after {} ms, run elsewhere after {} ms", killed.as_millis(), lost.as_millis()));
    run.assert_within("killing its job", killed, KILLED);
}

/// Checks that the executions of a job don't overlap, and returns when the first one ended.
fn dead_before_the_next(closed: &ScenarioResult, job: &str) -> Duration {
    let mut executions: Vec<_> = closed.executions.iter().filter(|one| one.job.to_string() == job).collect();
    executions.sort_by_key(|one| one.began);
    for pair in executions.windows(2) {
        assert!(pair[0].ended.is_some_and(|end| end < pair[1].began), "two at once: {pair:?}");
    }
    assert!(executions.len() > 1, "it left marks of {} executions", executions.len());
    Duration::from_millis(executions[0].ended.map_or(u64::MAX, |end| end.0))
}

/// Checks that the first attempt stays lost, and that a later one ended the job.
fn check_attempts(jobs: &[crate::cluster::jobs::Job], ids: &[&String], name: &str, verdict: &LoadReport) {
    for id in ids {
        let job = jobs.iter().find(|job| job.id == **id).expect("it is in the record");
        let (first, last) = (&job.attempts[0], &job.attempts[job.attempts.len() - 1]);
        assert_eq!((first.node.as_str(), first.outcome.as_deref()), (name, Some("lost")), "{job:?}");
        assert!(last.node != name && last.outcome.as_deref() == Some("succeeded"), "{job:?}");
    }
    assert!(verdict.lost_attempts >= ids.len(), "{verdict}");
}

/// Returns the state of each process of a job's attempt on a node, such as `T (stopped)`.
fn process_states(script: &str, job: &str, node: &str) -> Vec<String> {
    let folders = std::fs::read_dir("/proc").expect("/proc").flatten();
    let holds = |path: std::path::PathBuf, text: &str| {
        let bytes = std::fs::read(path).unwrap_or_default();
        memchr::memmem::find(&bytes, text.as_bytes()).is_some()
    };
    let ours = folders.filter(|entry| {
        let path = entry.path();
        holds(path.join("cmdline"), script)
            && holds(path.join("environ"), job)
            && holds(path.join("environ"), &format!("RELAIS_NODE={node}\0"))
    });
    let state = |entry: std::fs::DirEntry| {
        let status = std::fs::read_to_string(entry.path().join("status")).ok()?;
        Some(status.lines().find_map(|line| line.strip_prefix("State:"))?.trim().to_owned())
    };
    ours.filter_map(state).collect()
}
