//! Lets the runs of workflows go on while this node is the dispatcher: has their steps decided on another thread, and commits
//! the decisions.

use crate::base::node::Node;
use relais_core::dispatcher::Rejection;
use relais_core::ledger::Event;
use relais_protocol::ids::Index;
use relais_protocol::record::{Committed, Record, split};
use relais_workflow::{Driver, failure_in_place_of};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::{Instant, sleep, timeout_at};

/// The pause before decisions are made again that the journal did not take, and that after a trouble which takes longer.
const PAUSE: Duration = Duration::from_millis(50);
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// The pause before a run is tried again of which the journal does not even take the failure.
const STUCK_PAUSE: Duration = Duration::from_secs(60);

/// What has become of some decisions.
#[derive(Debug, PartialEq, Eq)]
enum Stored {
    /// Each is committed, or a failure in its place.
    All,
    /// The others are committed, but at least one run is stuck.
    NotAll,
    /// The journal takes nothing just now.
    Later(Rejection),
}

pub(crate) async fn drive(node: Arc<Node>) {
    let mut events = node.events.subscribe();
    let mut driver = Driver::default();
    let mut retry_stuck_at = None;
    let mut was_full = false;

    loop {
        if retry_stuck_at.take_if(|at| *at <= Instant::now()).is_some() {
            driver = Driver::default();
        }

        if driver.has_work() {
            let shared = node.clone();
            let Ok((records, used)) = tokio::task::spawn_blocking(move || decide(&shared, driver)).await else {
                tracing::error!("could not evaluate workflow steps; trying again");
                sleep(LONG_PAUSE).await;
                driver = Driver::default();
                continue;
            };
            driver = used;

            let stored = store(records, |part| node.dispatcher.propose(part)).await;
            let is_full = stored == Stored::Later(Rejection::Full);
            if is_full && !was_full {
                tracing::warn!("workflow runs are waiting until the voters have free disk space");
            }
            was_full = is_full;

            match stored {
                Stored::All => {}
                Stored::NotAll => _ = retry_stuck_at.get_or_insert(Instant::now() + STUCK_PAUSE),
                Stored::Later(_) => {
                    driver = Driver::default();
                    sleep(if is_full { LONG_PAUSE } else { PAUSE }).await;
                }
            }
        }

        if !driver.has_work() {
            let received = match retry_stuck_at {
                Some(at) => timeout_at(at, events.recv()).await.ok(),
                None => Some(events.recv().await),
            };
            match received {
                Some(Ok(entry)) => driver.follow(&entry.1),
                Some(Err(RecvError::Lagged(_))) => driver = Driver::default(),
                Some(Err(RecvError::Closed)) => return,
                None => {}
            }
        }
        follow_all(&mut events, &mut driver);
    }
}

/// Returns the next records, and the driver to go on with. A run that causes a panic fails, or it would cause the next one.
fn decide(node: &Node, mut driver: Driver) -> (Vec<Record>, Driver) {
    let source = || node.ledger.read();
    match catch_unwind(AssertUnwindSafe(|| driver.decide(&source))) {
        Ok(records) => (records, driver),
        Err(panic) => match driver.fail_current_run(&source) {
            Some(failure) => (vec![failure], Driver::default()),
            None => std::panic::resume_unwind(panic),
        },
    }
}

/// Commits decisions. One that the dispatcher will never take fails its own step or run, and holds up no other.
async fn store<F>(records: Vec<Record>, propose: impl Fn(Vec<Record>) -> F) -> Stored
where
    F: Future<Output = Result<Committed, Rejection>>,
{
    let mut parts = VecDeque::from(split(records));
    let mut stored = Stored::All;

    while let Some(part) = parts.pop_front() {
        let why = match propose(part.clone()).await {
            Ok(_) => continue,
            Err(rejection @ (Rejection::NotDispatcher | Rejection::Unknown | Rejection::Full)) => {
                return Stored::Later(rejection);
            }
            Err(Rejection::TooLong) => "it exceeds 4 MiB; store the data elsewhere and pass its location instead",
            Err(Rejection::TooNew) => "some nodes can't read it yet; finish the upgrade, then retry the run",
        };

        let [refused] = &part[..] else {
            // The rejection does not say which record is at fault.
            part.into_iter().rev().for_each(|record| parts.push_front(vec![record]));
            continue;
        };
        if let Some(failure) = failure_in_place_of(refused, why) {
            parts.push_front(vec![failure]);
        } else {
            let run = if let Record::Run(record) = refused { Some(record.run.to_string()) } else { None };
            tracing::error!(run, "a run is stuck; its progress could not be stored because {why}");
            stored = Stored::NotAll;
        }
    }
    stored
}

/// Passes on the events that have arrived.
fn follow_all(events: &mut Receiver<Arc<(Index, Vec<Event>)>>, driver: &mut Driver) {
    loop {
        match events.try_recv() {
            Ok(entry) => driver.follow(&entry.1),
            Err(TryRecvError::Lagged(_)) => *driver = Driver::default(),
            Err(TryRecvError::Empty | TryRecvError::Closed) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use relais_protocol::ids::{Epoch, JobId};
    use relais_protocol::record::{Outcomes, Submit};
    use relais_protocol::workflows::workflow::{RunChange, RunRecord};
    use relais_spec::job::check_single;
    use std::cell::RefCell;

    fn step_of(run: u128) -> Record {
        let spec = check_single(br#"{"kind": "noop", "payload": {}}"#, None).unwrap().spec;
        let job = Submit { id: JobId(run + 100), spec, body_hash: 1, submitted_by: String::new() };
        Record::Run(Box::new(RunRecord { run: JobId(run), round: 0, cancels: 0, change: RunChange::Job(job) }))
    }

    /// Stores one step for each of three runs. The dispatcher rejects the changes of the second run that `is_rejected`.
    fn store_three(rejection: Rejection, is_rejected: fn(&RunChange) -> bool) -> (Stored, Vec<String>) {
        let committed = RefCell::new(Vec::new());
        let propose = |part: Vec<Record>| {
            let changes = part.into_iter().map(|record| match record {
                Record::Run(record) => *record,
                other => panic!("{other:?}"),
            });
            let changes: Vec<RunRecord> = changes.collect();
            if changes.iter().any(|record| record.run == JobId(2) && is_rejected(&record.change)) {
                return std::future::ready(Err(rejection));
            }

            committed.borrow_mut().extend(changes.into_iter().map(|record| match record.change {
                RunChange::NoWork(_, verdict) => format!("{} step: {}", record.run.0, verdict.error.unwrap().message),
                RunChange::End(verdict) => format!("{} run: {}", record.run.0, verdict.error.unwrap().message),
                _ => format!("{} job", record.run.0),
            }));
            let outcomes = Outcomes { each: Vec::new(), epoch: Epoch(1) };
            std::future::ready(Ok(Committed { index: Index(1), outcomes }))
        };
        let stored = store([1, 2, 3].map(step_of).into(), propose).now_or_never().unwrap();
        (stored, committed.into_inner())
    }

    #[test]
    fn a_job_that_is_rejected_for_good_fails_only_its_step() {
        for (rejection, advice) in [(Rejection::TooLong, "4 MiB"), (Rejection::TooNew, "upgrade")] {
            let (stored, committed) = store_three(rejection, |change| matches!(change, RunChange::Job(_)));
            assert_eq!(stored, Stored::All);
            assert_eq!([&committed[0], &committed[2]], ["1 job", "3 job"]);
            assert!(committed[1].starts_with("2 step: ") && committed[1].contains(advice), "{committed:?}");
        }
    }

    #[test]
    fn a_step_that_cannot_even_fail_ends_its_run() {
        let (stored, committed) = store_three(Rejection::TooNew, |change| !matches!(change, RunChange::End(_)));
        assert_eq!(stored, Stored::All);
        assert!(committed[1].starts_with("2 run: "), "{committed:?}");
    }

    #[test]
    fn a_run_that_cannot_even_end_holds_up_no_other() {
        let (stored, committed) = store_three(Rejection::TooNew, |_| true);
        assert_eq!(stored, Stored::NotAll);
        assert_eq!(committed, ["1 job", "3 job"]);
    }

    #[test]
    fn a_passing_trouble_fails_nothing() {
        for rejection in [Rejection::Full, Rejection::Unknown, Rejection::NotDispatcher] {
            assert_eq!(store_three(rejection, |_| true), (Stored::Later(rejection), Vec::new()));
        }
    }
}
