//! The tries to deliver the pending webhooks. They are not in the journal: a new dispatcher starts at zero.

use parking_lot::Mutex;
use relais_host::clock::Clock;
use relais_protocol::backoff::Backoff;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::webhook::DeliveryProgress;
use relais_protocol::time::Mono;
use std::collections::BTreeMap;

const RETRY_PAUSE: Backoff = Backoff { first_ms: 1_000, longest_ms: 600_000 };

/// The tries for one job.
struct Tries {
    rerun: u16,
    failed: u32,
    error: Option<String>,
    next: Mono,
    in_progress: bool,
}

/// The tries that this node has made as the dispatcher, by job.
#[derive(Default)]
pub(crate) struct DeliveryTries(Mutex<BTreeMap<JobId, Tries>>);

impl DeliveryTries {
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns whether it is time for the next try.
    pub(super) fn is_due(&self, job: JobId, now: Mono) -> bool {
        self.0.lock().get(&job).is_none_or(|tries| !tries.in_progress && tries.next <= now)
    }

    /// Begins a try. The count starts again if the job was run again.
    pub(super) fn begin(&self, job: JobId, rerun: u16) {
        let mut all = self.0.lock();
        let first = || Tries { rerun, failed: 0, error: None, next: Mono(0), in_progress: true };
        let tries = all.entry(job).or_insert_with(first);
        if tries.rerun != rerun {
            *tries = first();
        }
        tries.in_progress = true;
    }

    /// Ends the last try.
    pub(super) fn end(&self, job: JobId) {
        self.0.lock().remove(&job);
    }

    /// Ends a try that failed. The next one follows after `wait_ms` or later.
    pub(super) fn fail(&self, job: JobId, error: Option<String>, wait_ms: u64, now: Mono) {
        if let Some(tries) = self.0.lock().get_mut(&job) {
            let pause = RETRY_PAUSE.ms(tries.failed);
            tries.failed += 1;
            tries.error = error;
            tries.next = now.plus(pause.max(wait_ms));
            tries.in_progress = false;
        }
    }

    /// Returns the tries for a job, or `None` if there was none.
    pub(crate) fn progress(&self, job: JobId, clock: &Clock) -> Option<DeliveryProgress> {
        let all = self.0.lock();
        let tries = all.get(&job)?;
        let next_try_at = (!tries.in_progress).then(|| clock.unix().plus(tries.next.since(clock.mono())));
        Some(DeliveryProgress { tries: tries.failed, error: tries.error.clone(), next_try_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_respect_the_receiver() {
        let (tries, job, clock) = (DeliveryTries::default(), JobId(1), Clock::new());
        assert_eq!(tries.progress(job, &clock), None);
        let mut now = Mono(5_000);
        for (wait_ms, pause) in [(0, 1_000), (8_000, 8_000), (100, 4_000)] {
            assert!(tries.is_due(job, now));
            tries.begin(job, 0);
            assert!(!tries.is_due(job, now.plus(pause)), "it is under way");
            tries.fail(job, Some("no".to_owned()), wait_ms, now);
            assert!(!tries.is_due(job, now.plus(pause - 1)));
            now = now.plus(pause);
        }
        let progress = tries.progress(job, &clock).unwrap();
        assert_eq!((progress.tries, progress.error.as_deref()), (3, Some("no")));
        assert!(progress.next_try_at.is_some());
        tries.begin(job, 1);
        let progress = tries.progress(job, &clock).unwrap();
        assert_eq!(progress, DeliveryProgress::default(), "the job was run again");
    }
}
