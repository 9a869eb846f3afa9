//! Permits that share the machine's few cores among the tests of one program.
//!
//! Most tests wait for their clusters, so several of them run in parallel, and none of them may assert short times. A
//! test of the long run that measures times, or loads the machine, takes [`TestPermit::exclusive`] before it starts
//! anything, and has the whole machine.
//!
//! A test that wants the machine alone waits while there are enough other tests to use all permits. So the machine is
//! emptied for many such tests at once. The number of test threads decides how many tests wait: see `.cargo/config.toml`.

use std::cell::RefCell;
use std::sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError, Weak};

/// The number of tests that run in parallel. A test mostly waits for its cluster, so several fit on each core.
static PERMITS: LazyLock<usize> = LazyLock::new(|| 4 * std::thread::available_parallelism().map_or(1, usize::from));

/// Nearly a whole core. Eight browsers on two cores run ten times slower than one does, and so reach their timeouts.
const HEAVY_PERMITS: usize = 3;

struct State {
    taken: usize,
    /// The number of permits that non-exclusive tests hold or are waiting for.
    shared: usize,
    /// The number of tests that wait for all permits.
    exclusive: usize,
}

static STATE: Mutex<State> = Mutex::new(State { taken: 0, shared: 0, exclusive: 0 });
static CHANGED: Condvar = Condvar::new();

thread_local! {
    /// The permits of the test on this thread.
    static HELD: RefCell<Weak<HeldPermits>> = const { RefCell::new(Weak::new()) };
}

/// The permits of a test. All clusters that the test's thread starts share them, until the last one is dropped.
#[derive(Clone, Debug)]
#[must_use = "it ends when it is dropped"]
pub struct TestPermit {
    permits: Arc<HeldPermits>,
}

impl TestPermit {
    /// Waits for one permit, for a test that mostly waits. A cluster does this by itself.
    pub fn shared() -> Self {
        Self::of_thread(1)
    }

    /// Waits for several permits, for a test that keeps a core busy.
    ///
    /// # Panics
    /// When the thread already has a single permit.
    pub fn heavy() -> Self {
        Self::of_thread(HEAVY_PERMITS)
    }

    /// Waits for all permits, for a test that measures times or loads the machine.
    ///
    /// # Panics
    /// When the thread already has a single permit.
    pub fn exclusive() -> Self {
        Self::of_thread(*PERMITS)
    }

    /// Returns whether the test has the whole machine.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        self.permits.0 == *PERMITS
    }

    fn of_thread(wanted: usize) -> Self {
        HELD.with_borrow_mut(|held| {
            let permits = held.upgrade().unwrap_or_else(|| {
                let taken = Arc::new(HeldPermits::take(wanted));
                *held = Arc::downgrade(&taken);
                taken
            });
            assert!(permits.0 >= wanted, "a test must ask for more permits before it starts its first cluster");
            Self { permits }
        })
    }
}

/// A number of permits, returned when dropped.
#[derive(Debug)]
struct HeldPermits(usize);

impl HeldPermits {
    fn take(wanted: usize) -> Self {
        let mut state = state();
        let is_alone = wanted == *PERMITS;
        if is_alone {
            state.exclusive += 1;
        } else {
            state.shared += wanted;
        }
        // This test may complete the number that the others wait for.
        CHANGED.notify_all();
        let must_wait = |state: &mut State| {
            let are_enough = state.shared >= *PERMITS;
            state.taken + wanted > *PERMITS || if is_alone { are_enough } else { state.exclusive > 0 && !are_enough }
        };
        state = CHANGED.wait_while(state, must_wait).unwrap_or_else(PoisonError::into_inner);
        state.taken += wanted;
        state.exclusive -= usize::from(is_alone);
        Self(wanted)
    }
}

impl Drop for HeldPermits {
    fn drop(&mut self) {
        let mut state = state();
        state.taken -= self.0;
        if self.0 < *PERMITS {
            state.shared -= self.0;
        }
        CHANGED.notify_all();
    }
}

/// A failed test leaves the lock poisoned, which is harmless.
fn state() -> MutexGuard<'static, State> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn waiting_tests_run_in_parallel_and_exclusive_tests_alone() {
        let (shared, exclusive) = (AtomicUsize::new(0), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            for _ in 0..4 * *PERMITS {
                scope.spawn(|| {
                    let _permit = TestPermit::shared();
                    let _nested = TestPermit::shared();
                    assert!(shared.fetch_add(1, Ordering::SeqCst) < *PERMITS);
                    assert_eq!(exclusive.load(Ordering::SeqCst), 0);
                    std::thread::yield_now();
                    shared.fetch_sub(1, Ordering::SeqCst);
                });
                scope.spawn(|| {
                    let _permit = TestPermit::heavy();
                    let _nested = TestPermit::shared();
                    assert!(shared.fetch_add(HEAVY_PERMITS, Ordering::SeqCst) + HEAVY_PERMITS <= *PERMITS);
                    assert_eq!(exclusive.load(Ordering::SeqCst), 0);
                    std::thread::yield_now();
                    shared.fetch_sub(HEAVY_PERMITS, Ordering::SeqCst);
                });
                scope.spawn(|| {
                    let _permit = TestPermit::exclusive();
                    let _nested = TestPermit::shared();
                    assert_eq!(exclusive.fetch_add(1, Ordering::SeqCst), 0);
                    assert_eq!(shared.load(Ordering::SeqCst), 0);
                    std::thread::yield_now();
                    exclusive.fetch_sub(1, Ordering::SeqCst);
                });
            }
        });
        // The barrier opens only if all of them run at once.
        let met = Barrier::new(*PERMITS);
        std::thread::scope(|scope| {
            for _ in 0..*PERMITS {
                scope.spawn(|| {
                    let _permit = TestPermit::shared();
                    met.wait();
                });
            }
        });
    }
}
