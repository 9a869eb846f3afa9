//! Fuzz targets for every reader of bytes from outside.
//!
//! Each target takes any bytes and panics if a property does not hold: a value that was read must survive writing and
//! reading, and no data may be lost silently.
//!
//! Two drivers share the targets: `cargo fuzz` with `tests/fuzz`, and the plain test `tests/tests/simulator/fuzz.rs`,
//! which runs the corpus and seeded mutations of it on any toolchain. The driver limits memory: see
//! [`Target::allocation_max`]. Both run a target on a stack of the size that its reader has in a node.

mod journal;
mod mutator;
mod readers;
mod seeds;

pub use mutator::Mutator;

/// The stack of a node's threads. It is the default of Rust, which a node does not change.
const THREAD_STACK_BYTES: usize = 2 << 20;
/// The usual stack of the main thread, which reads the config file.
const MAIN_STACK_BYTES: usize = 8 << 20;

/// A reader accepts or refuses an input. Both outcomes are fine, but a target that refuses its whole corpus tests
/// nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The input was read.
    Taken,
    /// The input was refused, as meaningless bytes must be.
    Refused,
}

impl From<bool> for Outcome {
    fn from(taken: bool) -> Self {
        if taken { Self::Taken } else { Self::Refused }
    }
}

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name, which is also that of its `cargo fuzz` target and of its corpus folder.
    pub name: &'static str,
    /// Reads any bytes, and panics if a property does not hold.
    take: fn(&[u8]) -> Outcome,
    /// The largest single allocation that it may make.
    pub allocation_max: usize,
    /// Its share of the plain test's cases, in percent. Targets that open a database are slow.
    pub share: u32,
    /// Returns the initial corpus, each input with a name.
    pub seeds: fn() -> Vec<(&'static str, Vec<u8>)>,
}

impl Target {
    /// Runs one input.
    ///
    /// # Panics
    /// When a property does not hold. If the stack is too small, the process ends.
    pub fn run(&self, bytes: &[u8]) -> Outcome {
        let stack_bytes = if self.name == "config" { MAIN_STACK_BYTES } else { THREAD_STACK_BYTES };
        let thread = std::thread::Builder::new().name(format!("fuzz {}", self.name)).stack_size(stack_bytes);
        std::thread::scope(|scope| {
            let ended = thread.spawn_scoped(scope, || (self.take)(bytes)).expect("a thread").join();
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// All targets.
pub const TARGETS: [Target; 6] = [
    Target { name: "frames", take: readers::frames, allocation_max: 1 << 20, share: 22, seeds: seeds::frames },
    Target { name: "datagrams", take: readers::datagrams, allocation_max: 1 << 20, share: 22, seeds: seeds::datagrams },
    Target { name: "records", take: readers::records, allocation_max: 8 << 20, share: 24, seeds: seeds::records },
    Target { name: "jobs", take: readers::jobs, allocation_max: 4 << 20, share: 20, seeds: seeds::jobs },
    Target { name: "config", take: readers::config, allocation_max: 8 << 20, share: 11, seeds: seeds::config },
    Target { name: "journal", take: journal::take, allocation_max: 64 << 20, share: 1, seeds: seeds::journal },
];

/// Runs one input.
///
/// # Panics
/// When something does not hold, or no target has that name.
pub fn take(name: &str, bytes: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    target.unwrap_or_else(|| panic!("there is no target {name}")).run(bytes);
}
