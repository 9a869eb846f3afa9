//! `faults [F1 F7 …] [--runs 5]` runs the fault tests, all of them by default, and prints a table. `faults --rounds
//! 300` kills random nodes 300 times instead; `faults --damage 200 [--seed 1]` damages the store of a stopped node 200
//! times.
//!
//! The exit code is 1 if a fault failed.

use relais_tests::faults::damaged_journal;
use relais_tests::faults::{FAULTS, Fault, FaultReport, find, random_kills, row, table};
use std::process::ExitCode;

/// The default number of runs of each fault.
const RUNS: usize = 5;
const USAGE: &str = "usage: faults [F1 F7 …] [--runs N] | faults --rounds N | faults --damage N [--seed N]";

struct Arguments {
    faults: Vec<&'static Fault>,
    runs: usize,
    rounds: Option<usize>,
    damage: Option<usize>,
    seed: u64,
}

fn number(flag: &str, given: Option<String>) -> Result<usize, String> {
    let number = given.and_then(|text| text.parse().ok()).filter(|number| *number > 0);
    number.ok_or_else(|| format!("{flag} needs a number from 1 on"))
}

fn parse_arguments(mut args: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments { faults: Vec::new(), runs: RUNS, rounds: None, damage: None, seed: 1 };
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--runs" => arguments.runs = number(&arg, args.next())?,
            "--rounds" => arguments.rounds = Some(number(&arg, args.next())?),
            "--damage" => arguments.damage = Some(number(&arg, args.next())?),
            "--seed" => arguments.seed = number(&arg, args.next())? as u64,
            _ => arguments.faults.push(find(&arg).ok_or_else(|| format!("there is no fault {arg}"))?),
        }
    }
    if arguments.faults.is_empty() {
        arguments.faults = FAULTS.iter().collect();
    }
    Ok(arguments)
}

pub(crate) fn main() -> ExitCode {
    let arguments = match parse_arguments(std::env::args().skip(2)) {
        Ok(arguments) => arguments,
        Err(why) => {
            eprintln!("{why}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    if let Some(count) = arguments.damage {
        let report = damaged_journal::rounds(count, arguments.seed);
        println!("\n{report}");
        return if report.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let rows: Vec<FaultReport> = match arguments.rounds {
        Some(count) => vec![random_kills(count)],
        None => arguments.faults.iter().map(|fault| row(fault, arguments.runs)).collect(),
    };
    println!("\n{}", table(&rows));
    for row in &rows {
        row.failures().iter().for_each(|why| println!("FAILED {}: {why}", row.id()));
    }
    if rows.iter().all(FaultReport::is_good) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
