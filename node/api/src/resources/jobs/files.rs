//! Submits jobs with files: first the files that are not stored yet, then the jobs. Refuses jobs that not every node of
//! the cluster can run.

use super::stored_files::{check_sets, foreign_files};
use crate::Api;
use crate::commit::{check_feature, commit_all, commit_or_fail};
use crate::http::problem::Problem;
use crate::resources::jobs::secrets;

use relais_protocol::fields::field;
use relais_protocol::jobs::file::{FileHash, cut};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::record::{Committed, Outcome, Record, Refusal};
use relais_spec::job::{NewFile, are_same_files};

use std::collections::BTreeMap;

/// Seals and commits records that submit jobs with these files, as [`commit_all`] does.
pub(crate) async fn commit_with_files(
    api: &Api,
    mut records: Vec<Record>,
    files: &[NewFile],
) -> Result<Committed, Problem> {
    secrets::seal(api, &mut records).await?;
    commit_sealed(api, records, files).await
}

/// Like [`commit_with_files`], for records that are sealed already.
pub(crate) async fn commit_sealed(api: &Api, records: Vec<Record>, files: &[NewFile]) -> Result<Committed, Problem> {
    check_sets(api, files).await?;
    let foreign = foreign_files(api, files).await?;
    if foreign.is_empty() {
        return commit_allowed(api, records, files).await;
    }
    // The answer is the same as for a file that is not stored, so it does not tell what other queues have.
    let needs_foreign = |spec: &JobSpec| spec.needed_files().keys().any(|hash| foreign.contains(hash));
    let is_refused = |record: &Record| matches!(record, Record::Run(_)) || record.new_job().is_some_and(needs_foreign);
    let refused: Vec<bool> = records.iter().map(is_refused).collect();
    let allowed: Vec<Record> = records.into_iter().filter(|record| !is_refused(record)).collect();
    let mut committed = match allowed.is_empty() {
        true => Committed { index: api.backend.ledger().applied(), outcomes: Default::default() },
        false => commit_allowed(api, allowed, files).await?,
    };
    let mut outcomes = std::mem::take(&mut committed.outcomes.each).into_iter();
    let outcome = |is_refused| if is_refused { Some(Outcome::Refused(Refusal::FileMissing)) } else { outcomes.next() };
    committed.outcomes.each = refused.into_iter().filter_map(outcome).collect();
    Ok(committed)
}

/// Gives a new job the list of a stored one, if both name the same files. Version 0.7.0 had no sets, and a service must not
/// restart only because its folder is a set now.
pub(crate) fn keep_list_if_same(stored: &JobSpec, new: &mut JobSpec) {
    if !stored.files().is_empty() && are_same_files(stored.files(), new.files()) {
        new.fields.set(field::Files(stored.files().to_vec()));
    }
}

/// Refuses jobs with fields that some nodes don't know yet.
pub(crate) fn check_features(api: &Api, records: &[Record]) -> Result<(), Problem> {
    for spec in records.iter().filter_map(Record::new_job).flat_map(JobSpec::with_follow_up) {
        for field in spec.fields.iter() {
            check_feature(api, field.feature(), &format!("/{}", field.name()))?;
        }
        for field in spec.options().requires.fields.iter() {
            check_feature(api, field.feature(), &format!("/requires/{}", field.name()))?;
        }
    }
    Ok(())
}

async fn commit_allowed(api: &Api, records: Vec<Record>, files: &[NewFile]) -> Result<Committed, Problem> {
    check_features(api, &records)?;
    if files.is_empty() {
        return commit_all(api, records).await;
    }
    // A node without a ledger does not know which files are stored. The first attempt to commit the jobs tells.
    if api.backend.has_ledger() {
        store(api, files, false).await?;
    }
    let committed = commit_all(api, records.clone()).await?;
    if !committed.outcomes.each.contains(&Outcome::Refused(Refusal::FileMissing)) {
        return Ok(committed);
    }
    // A file was deleted with its last job, and this node did not know it yet. The records can be repeated, because
    // they have ids.
    store(api, files, true).await?;
    commit_all(api, records).await
}

/// Stores the files whose content the client sent; without `all`, only those that this node does not know.
async fn store(api: &Api, files: &[NewFile], all: bool) -> Result<(), Problem> {
    let pieces: Vec<Record> = {
        let ledger = api.backend.ledger();
        let is_needed = |new: &&NewFile| all || !ledger.has_file(new.file.sha256, new.file.size);
        let contents = files.iter().filter(is_needed).filter_map(|new| Some((new.file.sha256, new.content.as_ref()?)));
        let distinct: BTreeMap<FileHash, _> = contents.collect();
        let pieces = distinct.into_iter().flat_map(|(hash, content)| cut(hash, content));
        pieces.map(|piece| Record::FilePiece(Box::new(piece))).collect()
    };
    if pieces.is_empty() {
        return Ok(());
    }
    commit_or_fail(api, pieces).await.map(drop)
}
