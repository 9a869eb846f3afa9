//! Sweeps of both simulators, and the visit of the election model.

mod model;
mod reconciling;
mod replicas;
mod world;

/// Returns the number in an environment variable, if it is set.
fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is `{text}`, which is no number")))
}

fn is_long() -> bool {
    number("RELAIS_LONG") == Some(1)
}

/// Returns the number in an environment variable, or else the number for this kind of run.
fn seed_count(variable: &str, quick: u64, long: u64) -> u64 {
    number(variable).unwrap_or(if is_long() { long } else { quick })
}

fn threads() -> usize {
    std::thread::available_parallelism().map_or(2, usize::from)
}
