//! Counts the bytes of one end of a copy, and holds them to its bandwidth.

use crate::host;
use parking_lot::Mutex;
use relais_formats::Timetable;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How much unused time a transfer may make up for.
const BURST: Duration = Duration::from_millis(250);
const REFRESH: Duration = Duration::from_secs(1);

/// The default has no limit.
#[derive(Default)]
pub(crate) struct Throttle {
    /// The name of the connection, and the limit that its copies share.
    connection: Option<(String, Timetable)>,
    /// The limit of the job, and the number of shards that share it.
    job: Option<(Timetable, u32)>,
    passed: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    refreshed_at: Option<Instant>,
    shares: u64,
    rate: Option<u64>,
    busy_until: Option<Instant>,
}

impl Throttle {
    pub(crate) fn new(connection: Option<(String, Timetable)>, job: Option<(Timetable, u32)>) -> Self {
        Self { connection, job, ..Self::default() }
    }

    fn rate(&self) -> Option<u64> {
        let mut state = self.state.lock();
        if state.refreshed_at.is_none_or(|at| at.elapsed() >= REFRESH) {
            let connection = self.connection.as_ref().and_then(|(name, timetable)| {
                let limit = timetable.limit_at(host::now())?;
                // The last number holds while the node rewrites the file.
                if let Some(shares) = host::read::<BTreeMap<String, u64>>(host::SHARES) {
                    state.shares = shares.get(name).copied().unwrap_or(1);
                }
                Some(limit / state.shares.max(1))
            });
            let job = self.job.as_ref().and_then(|(job, shards)| Some(job.limit_at(host::now())? / u64::from(*shards)));
            state.rate = connection.into_iter().chain(job).min();
            state.refreshed_at = Some(Instant::now());
        }
        state.rate
    }

    /// Returns how many bytes should pass at a time, so that no stream pauses for long.
    pub(crate) fn step(&self) -> usize {
        self.rate().map_or(u64::MAX, |rate| rate / 32).clamp(16, 256 << 10) as usize
    }

    /// Waits until `bytes` may pass.
    pub(crate) async fn pass(&self, mut bytes: usize) {
        while bytes > 0 {
            let step = bytes.min(self.step());
            if let Some(rate) = self.rate() {
                sleep_until(self.reserve(Duration::from_secs_f64(step as f64 / rate.max(1) as f64))).await;
            }
            self.passed.fetch_add(step as u64, Relaxed);
            bytes -= step;
        }
    }

    fn reserve(&self, time: Duration) -> Instant {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let start = state.busy_until.map_or(now, |until| until.max(now - BURST));
        *state.busy_until.insert(start + time)
    }

    pub(crate) fn passed(&self) -> u64 {
        self.passed.load(Relaxed)
    }
}
