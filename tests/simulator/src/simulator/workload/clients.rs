//! Clients that submit jobs, with and without idempotency keys, cancel and retry them, and try another node when one
//! does not answer.

use super::constraints;
use super::constraints::{Budget, queue_limit};
use super::external_workers::external;
use crate::rng::Rng;
use crate::simulator::Simulation;
use crate::simulator::events::Event;
use crate::simulator::node::worker::{FLAKY, Script, random_script, work_ms};
use relais_checkers::history::{At, SubmittedJob};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::spec::{
    Condition, Dependency, Jitter, JobOptions, JobSpec, OnDisconnect, OnLost, QueueName, RetryPolicy, StartTime,
};
use relais_protocol::record::{Committed, Outcome, Record, Submit};

/// The time after which a client gives up waiting for an answer, in ms.
const ANSWER_LIMIT_MS: u64 = 6_000;
/// The limit of work for each slot, in ms. With more work than the cluster can finish in time, a run would prove
/// nothing about its jobs. This leaves room for one last job that fails each time and waits between its attempts.
const WORK_MS: u64 = 20_000;
/// The share of a client's steps that also read, in percent.
const READS_PERCENT: u64 = 60;

/// A client.
pub(crate) struct Client {
    rng: Rng,
    to_submit: u32,
    jobs: Vec<JobId>,
    request: Option<Request>,
    budget: Budget,
}

#[derive(Clone, Debug)]
struct Request {
    records: Vec<Record>,
    /// The index of each of its submits in the history.
    submits: Vec<usize>,
    /// True if the request may be sent again.
    again: bool,
    /// The current call and its start.
    call: Option<(u64, u64)>,
}

impl Client {
    pub(crate) fn new(rng: Rng, to_submit: u32) -> Self {
        Self { rng, to_submit, jobs: Vec::new(), request: None, budget: Budget::default() }
    }

    /// Sometimes makes a job depend on earlier ones.
    fn depend_on_another_job(&mut self, spec: JobSpec) -> JobSpec {
        let Some(job) = self.rng.pick(&self.jobs).filter(|_| self.rng.chance(12)) else { return spec };
        let on = self.rng.pick(&[Condition::Succeeded, Condition::Finished, Condition::Failed]).unwrap_or_default();
        let mut options = spec.options().clone();
        options.depends_on = vec![Dependency { job, on }];
        let more = if self.rng.chance(40) { self.rng.range(1, 3) } else { 0 };
        for _ in 0..more {
            let other = self.rng.pick(&self.jobs).unwrap_or(job);
            if options.depends_on.iter().all(|known| known.job != other) {
                options.depends_on.push(Dependency { job: other, on: Condition::Finished });
            }
        }
        spec.with_options(options)
    }

    /// Returns the job and sometimes others, as for a bulk request.
    fn with_other_jobs(&mut self, job: JobId) -> Vec<JobId> {
        let more = if self.rng.chance(25) { self.rng.range(1, 5) } else { 0 };
        let mut some = vec![job];
        for _ in 0..more {
            some.extend(self.rng.pick(&self.jobs).filter(|other| !some.contains(other)));
        }
        some
    }

    /// Returns whether the client has finished.
    pub(crate) fn is_done(&self) -> bool {
        self.request.is_none() && self.to_submit == 0
    }
}

impl Simulation {
    /// Runs the next step of a client.
    pub(crate) fn on_client(&mut self, number: usize) {
        let pace = self.plan.pace_ms;
        if self.clients[number].is_done() {
            return;
        }
        let mut rng = self.clients[number].rng.split();
        if rng.chance(READS_PERCENT) {
            self.read_anywhere(&mut rng);
        }
        let lost = self.clients[number].request.as_ref().and_then(|request| request.call);
        match lost {
            Some((_, since)) if self.now - since < ANSWER_LIMIT_MS => {}
            Some((call, _)) => self.on_answer(number, call, None),
            None => {
                if self.clients[number].request.is_none() {
                    self.choose_next_request(number);
                }
                self.ask(number);
            }
        }
        let wait = self.clients[number].rng.range(pace / 2, pace * 2);
        self.schedule(wait, Event::Client(number));
    }

    /// Chooses the client's next request.
    fn choose_next_request(&mut self, number: usize) {
        let is_pair = self.pair.is_some();
        let mut rng = self.clients[number].rng.split();
        let wish = self.set_some_node(&mut rng).filter(|_| rng.chance(4));
        let client = &mut self.clients[number];
        let known = client.rng.pick(&client.jobs);
        let request = match (client.rng.range(0, 99), known) {
            _ if number == 0 && !is_pair && client.budget.begins() => Some(single(queue_limit())),
            (90.., _) if wish.is_some() => wish.map(single),
            (0..12, Some(job)) => {
                Some(bulk(client.with_other_jobs(job), |job| Record::Cancel { job, reason: "".into() }))
            }
            (12..22, Some(job)) => Some(bulk(client.with_other_jobs(job), Record::retry)),
            (22..40, Some(job)) if is_pair => Some(single(Record::Delete { job })),
            _ => {
                let count = if client.rng.chance(20) { client.rng.range(2, 6) } else { 1 };
                client.to_submit -= 1;
                self.next_jobs(number, count)
            }
        };
        self.clients[number].request = request;
    }

    /// Returns the next jobs to submit, or `None` if there is enough work.
    fn next_jobs(&mut self, number: usize, count: u64) -> Option<Request> {
        let keyed = self.clients[number].rng.chance(75);
        let first = self.history.submits.len();
        let wall = self.node_wall();
        let mut records = Vec::new();
        for n in 0..count {
            let shared = self.shared_key(number).filter(|_| keyed);
            let key = shared.or_else(|| keyed.then(|| format!("c{number}-{first}-{n}")));
            let (long_jobs, is_pair) = (self.plan.long_jobs, self.pair.is_some());
            let is_wide = self.plan.slots.iter().any(|slots| *slots > 1);
            let client = &mut self.clients[number];
            let mut spec = any_spec(&mut client.rng, wall, long_jobs);
            if !is_pair {
                // Limits and dependencies hold only within each side of a split pair.
                spec = client.budget.share(spec, &mut client.rng, is_wide);
                spec = client.depend_on_another_job(spec);
                // An external worker can do about as much as a slot.
                let workers = 2 * self.plan.external_workers as u64;
                if workers > 0 && client.rng.chance(50) && client.budget.has_time("outside", workers, work_ms(&spec)) {
                    spec = external(spec);
                }
            }
            if !self.is_to_be_done(&spec) {
                break;
            }
            let mut options = spec.options().clone();
            options.idempotency_key.clone_from(&key);
            spec = spec.with_options(options);
            self.history.submits.push(SubmittedJob { key, sent_as: Vec::new(), acked: Vec::new() });
            let submit = Submit { id: JobId(0), spec, body_hash: 1, submitted_by: format!("c{number}") };
            records.push(Record::Submit(Box::new(submit)));
        }
        let submits = (first..first + records.len()).collect();
        (!records.is_empty()).then_some(Request { records, submits, again: keyed, call: None })
    }

    /// Returns whether there is time for one more job. If not, all clients stop submitting.
    fn is_to_be_done(&mut self, spec: &JobSpec) -> bool {
        let slots: u64 = self.plan.slots.iter().map(|slots| u64::from(*slots)).sum();
        self.work_ms += work_ms(spec);
        let is_room = self.work_ms <= slots * WORK_MS;
        if !is_room {
            self.clients.iter_mut().for_each(|client| client.to_submit = 0);
        }
        is_room
    }

    /// Sends the client's request to a random node. If that is down, the client tries another one later.
    fn ask(&mut self, number: usize) {
        let (now, ids, call) = (self.now, self.ids.clone(), self.new_call());
        let client = &mut self.clients[number];
        let Some(node) = client.rng.pick(&ids) else { return };
        let Some(request) = client.request.as_mut() else { return };
        if self.nodes[node.0 as usize - 1].process.is_none() {
            return;
        }
        request.call = Some((call, now));
        let (records, submits) = (request.records.clone(), request.submits.clone());
        let ids = self.on_request(node, number, call, records);
        for (submit, id) in submits.into_iter().zip(ids) {
            self.history.submits[submit].sent_as.push(id);
        }
    }

    /// Handles the answer to a client's call, or the fact that there will be none.
    pub(crate) fn on_answer(&mut self, number: usize, call: u64, answer: Option<Committed>) {
        let client = &mut self.clients[number];
        let Some(request) = client.request.as_mut().filter(|r| r.call.is_some_and(|(own, _)| own == call)) else {
            return;
        };
        request.call = None;
        let Some(committed) = answer else {
            if !request.again {
                client.request = None;
            }
            return;
        };
        self.history.answers.push((At(self.now), committed.index));
        let bulk = match request.records.as_slice() {
            [Record::Cancel { .. }, _, ..] => Some("cancel: in bulk"),
            [Record::Retry { .. }, _, ..] => Some("retry: in bulk"),
            _ => None,
        };
        let submits = std::mem::take(&mut request.submits);
        client.request = None;
        bulk.into_iter().for_each(|feature| self.uses(feature));
        for (submit, outcome) in submits.into_iter().zip(&committed.outcomes.each) {
            // Any other outcome means that another job holds the unique key.
            if let Outcome::Submitted { id, .. } = outcome {
                self.history.submits[submit].acked.push((At(self.now), *id));
                self.clients[number].jobs.push(*id);
            }
        }
    }

    /// Sends records to any node that responds, without waiting for the answer.
    pub(crate) fn send_to_any_node(&mut self, records: Vec<Record>) {
        let node: Option<NodeId> = self.nodes.iter().find(|node| node.is_responsive()).map(|node| node.id);
        if let Some(node) = node {
            self.send_to_node(node, records);
        }
    }

    /// Sends records to a node, without waiting for the answer.
    pub(crate) fn send_to_node(&mut self, node: NodeId, records: Vec<Record>) {
        let call = self.new_call();
        self.on_request(node, usize::MAX, call, records);
    }
}

impl Simulation {
    /// In a pair, sometimes returns a key that other clients also use, perhaps at the other node.
    fn shared_key(&mut self, number: usize) -> Option<String> {
        let (now, is_pair) = (self.now, self.pair.is_some());
        let rng = &mut self.clients[number].rng;
        (is_pair && rng.chance(40)).then(|| format!("s{}-{}", now / 1_500, rng.range(0, 3)))
    }
}

fn single(record: Record) -> Request {
    Request { records: vec![record], submits: Vec::new(), again: true, call: None }
}

fn bulk(jobs: Vec<JobId>, record: impl Fn(JobId) -> Record) -> Request {
    Request { records: jobs.into_iter().map(record).collect(), submits: Vec::new(), again: true, call: None }
}

/// Returns random rules about ends that must not be retried.
fn any_rules(rng: &mut Rng) -> Vec<String> {
    let rule = rng.pick(&["exit:3", "timeout", FLAKY]).filter(|_| rng.chance(20));
    rule.into_iter().map(str::to_owned).collect()
}

fn any_spec(rng: &mut Rng, wall: relais_protocol::time::UnixMs, long: bool) -> JobSpec {
    let mut script = random_script(rng);
    if long {
        script = Script { ms: rng.range(4_000, 9_000), fails: 0, ..script };
    }
    let retry = RetryPolicy {
        max_attempts: rng.range(1, 4) as u16,
        initial_interval_ms: rng.range(50, 800),
        maximum_interval_ms: 3_000,
        jitter: if rng.chance(50) { Jitter::Full } else { Jitter::None },
        on_lost: if rng.chance(10) { OnLost::Fail } else { OnLost::Retry },
        max_lost: rng.range(1, 4) as u16,
        non_retryable: any_rules(rng),
        ..RetryPolicy::default()
    };
    let start = match rng.range(0, 9) {
        0 => StartTime::After(rng.range(10, 3_000)),
        1 => StartTime::At(wall.plus(rng.range(0, 2_000))),
        _ => StartTime::Now,
    };
    let mut options = JobOptions {
        start,
        expires_at: rng.chance(5).then(|| wall.plus(rng.range(500, 10_000))),
        timeout_ms: rng.chance(15).then(|| rng.range(200, 3_000)),
        retry,
        on_disconnect: if rng.chance(20) { OnDisconnect::Continue } else { OnDisconnect::Stop },
        notify: crate::simulator::node::webhooks::webhook(script.ms),
        ..JobOptions::default()
    };
    constraints::ask(&mut options, rng);
    let spec = JobSpec {
        kind: "noop".into(),
        queue: QueueName::default(),
        priority: rng.range(0, 100) as u8,
        name: String::new(),
        payload: script.payload(),
        options: None,
        fields: Default::default(),
    };
    spec.with_options(options)
}
