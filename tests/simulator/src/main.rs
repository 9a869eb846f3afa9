//! Runs the simulator up to seed `--seeds`. It stores its progress in `sweep.json` of this package, and continues from
//! there after an interruption. Other worlds have their own file: `--world pair` uses `sweep-pair.json`.
//!
//! The exit code is 1 if a seed has a violation, and 2 if the file can't be read.

use relais_simulator::simulator::{Profile, RunStatistics, fingerprint, sweep};
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::time::Instant;

/// The number of seeds between two writes of the progress.
const STEP: u64 = 2_000;

const USAGE: &str =
    "usage: relais-sweep [--world any|pair|leases|journals|outside|sick] [--seeds N] [--threads N] [--file PATH]";

struct Arguments {
    profile: Profile,
    seeds: u64,
    threads: usize,
    file: PathBuf,
}

fn main() -> ExitCode {
    let outcome = parse_arguments().and_then(|arguments| {
        continue_sweep(&arguments).map_err(|error| format!("{}: {error}", arguments.file.display()))
    });
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::from(2)
        }
    }
}

fn parse_arguments() -> Result<Arguments, String> {
    let folder = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| "tests/simulator".to_owned());
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    let mut arguments = Arguments { profile: Profile::Any, seeds: 200_000, threads, file: PathBuf::new() };
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let value = words.next().ok_or(USAGE)?;
        let number = || value.parse::<u64>().map_err(|_| format!("`{value}` is no number; {USAGE}"));
        match word.as_str() {
            "--world" => arguments.profile = Profile::named(&value).ok_or(USAGE)?,
            "--seeds" => arguments.seeds = number()?,
            "--threads" => arguments.threads = number()? as usize,
            "--file" => arguments.file = PathBuf::from(&value),
            _ => return Err(USAGE.to_owned()),
        }
    }
    if arguments.file.as_os_str().is_empty() {
        let name = if arguments.profile == Profile::Any {
            "sweep.json".to_owned()
        } else {
            format!("sweep-{}.json", arguments.profile.name())
        };
        arguments.file = PathBuf::from(folder).join(name);
    }
    Ok(arguments)
}

/// Continues the sweep, and returns whether there is no violation.
fn continue_sweep(arguments: &Arguments) -> std::io::Result<bool> {
    let mut statistics = RunStatistics::open(&arguments.file)?;
    statistics.check_again(arguments.profile);
    let fingerprint = format!("{:016x}", fingerprint(arguments.profile));
    while statistics.seeds < arguments.seeds {
        let count = STEP.min(arguments.seeds - statistics.seeds);
        let began = Instant::now();
        let swept = sweep(arguments.profile, statistics.seeds + 1, count, arguments.threads);
        statistics.add(&swept, &fingerprint);
        statistics.save(&arguments.file)?;
        let pace = count as f64 / began.elapsed().as_secs_f64();
        println!("{} seeds of {}, {pace:.0} a second", statistics.seeds, arguments.seeds);
        for report in swept.violated() {
            println!("{}", report.failure_message());
        }
    }
    statistics.save(&arguments.file)?;
    println!("{statistics}");
    for (seed, seen) in &statistics.violations {
        println!("seed {seed}: {seen}");
        println!(
            "  RELAIS_WORLD={} RELAIS_SEED={seed} cargo test -p relais-simulator -- world::one_seed --nocapture",
            arguments.profile.name()
        );
    }
    Ok(statistics.violations.is_empty())
}
