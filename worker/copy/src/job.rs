//! Applies the mode and the policies of a copy to each file.

use crate::ends::Ends;
use crate::error::{Error, Kind, Result, if_present};
use crate::plan::{Pair, Plan};
use crate::report::{Action, Outcome, Stage};
use crate::store::{Entry, Proof, Type, as_folder, short_hash};
use crate::survey::{self, Survey};
use crate::transfer::Transfer;
use futures::{StreamExt, TryStreamExt, stream};
use relais_copy_spec::{CopySpec, CopyTask, Existing, Layout, Mode, Verify, check_name, expand};
use std::cell::{Cell, RefCell};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) struct Job<'a> {
    task: &'a CopyTask,
    spec: &'a CopySpec,
    ends: &'a Ends,
    transfer: Transfer<'a>,
    /// The files that the `skip` policy has passed over.
    skipped: Cell<u32>,
    first_failure: RefCell<Option<Error>>,
}

impl<'a> Job<'a> {
    pub(crate) fn new(task: &'a CopyTask, spec: &'a CopySpec, ends: &'a Ends, transfer: Transfer<'a>) -> Self {
        Self { task, spec, ends, transfer, skipped: Cell::new(0), first_failure: RefCell::new(None) }
    }

    pub(crate) fn writes(&self) -> bool {
        !self.spec.dry_run && self.spec.mode != Mode::Check
    }

    pub(crate) async fn run(&self) -> Result<()> {
        let (plan, survey) = self.transfer.timed(Stage::List, self.prepare()).await?;
        let report = self.transfer.report;
        report.borrow_mut().files.listed = survey.own_files;
        report.borrow_mut().bytes_total = survey.own_bytes;
        if self.spec.mode == Mode::Sync && !survey.is_incomplete {
            survey.guard(&self.spec.delete)?;
        }
        self.each(&plan, |number, pair| self.handle(&plan, number, pair)).await?;
        self.transfer.at_target(Stage::Write, self.ends.target.flush()).await?;
        if let Some(error) = self.first_failure.take() {
            let failed = report.borrow().files.failed;
            return Err(error.about(&format!("{failed} of {} files failed", survey.own_files)));
        }
        if self.spec.mode == Mode::Sync && survey.is_incomplete {
            report.borrow_mut().warning = Some("nothing was deleted, because a folder of the source can't be listed");
        } else if matches!(self.spec.mode, Mode::Sync | Mode::Check) {
            self.each(&plan, |_, pair| self.handle_extra(&plan, pair)).await?;
        }
        match report.borrow().files.different {
            0 => Ok(()),
            different => Err(Kind::Fatal.because(format!(
                "{different} of {} files differ or are missing in the target; the job's output lists them",
                survey.own_files
            ))),
        }
    }

    async fn prepare(&self) -> Result<(Plan, Survey)> {
        let moves = self.spec.mode == Mode::Move;
        let is_alone = self.task.shard_count == 1 && self.transfer.checkpoint.borrow().resumes().is_none();
        let mut plan = Plan::make(self.ends, self.spec, moves && !is_alone).await?;
        let mut survey = Survey::of(&plan, |pair| self.is_own(pair)).await?;
        if self.writes() && (survey.has_case_twins || (moves && survey.has_common_files)) {
            let owner = short_hash(&format!("{} {}", self.task.job_id, self.task.shard_index));
            plan.ignores_case =
                survey::probe(self.ends, &plan, &format!(".relais-{owner}-probe-{}.partial", self.task.fence)).await?;
            if plan.ignores_case {
                survey = Survey::of(&plan, |pair| self.is_own(pair)).await?;
            }
        }
        // After one of them is moved, a later attempt would overwrite it with the next.
        if moves && let Some(name) = &survey.collision {
            return Err(
                Kind::Fatal.because(format!("several files would move to \"{name:.200}\"; rename or exclude them"))
            );
        }
        Ok((plan, survey))
    }

    /// Does `work` for the pairs of this shard, several at a time. They begin in their order.
    async fn each<F: Future<Output = Result<()>>>(&self, plan: &Plan, work: impl Fn(usize, Pair) -> F) -> Result<()> {
        let one = async |(number, pair): (usize, Result<Pair>)| {
            let pair = pair?;
            if self.is_own(&pair) {
                work(number, pair).await?;
            }
            tokio::task::consume_budget().await;
            Ok(())
        };
        stream::iter(plan.pairs()?.enumerate())
            .map(one)
            .buffer_unordered(self.spec.limits.files as usize)
            .try_collect()
            .await
    }

    /// Returns whether a pair belongs to this shard and lies in the window `modified`.
    fn is_own(&self, pair: &Pair) -> bool {
        let is_inside = |time| self.spec.filter.window(self.task).contains(&time);
        xxh3_64(pair.key.folded.as_bytes()) % u64::from(self.task.shard_count) == u64::from(self.task.shard_index)
            && pair.source.as_ref().and_then(|source| source.modified).is_none_or(is_inside)
    }

    /// Handles a file of the source. An error ends the attempt; a problem of this file alone does not.
    async fn handle(&self, plan: &Plan, number: usize, pair: Pair) -> Result<()> {
        let Some(source) = &pair.source else { return Ok(()) };
        let path =
            source.name.strip_prefix(&plan.source_folder).filter(|path| !path.is_empty()).unwrap_or(&pair.key.name);
        self.transfer.checkpoint.borrow_mut().begin(number, &pair.key.name);
        let outcome = match self.decide(plan, &pair, source, path).await {
            Ok(outcome) => outcome,
            Err(error) => self.tolerate(error, path, source.size)?,
        };
        let is_done = outcome.error.is_none() && outcome.action != Action::Different;
        self.transfer.checkpoint.borrow_mut().end(number, is_done);
        self.transfer.report.borrow_mut().record(path, &outcome);
        Ok(())
    }

    fn tolerate(&self, error: Error, path: &str, bytes: u64) -> Result<Outcome> {
        let mut told = error.clone().about(&format!("\"{path:.200}\""));
        let (action, reason) = match error.kind.skip_reason() {
            Some((reason, word)) if self.spec.skip.when.contains(&reason) => {
                self.skipped.set(self.skipped.get() + 1);
                if let Some(max) = self.spec.skip.max.filter(|max| self.skipped.get() > *max) {
                    return Err(told.about(&format!("more than {max} files were skipped (`skip.max`)")));
                }
                (Action::Skipped, word)
            }
            Some((_, word)) => {
                told.message += &format!(", or add \"{word}\" to `skip.when`");
                (Action::Failed, word)
            }
            None if error.kind == Kind::Conflict => (Action::Failed, "conflict"),
            None => return Err(told),
        };
        if action == Action::Failed {
            self.first_failure.borrow_mut().get_or_insert(told);
        }
        Ok(Outcome { error: Some(error.message), ..action.because(reason, bytes) })
    }

    async fn decide(&self, plan: &Plan, pair: &Pair, source: &Entry, path: &str) -> Result<Outcome> {
        match source.kind {
            Type::Special => return Ok(Action::Skipped.because("not_a_file", source.size)),
            Type::Unreadable => {
                return Err(Kind::Forbidden.because("the folder may not be listed; grant access to it"));
            }
            Type::File | Type::Folder => {}
        }
        let name = format!("{}{}", plan.target_folder, pair.key.name);
        check_name(if source.name.is_empty() { path } else { &source.name })
            .and_then(|()| self.ends.target.check_name(&name))
            .and(if pair.collides { Err("is the same in the target as that of another file") } else { Ok(()) })
            .map_err(|problem| Kind::BadName.because(format!("the name {problem}; rename the file")))?;
        if self.spec.mode == Mode::Check {
            return self.check(pair, source).await;
        }
        if pair.target.is_some() && self.spec.existing == Existing::Skip {
            return Ok(Action::Skipped.because("exists", source.size));
        }
        let mut file = source.clone();
        let outcome = match &pair.target {
            Some(target) if self.is_same(pair, source, target).await? => Action::Same.of(file.size),
            Some(_) if self.spec.existing == Existing::Refuse => {
                return Err(Kind::Conflict
                    .because("the target has another file with this name; remove it, or change `existing`"));
            }
            _ if self.spec.dry_run => Action::Copied.of(file.size),
            _ => {
                let verified = Some(Box::pin(self.transfer.copy(&mut file, &name)).await?);
                Outcome { verified, ..Action::Copied.of(file.size) }
            }
        };
        if self.spec.mode == Mode::Move {
            self.delete_source(&file).await?;
            self.transfer.report.borrow_mut().files.deleted += 1;
        }
        Ok(outcome)
    }

    async fn is_same(&self, pair: &Pair, source: &Entry, target: &Entry) -> Result<bool> {
        let was_done = self.transfer.checkpoint.borrow().was_done(&pair.key, source.modified);
        if (source.kind, source.size) != (target.kind, target.size)
            || (self.spec.existing == Existing::Overwrite && !was_done)
        {
            return Ok(false);
        }
        // Times are not enough to delete the source, to tell two merges apart, or to fail the job.
        let compares = self.spec.mode == Mode::Move || self.spec.layout == Layout::Merge;
        if !compares && self.transfer.at_target(Stage::List, self.ends.target.is_copy(target, source)).await? {
            return Ok(true);
        }
        Ok((compares || self.spec.existing == Existing::Refuse) && self.transfer.is_equal(source, target).await?)
    }

    async fn check(&self, pair: &Pair, source: &Entry) -> Result<Outcome> {
        let differs = |reason| Ok(Action::Different.because(reason, source.size));
        let Some(target) = pair.target.as_ref().filter(|target| target.kind == Type::File) else {
            return differs("missing");
        };
        if source.size != target.size {
            return differs("size");
        }
        let proof = if self.spec.verify == Verify::Size { Proof::Size } else { Proof::ReadBack };
        let was_done = self.transfer.checkpoint.borrow().was_done(&pair.key, source.modified.max(target.modified));
        if proof == Proof::ReadBack && !was_done && !self.transfer.is_equal(source, target).await? {
            return differs("content");
        }
        Ok(Outcome { verified: Some(proof), ..Action::Same.of(source.size) })
    }

    async fn delete_source(&self, copied: &Entry) -> Result<()> {
        let Some(store) = self.ends.source_store.as_ref().filter(|_| self.writes()) else { return Ok(()) };
        self.transfer.at_target(Stage::Write, self.ends.target.flush()).await?;
        match if_present(store.stat(&copied.name).await).map_err(Error::of_source)? {
            Some(now) if now.is_version_of(copied) => store.delete(&copied.name).await.map_err(Error::of_source),
            Some(_) => Err(Error::changed()),
            None => Ok(()),
        }
    }

    /// Handles a file that only the target has.
    async fn handle_extra(&self, plan: &Plan, pair: Pair) -> Result<()> {
        let Pair { key, source: None, target: Some(mut file @ Entry { kind: Type::File, .. }), .. } = pair else {
            return Ok(());
        };
        if self.writes() {
            let deleted = self.delete_extra(&plan.target_folder, &key.name, &mut file).await;
            if_present(deleted).map_err(|error| error.about(&format!("\"{:.200}\" can't be deleted", key.name)))?;
        }
        let action = if self.spec.mode == Mode::Check { Action::Extra } else { Action::Deleted };
        self.transfer.report.borrow_mut().record(&key.name, &action.of(file.size));
        Ok(())
    }

    async fn delete_extra(&self, folder: &str, name: &str, file: &mut Entry) -> Result<()> {
        let target = &*self.ends.target;
        if let Some(trash) = &self.spec.delete.keep_in {
            let kept = format!("{folder}{}{name}", as_folder(&expand(trash, self.task.submitted_at)));
            let within = Transfer { source: target, reading: &self.ends.writing, ..self.transfer };
            Box::pin(within.copy(file, &kept)).await?;
            target.flush().await?;
        }
        target.delete(&file.name).await?;
        target.prune(folder, &file.name).await;
        Ok(())
    }
}
