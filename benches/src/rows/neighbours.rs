//! W10 and W11: how much the expensive work of one client slows the submits of another.

use crate::Failed;
use crate::cluster::until;
use crate::figure::{Aim, Figure, ms};
use crate::http::{Connection, request};
use crate::open_loop::wait_until;
use crate::run::{RelaisCluster, Run, print_progress};
use crate::workloads::{self, BATCH_CONNECTIONS, BATCH_JOBS, Batches, SequentialLatencies, call};
use serde_json::{Value, json};
use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

const SUBMIT_INTERVAL: Duration = Duration::from_millis(10);

fn connect(ours: &RelaisCluster) -> Result<Connection, Failed> {
    Ok(ours.cluster.nodes[ours.dispatcher()].connect()?)
}

/// Submits one job after the other at the dispatcher, while `clients` others repeat `work` there.
fn submits_beside(
    run: &Run,
    ours: &RelaisCluster,
    clients: usize,
    work: impl Fn(&mut Connection) -> Result<(), Failed> + Sync,
) -> Result<SequentialLatencies, Failed> {
    let ended = AtomicBool::new(false);
    let repeat = || {
        let mut connection = connect(ours)?;
        (0..).take_while(|_| !ended.load(Relaxed)).try_for_each(|_: u64| work(&mut connection))
    };
    let (mut connection, start) = (connect(ours)?, Instant::now());
    let submit = request("POST", "/v1/jobs", "Content-Type: application/json\r\n", workloads::job().as_bytes());
    let timed = |number: u32| {
        wait_until(start + SUBMIT_INTERVAL * number);
        let sent = Instant::now();
        ours.record.note([workloads::created(&connection.send(&submit)?)?]);
        Ok(ms(sent.elapsed()))
    };
    std::thread::scope(|scope| {
        let others: Vec<_> = (0..clients).map(|_| scope.spawn(repeat)).collect();
        let times: Result<_, Failed> = (0..).take_while(|_| start.elapsed() < run.scale.singles).map(timed).collect();
        ended.store(true, Relaxed);
        others.into_iter().try_for_each(|other| other.join().expect("no panic")).and(times.map(SequentialLatencies))
    })
}

fn submit_all(ours: &RelaisCluster, specs: impl Iterator<Item = Value>, per_batch: usize) -> Result<(), Failed> {
    let mut connection = connect(ours)?;
    for batch in specs.map(|spec| format!("{spec}\n")).collect::<Vec<_>>().chunks(per_batch) {
        let whole =
            request("POST", "/v1/jobs:batch", "Content-Type: application/x-ndjson\r\n", batch.concat().as_bytes());
        let answer = connection.send(&whole)?;
        if answer.ids().count() != batch.len() {
            return Err(workloads::unexpected(&answer, "a batch"));
        }
        ours.record.note(answer.ids());
    }
    Ok(())
}

/// Runs W10. Each case adds its data to that of the cases before it.
pub(super) fn readers(run: &mut Run) -> Result<(), Failed> {
    let (ours, size) = (RelaisCluster::start(run, 4)?, run.scale.queued);
    let alone = submits_beside(run, &ours, 0, |_| Ok(()))?.at(0.5);
    let case = |run: &mut Run, what: String, clients, target: &str| {
        print_progress(&format!("W10, {what}"));
        let read = |connection: &mut Connection| call(connection, "GET", target, &Value::Null).map(drop);
        let median = submits_beside(run, &ours, clients, read)?.at(0.5);
        let figure = Figure::new("W10", format!("median submit, {what}, ms"), vec![median]);
        run.add_figure(figure.beside("empty and alone", vec![alone]).aim(Aim::TimesAtMost(2.0)));
        Ok::<_, Failed>(())
    };
    let waiting = |queue: String| json!({"kind": "external", "queue": queue, "payload": {}});

    let (mut connection, schedule) = (connect(&ours)?, json!({"cron": "0 3 1 1 *", "job": waiting("yearly".into())}));
    for number in 0..size / 100 {
        call(&mut connection, "PUT", &format!("/v1/schedules/s{number}"), &schedule)?;
    }
    case(run, format!("two clients list {} schedules", size / 100), 2, "/v1/schedules")?;

    let count = size / BATCH_JOBS / BATCH_CONNECTIONS;
    let batches = Batches { spec: &waiting("long".into()).to_string(), jobs: BATCH_JOBS, count };
    workloads::submit_batches_of(&ours.cluster, &ours.record, batches)?;
    case(run, format!("two clients search {size} jobs for an absent label"), 2, "/v1/jobs?label=no:such")?;

    submit_all(&ours, (0..size / 10).map(|number| waiting(format!("q{number}"))), BATCH_JOBS)?;
    case(run, format!("{} queues have jobs that no node can take", size / 10), 0, "")?;
    case(run, "two clients list these queues as the page does".to_owned(), 2, "/v1/queues?limit=100")?;

    let large = json!({"kind": "external", "queue": "large", "payload": {"text": "x".repeat(500_000)}});
    submit_all(&ours, std::iter::repeat_n(large, size / 2_000), 4)?;
    case(run, "two clients list jobs of 500 KB with their payloads".to_owned(), 2, "/v1/jobs?queue=large&limit=500")?;
    ours.finish(run)
}

/// Runs W11. The copy writes to the disk of the journals, unless `RELAIS_BENCH_COPY_DIR` names another folder.
pub(super) fn copy(run: &mut Run) -> Result<(), Failed> {
    let (ours, folder) = (RelaisCluster::start(run, 4)?, tempfile::tempdir_in(&run.folder)?);
    let target = std::env::var_os("RELAIS_BENCH_COPY_DIR")
        .map_or_else(|| tempfile::tempdir_in(&run.folder), tempfile::tempdir_in)?;
    let mut file = std::fs::File::create(folder.path().join("large"))?;
    std::io::copy(&mut std::fs::File::open("/dev/urandom")?.take(run.scale.queued as u64 * 1_000), &mut file)?;
    file.sync_all()?;
    let payload = json!({"from": {"path": folder.path()}, "to": {"path": target.path()}, "existing": "overwrite"});
    let copy = |connection: &mut Connection| {
        let answer = call(connection, "POST", "/v1/jobs", &json!({"kind": "copy", "payload": payload}))?;
        ours.record.note([workloads::created(&answer)?]);
        let target = format!("/v1/jobs/{}?wait=5s", answer.json()["id"].as_str().unwrap_or_default());
        until("the copy to succeed", Duration::from_secs(120), || {
            (call(connection, "GET", &target, &Value::Null).ok()?.json()["state"] == "succeeded").then_some(())
        })
    };
    let (mut idle, mut busy) = (Vec::new(), Vec::new());
    for _ in 0..run.scale.rounds {
        idle.push(submits_beside(run, &ours, 0, copy)?.at(0.99));
        busy.push(submits_beside(run, &ours, 1, copy)?.at(0.99));
    }
    let figure = Figure::new("W11", "submit p99 while a copy runs at full speed, ms", busy);
    run.add_figure(figure.beside("without", idle).aim(Aim::TimesAtMost(2.0)));
    ours.finish(run)
}
