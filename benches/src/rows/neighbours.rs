//! How much the work of one client slows the submits of another. W11: beside a copy job.

use crate::Failed;
use crate::cluster::until;
use crate::figure::{Aim, Figure, ms};
use crate::open_loop::wait_until;
use crate::run::{RelaisCluster, Run};
use crate::workloads::{self, SequentialLatencies, call};
use relais_test_support::http::{Http, request};
use serde_json::{Value, json};
use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

const SUBMIT_INTERVAL: Duration = Duration::from_millis(10);
const REQUEST_LIMIT: Duration = Duration::from_secs(120);

/// Connects to the dispatcher.
pub(super) fn connect(ours: &RelaisCluster) -> Result<Http, Failed> {
    Ok(Http::open(ours.cluster.nodes[ours.dispatcher()].http, REQUEST_LIMIT)?)
}

/// Submits one job after the other at the dispatcher, while `clients` others repeat `work` there.
pub(super) fn submits_beside(
    run: &Run,
    ours: &RelaisCluster,
    clients: usize,
    work: impl Fn(&mut Http) -> Result<(), Failed> + Sync,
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
        ours.record.note([workloads::created(&connection.send_built(&submit)?)?]);
        Ok(ms(sent.elapsed()))
    };
    std::thread::scope(|scope| {
        let others: Vec<_> = (0..clients).map(|_| scope.spawn(repeat)).collect();
        let times: Result<_, Failed> = (0..).take_while(|_| start.elapsed() < run.scale.singles).map(timed).collect();
        ended.store(true, Relaxed);
        others.into_iter().try_for_each(|other| other.join().expect("no panic")).and(times.map(SequentialLatencies))
    })
}

/// Runs W11. The copy writes to the disk of the journals, unless `RELAIS_BENCH_COPY_DIR` names another folder.
pub(super) fn copy(run: &mut Run) -> Result<(), Failed> {
    let (ours, folder) = (RelaisCluster::start(run, 4)?, tempfile::tempdir_in(&run.folder)?);
    let target = std::env::var_os("RELAIS_BENCH_COPY_DIR")
        .map_or_else(|| tempfile::tempdir_in(&run.folder), tempfile::tempdir_in)?;
    let mut file = std::fs::File::create(folder.path().join("large"))?;
    std::io::copy(&mut std::fs::File::open("/dev/urandom")?.take(run.scale.queued as u64 * 1_000), &mut file)?;
    file.sync_all()?;
    let copy = |connection: &mut Http| {
        // To replace a file would measure how long the disk takes to discard its blocks.
        let new_folder = tempfile::tempdir_in(target.path())?.keep();
        let payload = json!({"from": {"path": folder.path()}, "to": {"path": new_folder}});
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
