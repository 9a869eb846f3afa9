//! Keeps a limited token from the files of other queues.

use super::find_match;
use crate::Api;
use crate::http::problem::Problem;
use crate::queue_access::limited_caller;
use relais_core::ledger::JobFilter;
use relais_protocol::file::FileHash;
use relais_protocol::spec::JobSpec;
use relais_spec::job::NewFile;
use std::collections::BTreeSet;

/// Returns the files that a request names only by their hash, although no job or schedule of the caller's queues has
/// them. A hash is no secret, so it must not be enough to get the content.
pub(super) async fn foreign_files(api: &Api, files: &[NewFile]) -> Result<BTreeSet<FileHash>, Problem> {
    let Some(caller) = limited_caller() else { return Ok(BTreeSet::new()) };
    let mut foreign: BTreeSet<FileHash> =
        files.iter().filter(|new| new.content.is_none() && new.file.size > 0).map(|new| new.file.sha256).collect();
    for sent in files.iter().filter(|new| new.content.is_some()) {
        foreign.remove(&sent.file.sha256);
    }
    if foreign.is_empty() {
        return Ok(foreign);
    }
    let mut has_found_all = |spec: &JobSpec| {
        let own = spec.with_follow_up().filter(|spec| caller.may_use_job(spec));
        for file in own.flat_map(JobSpec::files).filter(|file| file.size > 0) {
            foreign.remove(&file.sha256);
        }
        foreign.is_empty()
    };
    let are_in_schedules = api.backend.ledger().schedules().any(|(row, _)| has_found_all(&row.schedule.job));
    if !are_in_schedules {
        let filter = JobFilter { queues: caller.details.queues.clone(), ..JobFilter::default() };
        find_match(api, &filter, |job| has_found_all(&job.spec)).await?;
    }
    Ok(foreign)
}
