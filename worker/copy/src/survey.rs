//! Looks at a whole plan before anything is copied, and refuses one that would lose data.

use crate::error::{Kind, Result};
use crate::listing::Key;
use crate::overlap::Suspects;
use crate::plan::{Pair, Plan};
use crate::store::{Entry, Type};
use relais_formats::{Delete, DeleteMax, check_name};
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Survey {
    /// The files that this shard handles, and their size.
    pub(crate) own_files: u64,
    pub(crate) own_bytes: u64,
    /// Whether two names differ only by case.
    pub(crate) has_case_twins: bool,
    /// Whether the source has a folder that can't be listed.
    pub(crate) is_incomplete: bool,
    pub(crate) suspects: Suspects,
    /// A name that several files of the source would get.
    pub(crate) collision: Option<String>,
    /// The symbolic links, devices and pipes of the source, in small letters.
    links: BTreeSet<String>,
    pub(crate) sources: u64,
    targets: u64,
    /// The files that only the target has.
    pub(crate) extras: u64,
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
            let is_extra = is(&pair.target, Type::File) && pair.source.is_none();
            survey.extras += u64::from(is_extra && !survey.is_below_link(&pair.key));
            if is(&pair.source, Type::Special) {
                survey.links.insert(pair.key.folded.clone());
            }
            survey.is_incomplete |= is(&pair.source, Type::Unreadable);
            survey.has_case_twins |= last.is_some_and(|last| last.folded == pair.key.folded && last != pair.key);
            survey.suspects.add(plan, &pair);
            if pair.collides && check_name(&pair.key.name).is_ok() {
                survey.collision = Some(pair.key.name.clone());
            }
            last = Some(pair.key);
            tokio::task::consume_budget().await;
        }
        Ok(survey)
    }

    /// Returns whether a folder above a file of the target is a link in the source. The source may still have the file.
    pub(crate) fn is_below_link(&self, key: &Key) -> bool {
        key.folded.match_indices('/').any(|(slash, _)| self.links.contains(&key.folded[..slash]))
    }

    /// Checks the deletions of all shards together.
    pub(crate) fn guard(&self, delete: &Delete) -> Result<()> {
        let Self { sources, targets, extras, .. } = *self;
        if sources == 0 && extras > 0 && !delete.allow_empty_source {
            return Err(Kind::Fatal.because(format!(
                "the source is empty, so sync would delete all {extras} files at the destination; check the source, or set \
                 `delete.allow_empty_source`"
            )));
        }
        let allowed = match delete.max {
            DeleteMax::Files(files) => files,
            DeleteMax::Percent(share) => (targets as f64 * share / 100.0) as u64,
        };
        if extras > allowed {
            return Err(Kind::Fatal.because(format!(
                "sync would delete {extras} of the destination's {targets} files, but the limit is {allowed}; check the \
                 source, or increase `delete.max`"
            )));
        }
        Ok(())
    }
}
