//! Fuzz targets for every reader of bytes from outside.
//!
//! Each target takes any bytes and panics if a property does not hold: a value that was read must survive writing and
//! reading, and no data may be lost silently.
//!
//! Two drivers share the targets: `cargo fuzz` with `tests/fuzz`, and the plain test `tests/tests/fuzz.rs`,
//! which runs the corpus and seeded mutations of it on any toolchain. The driver limits memory: see
//! [`Target::allocation_max`]. Both run a target on a stack of the size that its reader has in a node.

mod journal;
mod mutator;
mod project_files;
mod readers;
mod seeds;
mod workflows;

pub use mutator::Mutator;

/// The stack of a node's threads. It is the default of Rust, which a node does not change.
const THREAD_STACK_BYTES: usize = 2 << 20;
/// The usual stack of the main thread, which reads the config file and the files of the command line.
const MAIN_STACK_BYTES: usize = 8 << 20;

/// Inputs, each with a name.
type Seeds = Vec<(&'static str, Vec<u8>)>;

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
    /// How many inputs it gets for each 100 cases of the plain test. Targets that open a database are slow.
    pub share: u32,
    /// Returns the initial corpus, each input with a name.
    pub seeds: fn() -> Seeds,
    /// Words of its language, if it reads text. Random bytes would hardly ever make them.
    pub words: &'static [&'static str],
}

impl Target {
    const fn new(
        name: &'static str,
        take: fn(&[u8]) -> Outcome,
        seeds: fn() -> Seeds,
        allocation_max: usize,
        share: u32,
    ) -> Self {
        Self { name, take, allocation_max, share, seeds, words: &[] }
    }

    const fn with_words(self, words: &'static [&'static str]) -> Self {
        Self { words, ..self }
    }

    /// Runs one input.
    ///
    /// # Panics
    /// When a property does not hold. If the stack is too small, the process ends.
    pub fn run(&self, bytes: &[u8]) -> Outcome {
        let stack_bytes =
            if ["config", "yaml", "crontabs"].contains(&self.name) { MAIN_STACK_BYTES } else { THREAD_STACK_BYTES };
        let thread = std::thread::Builder::new().name(format!("fuzz {}", self.name)).stack_size(stack_bytes);
        std::thread::scope(|scope| {
            let ended = thread.spawn_scoped(scope, || (self.take)(bytes)).expect("a thread").join();
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// All targets.
pub const TARGETS: [Target; 10] = [
    Target::new("frames", readers::frames, seeds::frames, 1 << 20, 22),
    Target::new("datagrams", readers::datagrams, seeds::datagrams, 1 << 20, 22),
    Target::new("records", readers::records, seeds::records, 8 << 20, 24),
    Target::new("jobs", readers::jobs, seeds::jobs, 4 << 20, 20),
    Target::new("config", readers::config, seeds::config, 8 << 20, 11),
    Target::new("journal", journal::take, seeds::journal, 64 << 20, 1),
    // Expressions may make 96 MiB, and the JSON text of a YAML document may have 64 MiB. A buffer grows by doubling.
    Target::new("workflows", workflows::workflow, workflows::workflow_seeds, 192 << 20, 20)
        .with_words(workflows::WORKFLOW_WORDS),
    Target::new("expressions", workflows::expression, workflows::expression_seeds, 192 << 20, 20)
        .with_words(workflows::EXPRESSION_WORDS),
    Target::new("yaml", project_files::yaml, project_files::yaml_seeds, 128 << 20, 10)
        .with_words(project_files::YAML_WORDS),
    Target::new("crontabs", project_files::crontab, project_files::crontab_seeds, 8 << 20, 10)
        .with_words(project_files::CRONTAB_WORDS),
];

/// Runs one input.
///
/// # Panics
/// When something does not hold, or no target has that name.
pub fn take(name: &str, bytes: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    target.unwrap_or_else(|| panic!("there is no target {name}")).run(bytes);
}
