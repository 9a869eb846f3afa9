//! The program under test: all of `relais`, built together with the tests, so that it is never older than they are.
//!
//! It has one more command: `faults` runs the fault tests and prints a table.

mod faults;

use relais_node::program::Program;
use std::process::ExitCode;

/// The same allocator as in the released program.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    match std::env::args_os().nth(1).as_deref().and_then(|word| word.to_str()) {
        Some("faults") => faults::main(),
        _ => Program::new().main(),
    }
}
