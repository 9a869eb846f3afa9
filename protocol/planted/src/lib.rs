//! The switch for deliberate bugs. Each bug breaks one guarantee, to prove that the tests notice it.
//!
//! The profile decides whether a build has them, so that `cargo run` and `cargo test` can share all they compile. The
//! profile `dev` turns on debug assertions for this package, and `release` does not. This is a package of its own because
//! those assertions would slow down any other one.

use std::sync::LazyLock;

/// Whether this build has the deliberate bugs. Without them, the optimizer removes their code.
pub const ARE_BUILT_IN: bool = cfg!(any(debug_assertions, feature = "always"));

/// Returns whether the environment variable `RELAIS_PLANTED` has switched on the bug `name`.
#[inline]
#[must_use]
pub fn is_planted(name: &str) -> bool {
    static PLANTED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("RELAIS_PLANTED").ok());

    ARE_BUILT_IN && PLANTED.as_deref() == Some(name)
}
