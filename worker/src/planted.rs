//! Deliberate bugs in the worker's core and in the engine of copies. Each breaks one guarantee, to prove that a test detects it.
//!
//! They exist only with the feature `planted`, which no released binary has. The environment variable `RELAIS_PLANTED`
//! selects one of them.

/// Returns whether the bug with this name is active.
#[must_use]
pub fn is_planted(name: &str) -> bool {
    planted_name() == name
}

#[cfg(feature = "planted")]
fn planted_name() -> &'static str {
    static PLANTED: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    PLANTED.get_or_init(|| std::env::var("RELAIS_PLANTED").unwrap_or_default())
}

/// Without the feature, no bug is active.
#[cfg(not(feature = "planted"))]
fn planted_name() -> &'static str {
    ""
}
