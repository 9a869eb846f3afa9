//! Pauses the part of an attempt that runs inside the node while the node has no lease. The spawner pauses processes.

use super::{StopReason, StopSignal};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Tells an attempt when to pause. The default never does.
#[derive(Clone, Default)]
pub struct Pause(Option<Signals>);

#[derive(Clone)]
struct Signals {
    is_leased: watch::Receiver<bool>,
    stop: StopSignal,
}

impl Signals {
    /// The lease that resumes the other attempts must not give a reassigned one a last moment to run.
    fn is_fenced(&self) -> bool {
        *self.stop.borrow() == Some(StopReason::Fenced)
    }
}

impl Pause {
    /// Pauses the attempt with this stop signal whenever `is_leased` is false.
    #[must_use]
    pub fn without_lease(is_leased: watch::Receiver<bool>, stop: StopSignal) -> Self {
        Self(Some(Signals { is_leased, stop }))
    }

    pub(super) fn is_paused(&self) -> bool {
        self.0.as_ref().is_some_and(|signals| !*signals.is_leased.borrow() || signals.is_fenced())
    }

    pub(super) async fn until_paused(&self) {
        match &self.0 {
            // The sender is gone only if the worker is, and then there is no lease either.
            Some(signals) => drop(signals.is_leased.clone().wait_for(|is_leased| !is_leased).await),
            None => std::future::pending().await,
        }
    }

    pub(super) async fn until_resumed(&self) {
        let Some(signals) = &self.0 else { return };
        let is_leased = signals.is_leased.clone().wait_for(|is_leased| *is_leased).await.is_ok();
        if !is_leased || signals.is_fenced() {
            std::future::pending::<()>().await;
        }
    }

    /// Runs `work`, but doesn't poll it during a pause.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.until_resumed().await;
            tokio::select! {
                biased;
                () = self.until_paused() => {}
                result = &mut work => return result,
            }
        }
    }

    /// Waits for a timeout and returns it in ms. Pauses don't count. Never completes if there is no timeout.
    pub(super) async fn timeout(&self, timeout_ms: Option<u64>) -> u64 {
        let Some(ms) = timeout_ms else { return std::future::pending().await };
        let mut left = Duration::from_millis(ms);
        loop {
            self.until_resumed().await;
            let resumed_at = Instant::now();
            if tokio::time::timeout(left, self.until_paused()).await.is_err() {
                return ms;
            }
            left = left.saturating_sub(resumed_at.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::time::advance;

    fn leased() -> (Pause, watch::Sender<bool>, watch::Sender<Option<StopReason>>) {
        let lease = watch::Sender::new(true);
        let stop = watch::Sender::new(None);
        (Pause::without_lease(lease.subscribe(), stop.subscribe()), lease, stop)
    }

    #[tokio::test]
    async fn work_waits_for_the_lease_and_never_resumes_once_it_is_fenced() {
        let (pause, lease, stop) = leased();
        lease.send_replace(false);
        let mut work = pin!(pause.run(async {}));
        assert_eq!(work.as_mut().now_or_never(), None);
        lease.send_replace(true);
        assert_eq!(work.now_or_never(), Some(()));

        stop.send_replace(Some(StopReason::Fenced));
        assert_eq!(pause.run(async {}).now_or_never(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_does_not_count_towards_the_timeout() {
        let (pause, lease, _stop) = leased();
        let mut timeout = pin!(pause.timeout(Some(10_000)));
        for (is_leased, seconds) in [(true, 6), (false, 60), (true, 3)] {
            lease.send_replace(is_leased);
            assert_eq!(timeout.as_mut().now_or_never(), None);
            advance(Duration::from_secs(seconds)).await;
        }
        assert_eq!(timeout.as_mut().now_or_never(), None);
        advance(Duration::from_secs(2)).await;
        assert_eq!(timeout.now_or_never(), Some(10_000));
    }
}
