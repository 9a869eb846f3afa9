//! Tells a test which of the three test commands runs it. `docs/internals/contributing.md` says which test goes where.
//!
//! | attribute | `cargo test` | `.ci/run` | `.ci/long` |
//! |---|---|---|---|
//! | none | runs | runs | runs at full size, with its time limits |
//! | `#[ignore = "needs WHAT"]` | is listed as ignored | runs, and fails without WHAT | the same, at full size |
//! | `#[ignore = "long: WHY"]` | is listed as ignored | is listed as ignored | runs |

use crate::cluster::TestPermit;
use std::time::Duration;

/// Returns whether this is the long run: `RELAIS_LONG=1`.
#[must_use]
pub fn is_long() -> bool {
    std::env::var_os("RELAIS_LONG").is_some_and(|value| value == "1")
}

/// Returns `long` in the long run, and `quick` otherwise.
#[must_use]
pub fn size<T>(quick: T, long: T) -> T {
    if is_long() { long } else { quick }
}

/// Returns the number in an environment variable, or else [`size`].
///
/// # Panics
/// When the variable is set to something else than a number.
#[must_use]
pub fn count(variable: &str, quick: u64, long: u64) -> u64 {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`, which is no number"));
    std::env::var(variable).map_or_else(|_| size(quick, long), parse)
}

/// Waits for the whole machine in the long run, and for a share of it otherwise. A test that calls [`assert_within`] or
/// loads the machine takes this permit before it starts a cluster.
pub fn alone_if_long() -> TestPermit {
    if is_long() { TestPermit::exclusive() } else { TestPermit::shared() }
}

/// Checks a limit on a time, but only in the long run. The other runs share their machine, so a time proves nothing.
///
/// # Panics
/// When `took` is above `limit` in the long run.
#[track_caller]
pub fn assert_within(what: &str, took: Duration, limit: Duration) {
    assert!(!is_long() || took <= limit, "{what} took {took:?}; the limit is {limit:?}");
}
