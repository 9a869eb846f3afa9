//! Names the program that a job runs, without its arguments.

use relais_protocol::failure_streak::ProgramHash;
use relais_protocol::spec::JobSpec;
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
