//! Names the program that a job runs, without its arguments.

use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::nodes::failure_streak::ProgramHash;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

/// Returns the image, the program and the script of a payload, such as `python3 load.py`.
pub(in crate::ledger) fn program_name(payload: &Value) -> String {
    let command = &payload["command"];
    let is_file = |word: &&str| word.contains('.') && word.chars().all(|c| c.is_alphanumeric() || "./_".contains(c));
    let words = [payload["image"].as_str(), command[0].as_str(), command[1].as_str().filter(is_file)];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// A kind of job that runs no command counts as one program.
pub(in crate::ledger) fn program_hash(spec: &JobSpec) -> ProgramHash {
    if spec.kind().runs_program()
        && let Ok(payload) = serde_json::from_str(&spec.payload)
    {
        return ProgramHash(xxh3_64(program_name(&payload).as_bytes()));
    }
    ProgramHash(xxh3_64(spec.kind.as_bytes()))
}

/// Returns whether the result of one job says something about the other: both have the same payload, or run the same program.
pub(in crate::ledger) fn is_same_work(one: &JobSpec, other: &JobSpec) -> bool {
    let program = |spec: &JobSpec| {
        let payload: Value = serde_json::from_str(&spec.payload).ok().filter(|_| spec.kind().runs_program())?;
        Some((program_name(&payload), inline_script(&payload).cloned()))
    };
    let runs_same_program = || program(one).is_some_and(|program_of_one| Some(program_of_one) == program(other));
    one.kind == other.kind && (one.payload == other.payload || runs_same_program())
}

/// Returns the script of a command like `sh -c SCRIPT` or `bash -euc SCRIPT`. The interpreter says nothing about the work.
fn inline_script(payload: &Value) -> Option<&Value> {
    let is_flag = |word: &str| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
    payload["command"].as_array()?.iter().skip_while(|word| !word.as_str().is_some_and(is_flag)).nth(1)
}
