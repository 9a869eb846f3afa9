//! Keeps a limited token from the files of other queues. A hash is no secret, so it must not be enough to get the content.
//!
//! Such a token may name a content that a job or schedule of its queues has, or that it has sent within the last hour.

use super::find_match;
use crate::Api;
use crate::http::problem::Problem;
use crate::http::request::Caller;
use crate::queue_access::limited_caller;
use bytes::Bytes;
use relais_core::ledger::JobFilter;
use relais_protocol::jobs::file::{FileHash, FilePiece, JobFile};
use relais_protocol::jobs::file_set;
use relais_protocol::jobs::spec::JobSpec;
use relais_spec::job::hash;
use serde_json::json;
use std::collections::BTreeSet;

/// Returns the proof that a token of the caller's queues has sent a content. It is stored as an empty file without a user, so every
/// node knows it, and it expires like the content.
pub(super) fn proof_of_upload(caller: &Caller, content: FileHash) -> FilePiece {
    let claim = hash(json!([caller.details.queues, content]).to_string().as_bytes());
    // Nobody can find a content that has the inverted hash. So no upload can pass for a proof.
    FilePiece { sha256: FileHash(claim.0.map(|byte| !byte)), size: 0, index: 0, bytes: Bytes::new() }
}

/// Returns those of these contents that the caller may not name.
pub(super) async fn foreign_among(api: &Api, mut contents: BTreeSet<FileHash>) -> Result<BTreeSet<FileHash>, Problem> {
    let Some(caller) = limited_caller() else { return Ok(BTreeSet::new()) };
    contents.retain(|content| api.backend.ledger().file_piece(proof_of_upload(&caller, *content).sha256, 0).is_none());
    if contents.is_empty() {
        return Ok(contents);
    }

    let mut seen_sets = BTreeSet::new();
    let mut is_last = |file: &JobFile| {
        contents.remove(&file.sha256);
        if file.is_set() && !contents.is_empty() && seen_sets.insert(file.sha256) {
            let list = api.backend.ledger().file_content(file.sha256);
            let members = list.and_then(|list| file_set::read(&list).ok());
            for member in members.iter().flatten().filter(|member| member.size > 0) {
                contents.remove(&member.sha256);
            }
        }
        contents.is_empty()
    };

    let of_schedules: Vec<JobFile> =
        api.backend.ledger().schedules().flat_map(|(row, _)| own_files(&caller, &row.schedule.job)).collect();
    if !of_schedules.iter().any(&mut is_last) {
        let filter = JobFilter { queues: caller.details.queues.clone(), ..JobFilter::default() };
        find_match(api, &filter, |job| own_files(&caller, &job.spec).iter().any(&mut is_last)).await?;
    }
    Ok(contents)
}

/// An empty file can claim any hash, so it proves nothing.
fn own_files(caller: &Caller, spec: &JobSpec) -> Vec<JobFile> {
    let own = spec.with_follow_up().filter(|spec| caller.may_use_job(spec));
    own.flat_map(JobSpec::files).filter(|file| file.size > 0).cloned().collect()
}
