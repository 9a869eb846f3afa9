//! Waits for a condition, with a deadline.

use std::time::Duration;
use tokio::time::Instant;

/// The first pause between two checks, and the longest. It grows, because each check is load for the nodes.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Calls `look` until it returns something, or returns `None` after the deadline.
pub fn look_for<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        if let Some(seen) = look() {
            return Some(seen);
        }
        if began.elapsed() >= limit {
            return None;
        }
        std::thread::sleep((began.elapsed() / 10).clamp(FIRST_PAUSE, LONGEST_PAUSE));
    }
}

/// Waits until `look` returns something.
///
/// # Panics
/// When it does not within the limit.
pub fn until<T>(what: &str, limit: Duration, look: impl FnMut() -> Option<T>) -> T {
    look_for(limit, look).unwrap_or_else(|| panic!("waited {limit:?} in vain for: {what}"))
}

/// Waits until `condition` holds, in an async test.
///
/// # Panics
/// When it doesn't within a minute.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(60), "waited a minute in vain for: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Checks for `time` that nothing is wrong.
///
/// # Panics
/// With what `wrong` returns, as soon as it returns something.
pub fn stays(what: &str, time: Duration, mut wrong: impl FnMut() -> Option<String>) {
    if let Some(seen) = look_for(time, &mut wrong) {
        panic!("{what}: {seen}");
    }
}
