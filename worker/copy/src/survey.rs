//! Looks at a whole plan before anything is copied, and refuses one that would lose data.

use crate::ends::Ends;
use crate::error::{Error, Kind, Result, if_present};
use crate::listing::Key;
use crate::plan::{self, Pair, Plan};
use crate::store::{Entry, Type};
use bytes::Bytes;
use relais_copy_spec::{Delete, DeleteMax, check_name};

#[derive(Default)]
pub(crate) struct Survey {
    /// The files that this shard handles, and their size.
    pub(crate) own_files: u64,
    pub(crate) own_bytes: u64,
    /// Whether two names differ only by case.
    pub(crate) has_case_twins: bool,
    /// Whether the source has a folder that can't be listed.
    pub(crate) is_incomplete: bool,
    /// Whether both ends have a file with the same path.
    pub(crate) has_common_files: bool,
    /// A name that several files of the source would get.
    pub(crate) collision: Option<String>,
    sources: u64,
    targets: u64,
    /// The files that only the target has.
    extras: u64,
}

impl Survey {
    pub(crate) async fn of(plan: &Plan, is_own: impl Fn(&Pair) -> bool) -> Result<Self> {
        let (mut survey, mut last) = (Self::default(), None::<Key>);
        let is = |entry: &Option<Entry>, kind| entry.as_ref().is_some_and(|entry| entry.kind == kind);
        for pair in plan.pairs()? {
            let pair = pair?;
            if let Some(source) = pair.source.as_ref().filter(|_| is_own(&pair)) {
                survey.own_files += 1;
                survey.own_bytes += source.size;
            }
            survey.sources += u64::from(is(&pair.source, Type::File));
            survey.targets += u64::from(is(&pair.target, Type::File));
            survey.extras += u64::from(is(&pair.target, Type::File) && pair.source.is_none());
            survey.is_incomplete |= is(&pair.source, Type::Unreadable);
            survey.has_case_twins |= last.is_some_and(|last| last.folded == pair.key.folded && last != pair.key);
            if let Some(source) = &pair.source
                && pair.target.is_some()
            {
                survey.has_common_files |= source.name[plan.source_folder.len()..].to_lowercase() == pair.key.folded;
            }
            if pair.collides && check_name(&pair.key.name).is_ok() {
                survey.collision = Some(pair.key.name.clone());
            }
            last = Some(pair.key);
            tokio::task::consume_budget().await;
        }
        Ok(survey)
    }

    /// Checks the deletions of all shards together.
    pub(crate) fn guard(&self, delete: &Delete) -> Result<()> {
        let Self { sources, targets, extras, .. } = *self;
        if sources == 0 && extras > 0 && !delete.allow_empty_source {
            return Err(Kind::Fatal.because(format!(
                "the source is empty, so sync would delete all {extras} files of the target; check the source, or set \
                 `delete.allow_empty_source`"
            )));
        }
        let allowed = match delete.max {
            DeleteMax::Files(files) => files,
            DeleteMax::Percent(share) => (targets as f64 * share / 100.0) as u64,
        };
        if extras > allowed {
            return Err(Kind::Fatal.because(format!(
                "sync would delete {extras} of the target's {targets} files, but may delete only {allowed}; check the \
                 source, or raise `delete.max`"
            )));
        }
        Ok(())
    }
}

/// Writes an empty file with the name `marker` to the target, and removes it again. Returns whether the target ignores
/// case. Fails if the file shows up in the source: two connections can lead to one folder.
pub(crate) async fn probe(ends: &Ends, plan: &Plan, marker: &str) -> Result<bool> {
    let name = format!("{}{marker}", plan.target_folder);
    ends.target.put(&name, &Entry::default(), Bytes::new(), &ends.writing).await.map_err(Error::of_target)?;
    let in_capitals = ends.target.stat(&format!("{}{}", plan.target_folder, marker.to_uppercase())).await;
    let in_source = match &ends.source_store {
        Some(store) => if_present(store.stat(&format!("{}{marker}", plan.source_folder)).await),
        None => Ok(None),
    };
    ends.target.delete(&name).await.map_err(Error::of_target)?;
    if in_source.map_err(Error::of_source)?.is_some() {
        return Err(plan::overlap());
    }
    Ok(if_present(in_capitals).map_err(Error::of_target)?.is_some())
}
