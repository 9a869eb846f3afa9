//! The steps of the stored workflows: `build` keeps a file, which `test` and then `ship` must get.
//!
//! Each attempt writes another content, so a file tells which execution it comes from.

use crate::rng::Rng;
use crate::simulator::node::epilogue::Epilogue;
use crate::simulator::node::worker::{BY_CHANCE, Script};
use crate::simulator::records;
use bytes::Bytes;
use relais_checkers::Violation;
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::file::{DEFAULT_MODE, JobFile};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::StartOrder;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::workflows::workflow::{RunChange, step_ids};
use relais_spec::job::hash;
use serde_json::{Value, json};

const BUILD: &str = "build";
const TEST: &str = "test";
const SHIP: &str = "ship";
const PATH: &str = "package";

/// Returns the field `steps`. The test fails by chance, which makes alerts.
pub(super) fn steps(rng: &mut Rng) -> Value {
    let mut script = |fails| Script { ms: rng.range(5, 400), fails, sigterm_delay_ms: 5, exit_code: 1 }.payload();
    json!({
        BUILD: {"run": script(0), "keep": [PATH]},
        TEST: {"run": script(BY_CHANCE), "needs": [BUILD]},
        SHIP: {"run": script(0), "needs": [TEST]},
    })
}

/// Returns the file that an attempt writes, and its content.
fn file_of(job: JobId, fence: Fence) -> (JobFile, Bytes) {
    let content = Bytes::from(format!("built by {job}/{fence}"));
    let file =
        JobFile { path: PATH.to_owned(), mode: DEFAULT_MODE, size: content.len() as u64, sha256: hash(&content) };
    (file, content)
}

/// Returns what an attempt commits if its order tells it to keep the file, like `node/src/jobs/files.rs`.
pub(super) fn epilogue(order: &StartOrder) -> Option<Epilogue> {
    if JobRole::of_order(&order.fields).step()?.keep != [PATH] {
        return None;
    }
    let (file, content) = file_of(order.job, order.fence);

    let mut records = records::file_pieces(file.sha256, &content);
    if !is_planted("kept-files-not-listed") {
        records.push(Record::FilesKept(order.job, order.fence, vec![file]));
    }
    Some(Epilogue { proposals: [records].into(), tries_again: true })
}

/// Checks that a later step gets the file of the attempt by which `build` has succeeded.
pub(crate) fn check_decision(ledger: &Ledger, record: &Record, outcome: &Outcome) -> Option<Violation> {
    let Record::Run(record) = record else { return None };
    let RunChange::Job(submit) = &record.change else { return None };
    let run = ledger.job(record.run)?;

    let job_of = |step| step_ids(run.id, run.round_of(step), step).1;
    if *outcome != Outcome::Done || ![TEST, SHIP].map(job_of).contains(&submit.id) {
        return None;
    }

    let build = ledger.job(job_of(BUILD))?;
    let (expected, content) = file_of(build.id, build.ended_by?);
    let given: Vec<_> = submit.spec.files().iter().map(|file| ledger.file_piece(file.sha256, 0)).collect();
    let is_right = submit.spec.files() == [expected] && given == [Some(content.clone())];
    (!is_right).then(|| Violation {
        property: "kept-files-arrive",
        seen: format!("{} of the run {} gets {given:?}, not {content:?}", submit.id, run.id),
    })
}

/// Checks that the files which jobs have kept or got are still stored, after all snapshots and merges.
pub(crate) fn check_stored(ledger: &Ledger, jobs: &[Job]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for job in jobs {
        for file in job.spec.needed_files().into_keys() {
            // Each file of the simulator fits into one piece.
            if ledger.file_piece(file, 0).is_none_or(|content| hash(&content) != file) {
                let seen = format!("{} needs {file}, which is not stored", job.id);
                violations.push(Violation { property: "kept-files-are-stored", seen });
            }
        }
    }
    violations
}
