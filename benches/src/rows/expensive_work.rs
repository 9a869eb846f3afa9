//! W10: work whose cost could grow faster than its size, or slow all other clients. Each case is measured at a tenth of
//! its size and at its whole size. Its data stays for the cases after it.

use super::neighbours::{connect, submits_beside};
use crate::Failed;
use crate::figure::{Aim, Figure, ms, quantile};
use crate::ids::ids_in;
use crate::run::{RelaisCluster, Run, print_progress};
use crate::workloads::{self, BATCH_CONNECTIONS, BATCH_JOBS, Batches, call};
use relais_protocol::ids::JobId;
use relais_test_support::http::{Http, request};
use serde_json::{Value, json};
use std::ops::Range;
use tokio::time::Instant;

const SLOTS: u32 = 4;
/// The size of a batch with large jobs, in bytes.
const BATCH_BYTES: usize = 2 << 20;

struct Cases<'a> {
    run: &'a mut Run,
    ours: &'a RelaisCluster,
    /// The median time of a submit at the empty cluster, in ms.
    alone: f64,
}

/// Runs W10.
pub(super) fn run(run: &mut Run) -> Result<(), Failed> {
    let (ours, size) = (RelaisCluster::start(run, SLOTS)?, run.scale.queued);
    let alone = submits_beside(run, &ours, 0, |_| Ok(()))?.at(0.5);
    let mut cases = Cases { run, ours: &ours, alone };
    cases.dependencies(size / 100, size / 1_000)?;
    cases.schedules(size / 100)?;
    cases.blocked_queues(size / 10)?;
    cases.large_jobs(size / 200)?;
    cases.many_jobs(size * 10)?;
    ours.finish(run)
}

/// Returns a job that waits, because no worker asks for it.
fn waiting(queue: &str) -> Value {
    json!({"kind": "external", "queue": queue, "payload": {}})
}

/// Returns the first tenth of `0..size`, and the rest.
fn steps(size: usize) -> [Range<usize>; 2] {
    [0..size / 10, size / 10..size]
}

impl Cases<'_> {
    fn dependencies(&mut self, children: usize, parents: usize) -> Result<(), Failed> {
        let (mut connection, mut costs) = (connect(self.ours)?, Vec::new());
        let what = format!("{children} jobs wait for the same {parents} parents");
        print_progress(&format!("W10, {what}"));
        // The parents end one after the other while the submits are timed.
        let sleep_ms = self.run.scale.singles.as_millis() as usize * 2 * SLOTS as usize / parents;
        let parent = json!({"kind": "noop", "queue": "parents", "payload": {"sleep": format!("{sleep_ms}ms")}});
        for children in [children / 10, children] {
            call(&mut connection, "POST", "/v1/queues/parents:pause", &json!({}))?;
            let ids = self.submit_all(std::iter::repeat_n(parent.clone(), parents))?;
            let mut child = waiting("children");
            child["depends_on"] = ids.iter().map(|id| json!({"id": JobId(*id).to_string()})).collect();
            self.submit_all(std::iter::repeat_n(child, children))?;
            let before = self.ours.cpu()?;
            call(&mut connection, "POST", "/v1/queues/parents:resume", &json!({}))?;
            let median = submits_beside(self.run, self.ours, 0, |_| Ok(()))?.at(0.5);
            workloads::await_none(&self.ours.cluster.nodes[0], "blocked")?;
            costs.push((1e3 * (self.ours.cpu()? - before) / parents as f64, median));
        }
        self.add_growth(&format!("{what}: CPU of three nodes for each parent"), [costs[0].0, costs[1].0]);
        self.add_submits(&format!("{what}, which end"), costs[1].1);
        Ok(())
    }

    fn schedules(&mut self, schedules: usize) -> Result<(), Failed> {
        let (ours, schedule) = (self.ours, json!({"cron": "0 3 1 1 *", "job": waiting("yearly")}));
        self.read(&format!("list {schedules} schedules"), "/v1/schedules", schedules, |_, mut numbers| {
            let mut connection = connect(ours)?;
            numbers
                .try_for_each(|nth| call(&mut connection, "PUT", &format!("/v1/schedules/s{nth}"), &schedule).map(drop))
        })
    }

    fn blocked_queues(&mut self, queues: usize) -> Result<(), Failed> {
        let before = self.lease_ms()?;
        let what = format!("list {queues} queues as the page does");
        self.read(&what, "/v1/queues?limit=100", queues, |cases, numbers| {
            cases.submit_all(numbers.map(|nth| waiting(&format!("q{nth}")))).map(drop)
        })?;
        let what = format!("median lease, {queues} queues have jobs that no node can take, ms");
        let figure = Figure::new("W10", what, vec![self.lease_ms()?]).beside("without them", vec![before]);
        self.run.add_figure(figure.aim(Aim::TimesAtMost(2.0)));
        Ok(())
    }

    fn large_jobs(&mut self, jobs: usize) -> Result<(), Failed> {
        let large = json!({"kind": "external", "queue": "large", "payload": {"text": "x".repeat(500_000)}});
        let what = format!("list a page of {jobs} jobs of 500 KB with their payloads");
        self.read(&what, "/v1/jobs?queue=large&limit=500", jobs, |cases, numbers| {
            cases.submit_all(numbers.map(|_| large.clone())).map(drop)
        })
    }

    fn many_jobs(&mut self, jobs: usize) -> Result<(), Failed> {
        let (spec, mut since) = (waiting("long").to_string(), Vec::new());
        let what = format!("count {jobs} jobs by an absent label");
        self.read(&what, "/v1/jobs:count?label=no:such", jobs, |cases, numbers| {
            let count = numbers.len() / BATCH_JOBS / BATCH_CONNECTIONS;
            let batches = Batches { spec: &spec, jobs: BATCH_JOBS, count };
            workloads::submit_batches_of(&cases.ours.cluster, &cases.ours.record, batches)?;
            since.push(cases.read_ms("/v1/jobs?since=2100-01-01T00:00:00Z")?);
            Ok(())
        })?;
        self.add_growth(&format!("list none of {jobs} jobs by `since`"), [since[0], since[1]]);
        Ok(())
    }

    /// Measures a read while `add` lets its data grow to `size`. Then measures submits beside two such readers.
    fn read(
        &mut self,
        what: &str,
        target: &str,
        size: usize,
        mut add: impl FnMut(&Self, Range<usize>) -> Result<(), Failed>,
    ) -> Result<(), Failed> {
        print_progress(&format!("W10, {what}"));
        let [tenth, whole] = steps(size).map(|numbers| add(self, numbers).and_then(|()| self.read_ms(target)));
        self.add_growth(what, [tenth?, whole?]);
        let read = |connection: &mut Http| call(connection, "GET", target, &Value::Null).map(drop);
        let median = submits_beside(self.run, self.ours, 2, read)?.at(0.5);
        self.add_submits(&format!("two clients {what}"), median);
        Ok(())
    }

    /// Returns the shortest time of a few reads, in ms.
    fn read_ms(&self, target: &str) -> Result<f64, Failed> {
        let (mut connection, began, mut least) = (connect(self.ours)?, Instant::now(), f64::MAX);
        while began.elapsed() < self.run.scale.singles / 3 {
            let sent = Instant::now();
            call(&mut connection, "GET", target, &Value::Null)?;
            least = least.min(ms(sent.elapsed()));
        }
        Ok(least)
    }

    /// Returns the median time in which an external worker leases a job, in ms.
    fn lease_ms(&self) -> Result<f64, Failed> {
        let (mut connection, mut times) = (connect(self.ours)?, Vec::new());
        for _ in self.submit_all(std::iter::repeat_n(waiting("leased"), self.run.scale.waits))? {
            let sent = Instant::now();
            let request = json!({"queues": ["leased"], "lease": "1h", "wait": "5s"});
            let answer = call(&mut connection, "POST", "/v1/leases", &request)?;
            times.push(ms(sent.elapsed()));
            if answer.json()[0].is_null() {
                return Err(workloads::unexpected(&answer, "a request for a lease"));
            }
        }
        Ok(quantile(&times, 0.5))
    }

    /// Submits jobs of about the same size, and returns their ids.
    fn submit_all(&self, specs: impl Iterator<Item = Value>) -> Result<Vec<u128>, Failed> {
        let (mut connection, mut ids) = (connect(self.ours)?, Vec::new());
        let mut lines = specs.map(|spec| format!("{spec}\n")).peekable();
        while let Some(bytes) = lines.peek().map(String::len) {
            let batch: Vec<String> = lines.by_ref().take((BATCH_BYTES / bytes).clamp(1, BATCH_JOBS)).collect();
            let headers = "Content-Type: application/x-ndjson\r\n";
            let answer =
                connection.send_built(&request("POST", "/v1/jobs:batch", headers, batch.concat().as_bytes()))?;
            if ids_in(&answer.body).count() != batch.len() {
                return Err(workloads::unexpected(&answer, "a batch"));
            }
            ids.extend(ids_in(&answer.body));
        }
        self.ours.record.note(ids.iter().copied());
        Ok(ids)
    }

    fn add_growth(&mut self, what: &str, [tenth, whole]: [f64; 2]) {
        let figure =
            Figure::new("W10", format!("{what}, ms"), vec![whole]).beside("at a tenth of the size", vec![tenth]);
        self.run.add_figure(figure.aim(Aim::TimesAtMost(10.0)));
    }

    fn add_submits(&mut self, what: &str, median: f64) {
        let figure = Figure::new("W10", format!("median submit while {what}, ms"), vec![median]);
        self.run.add_figure(figure.beside("empty and alone", vec![self.alone]).aim(Aim::TimesAtMost(2.0)));
    }
}
