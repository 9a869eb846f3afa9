//! Random numbers. This is the only module that gets entropy from the operating system.
//!
//! - Secrets and tokens, which must be unpredictable, come directly from the system: [`secret_bytes`].
//! - Ids and jitter, which only need to be unique, come from a generator per thread, seeded by the system.
//! - Deterministic code gets a seed in its constructor instead.

use crate::clock::Clock;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use rand::RngExt;
use rand::rngs::StdRng;
use relais_protocol::ids::JobId;
use std::cell::{Cell, RefCell};

/// The highest counter that a job id has room for.
const COUNTER_MAX: u64 = 0xfff;

thread_local! {
    static RNG: RefCell<StdRng> = RefCell::new(from_system());
    /// The time and the counter of the last job id.
    static LAST_ID: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

#[expect(clippy::disallowed_methods, reason = "the only place where the system seeds a generator")]
fn from_system() -> StdRng {
    rand::make_rng()
}

/// Returns 128 random bits.
#[must_use]
pub fn random_u128() -> u128 {
    RNG.with_borrow_mut(RngExt::random)
}

/// Returns 64 random bits, for seeds and jitter.
#[must_use]
pub fn random_u64() -> u64 {
    RNG.with_borrow_mut(RngExt::random)
}

/// Creates a job id: a UUID of version 7 with the current wall-clock time.
///
/// The ids that a thread makes in one millisecond ascend, as in method 1 of RFC 9562. So the jobs of a batch are stored in
/// the order in which they start. 62 bits are random.
#[must_use]
pub fn new_job_id(clock: &Clock) -> JobId {
    job_id_at(clock.unix().0)
}

fn job_id_at(unix_ms: u64) -> JobId {
    let counter = match LAST_ID.get() {
        (last, counter) if last == unix_ms => COUNTER_MAX.min(counter + 1),
        // A random start keeps the ids of different threads apart.
        _ => random_u64() % (COUNTER_MAX / 2),
    };
    LAST_ID.set((unix_ms, counter));
    JobId::v7(unix_ms, u128::from(counter) << 64 | u128::from(random_u64()))
}

/// The operating system returned no random bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the operating system returned no random bytes; check that this process is allowed to call getrandom(2)")]
pub struct EntropyUnavailable;

/// Returns `N` unpredictable bytes.
///
/// # Errors
/// If the operating system returns none.
pub fn secret_bytes<const N: usize>() -> Result<[u8; N], EntropyUnavailable> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| EntropyUnavailable)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_ids_of_one_millisecond_ascend_and_stay_unique_when_the_counter_is_used_up() {
        let ids: Vec<_> = (0..10_000).map(|_| job_id_at(5)).collect();
        assert!(ids[..2_000].is_sorted());
        assert!(ids.iter().all(|id| id.unix_ms() == 5));
        assert_eq!(ids.into_iter().collect::<BTreeSet<_>>().len(), 10_000);
    }

    #[test]
    fn random_values_are_unique() {
        let ids: BTreeSet<_> = (0..10_000).map(|_| new_job_id(&Clock::new())).collect();
        assert_eq!(ids.len(), 10_000);
        assert_ne!(secret_bytes::<16>(), secret_bytes::<16>());
        let other_thread = std::thread::spawn(random_u128).join().unwrap();
        assert_ne!(other_thread, random_u128());
    }
}
