//! Applies the mode and the policies of a copy to each file.

use crate::complete::{COMPLETE_AGE_MS, time_to_watch};
use crate::ends::Ends;
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::overlap::Probe;
use crate::plan::{Pair, Plan};
use crate::reading::{ReadFiles, Recorder, UNREAD, require_version};
use crate::report::{Action, Outcome, Stage};
use crate::seen::{FULL, Seen};
use crate::store::{Entry, Proof, Type, as_folder};
use crate::survey::Survey;
use crate::transfer::Transfer;
use futures::{StreamExt, TryStreamExt, stream};
use relais_formats::{CopySpec, CopyTask, Existing, Layout, Mode, Moment, OwnFiles, SEEN_VARIABLE, Verify, check_name};
use relais_planted::is_planted;
use relais_protocol::time::UnixMs;
use std::cell::{Cell, RefCell};
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64;

const CHANGING: &str = "changing";

pub(crate) struct Job<'a> {
    task: &'a CopyTask,
    spec: &'a CopySpec,
    ends: &'a Ends,
    transfer: Transfer<'a>,
    /// The files that the `skip` policy has passed over.
    skipped: Cell<u32>,
    first_failure: RefCell<Option<Error>>,
    listed_at: Cell<Instant>,
    /// It is there once all files are listed, if the schedule remembers them.
    seen: RefCell<Option<Seen>>,
    read_earlier: ReadFiles<'a>,
    recorder: Recorder,
}

impl<'a> Job<'a> {
    pub(crate) fn new(task: &'a CopyTask, spec: &'a CopySpec, ends: &'a Ends, transfer: Transfer<'a>) -> Result<Self> {
        Ok(Self {
            task,
            spec,
            ends,
            transfer,
            skipped: Cell::new(0),
            first_failure: RefCell::new(None),
            listed_at: Cell::new(Instant::now()),
            seen: RefCell::new(None),
            read_earlier: ReadFiles::of(&task.readings)?,
            recorder: Recorder::of(task),
        })
    }

    pub(crate) fn writes(&self) -> bool {
        !self.spec.dry_run && self.spec.mode != Mode::Check
    }

    pub(crate) async fn run(&self) -> Result<()> {
        let (plan, survey) = self.transfer.timed(Stage::List, self.prepare()).await?;
        let report = self.transfer.report;
        report.borrow_mut().files.listed = survey.own_files;
        report.borrow_mut().bytes_total = survey.own_bytes;
        if self.spec.mode == Mode::Check && survey.sources == 0 {
            return Err(Kind::Fatal.because(
                "the source contains no files, so there is nothing to compare; check its path, its mount and the patterns",
            ));
        }
        self.each(&plan, |number, pair| self.handle(&plan, number, pair)).await?;
        self.transfer.at_target(Stage::Write, self.ends.target.flush()).await?;
        if let Some(error) = self.first_failure.take() {
            let failed = report.borrow().files.failed;
            return Err(error.about(&format!("{failed} of {} files failed", survey.own_files)));
        }
        if self.spec.mode == Mode::Sync && survey.is_incomplete {
            report.borrow_mut().warnings.insert("nothing was deleted, because a source directory couldn't be listed");
        } else if matches!(self.spec.mode, Mode::Sync | Mode::Check) {
            self.each(&plan, |_, pair| self.handle_extra(&plan, &survey, pair)).await?;
        }
        match report.borrow().files.different {
            0 => self.save_reading(),
            different => Err(Kind::Fatal.because(format!(
                "{different} of {} files differ or are missing at the destination; see the job's output for the list",
                survey.own_files
            ))),
        }
    }

    fn save_reading(&self) -> Result<()> {
        self.ends.merged_files.iter().for_each(|file| self.recorder.add(file));
        let goes_by_time = self.seen.borrow().is_none();
        self.recorder.save(if goes_by_time { self.spec.filter.window(self.task).start } else { UnixMs(0) })
    }

    /// Tells the node which files the schedule has taken now. An attempt that has failed may have taken some, too.
    pub(crate) fn save_seen(&self, has_succeeded: bool) -> Result<()> {
        let Some(seen) = self.seen.take().filter(|_| self.writes()) else { return Ok(()) };
        if seen.is_full() {
            self.transfer.report.borrow_mut().warnings.insert(FULL);
        }
        let text = seen.encode(has_succeeded);
        if self.task.seen.as_ref() == Some(&text) {
            Ok(())
        } else {
            host::write_text(SEEN_VARIABLE, &text).map_err(Error::scratch)
        }
    }

    async fn prepare(&self) -> Result<(Plan, Survey)> {
        let moves = self.spec.mode == Mode::Move;
        let is_alone = self.task.shard_count == 1 && self.transfer.checkpoint.borrow().resumes().is_none();
        let mut plan = Plan::make(self.ends, self.spec, moves && !is_alone).await?;
        self.listed_at.set(Instant::now());
        if let Some(mut seen) = Seen::of(self.task, self.spec)? {
            for pair in plan.pairs()? {
                if let Some(file) = pair?.source {
                    seen.keep_if_taken(&file);
                    // An earlier run may have copied the file, and then failed before it could move it.
                    if seen.was_taken(&file) {
                        self.recorder.add(&file);
                    }
                }
                tokio::task::consume_budget().await;
            }
            self.seen.replace(Some(seen));
        }
        let mut survey = Survey::of(&plan, |pair| self.is_own(pair)).await?;
        if self.writes() && survey.has_case_twins && !plan.is_upload_only {
            let ignores_case = Probe::new(self.ends, &plan, self.task).target_ignores_case().await;
            plan.ignores_case = ignores_case.map_err(Error::of_target)?;
            if plan.ignores_case {
                survey = Survey::of(&plan, |pair| self.is_own(pair)).await?;
            }
        }
        let syncs = self.spec.mode == Mode::Sync && !survey.is_incomplete;
        if self.writes() {
            let deletes = moves || (syncs && survey.extras > 0);
            Probe::new(self.ends, &plan, self.task).check(&survey.suspects, deletes, moves).await?;
        }
        if syncs {
            survey.guard(&self.spec.delete)?;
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

    /// An age in `until` gives a file the time to be written. A file of the step's own run has had that time.
    fn is_complete_for_run(&self, file: &Entry) -> bool {
        let is_complete = |own: &OwnFiles| own.path == file.name || file.modified <= Some(own.complete_at);
        matches!(self.spec.filter.until, Some(Moment::Ago(_))) && self.task.own_files_with(&file.name).any(is_complete)
    }

    /// Returns whether a pair belongs to this shard and to this run.
    fn is_own(&self, pair: &Pair) -> bool {
        let is_inside = |time| self.spec.filter.window(self.task).contains(&time);
        let is_due = |file: &Entry| match &*self.seen.borrow() {
            Some(seen) if self.is_complete_for_run(file) => !seen.was_taken(file),
            Some(seen) => seen.is_due(file),
            None => file.modified.is_none_or(is_inside),
        };
        xxh3_64(pair.key.folded.as_bytes()) % u64::from(self.task.shard_count) == u64::from(self.task.shard_index)
            && pair.source.as_ref().is_none_or(is_due)
    }

    /// Handles a file of the source. An error ends the attempt; a problem of this file alone does not.
    async fn handle(&self, plan: &Plan, number: usize, pair: Pair) -> Result<()> {
        let Some(source) = &pair.source else { return Ok(()) };
        let path =
            source.name.strip_prefix(&plan.source_folder).filter(|path| !path.is_empty()).unwrap_or(&pair.key.name);
        self.transfer.checkpoint.borrow_mut().begin(number, &pair.key.name);
        let mut file = source.clone();
        let outcome = match self.decide(plan, &pair, &mut file, path).await {
            Ok(outcome) => outcome,
            Err(error) => self.tolerate(error, path, source.size)?,
        };
        let is_done = outcome.error.is_none() && outcome.action != Action::Different;
        // A file that was skipped for a problem is due again in the next run.
        if is_done && !matches!(outcome.reason, Some(CHANGING | UNREAD)) {
            require_version(self.task, &file)?;
            self.recorder.add(&file);
            self.seen.borrow_mut().iter_mut().for_each(|seen| seen.add(&file));
        }
        if outcome.action == Action::Copied {
            self.transfer.report.borrow_mut().note_time(file.modified);
        }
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

    /// If the file changes meanwhile, `file` becomes the version that was copied.
    async fn decide(&self, plan: &Plan, pair: &Pair, file: &mut Entry, path: &str) -> Result<Outcome> {
        let source = &file.clone();
        match source.kind {
            Type::Special => return Ok(Action::Skipped.because("not_a_file", source.size)),
            Type::Unreadable => {
                return Err(Kind::Forbidden.because("no permission to list the directory; grant access to it"));
            }
            Type::File | Type::Folder => {}
        }
        let name = format!("{}{}", plan.target_folder, pair.key.name);
        check_name(if source.name.is_empty() { path } else { &source.name })
            .and_then(|()| self.ends.target.check_name(&name))
            .and(if pair.collides { Err("conflicts with another file's name at the destination") } else { Ok(()) })
            .map_err(|problem| Kind::BadName.because(format!("the name {problem}; rename the file")))?;
        if self.spec.mode == Mode::Check {
            return self.check(pair, source).await;
        }
        if pair.target.is_some() && self.spec.existing == Existing::Skip {
            return Ok(Action::Skipped.because("exists", source.size));
        }
        require_version(self.task, source)?;
        if self.read_earlier.has_missed(source) {
            let warning = "files that arrived or changed after this run read them were left for the next run";
            self.transfer.report.borrow_mut().warnings.insert(warning);
            return Ok(Action::Skipped.because(UNREAD, source.size));
        }
        if self.needs_complete_files() && self.is_being_written(source).await? {
            if !plan.is_of_folder() {
                return Err(Error::changed());
            }
            let warning = "files that are still being written were left for the next run";
            self.transfer.report.borrow_mut().warnings.insert(warning);
            return Ok(Action::Skipped.because(CHANGING, source.size));
        }
        let outcome = match &pair.target {
            Some(target) if self.is_same(pair, source, target).await? => Action::Same.of(file.size),
            Some(_) if self.spec.existing == Existing::Refuse => {
                return Err(Kind::Conflict.because(
                    "a different file with this name already exists at the destination; remove it, or change \
                        `existing`",
                ));
            }
            _ if self.spec.dry_run => Action::Copied.of(file.size),
            _ => {
                let copied = Box::pin(self.transfer.copy(file, &name)).await;
                // An object can be replaced during its transfer, which then starts again with the new version.
                if self.read_earlier.has_missed(file) {
                    return Err(Error::changed());
                }
                if self.spec.mode == Mode::Move && is_planted("delete-before-verify") {
                    self.delete_source(file).await?;
                }
                Outcome { verified: Some(copied?), ..Action::Copied.of(file.size) }
            }
        };
        if self.spec.mode == Mode::Move {
            self.delete_source(file).await?;
            self.transfer.report.borrow_mut().files.deleted += 1;
        }
        Ok(outcome)
    }

    /// Half a file does harm if the source is deleted afterwards, or if each version is delivered once. Any other copy only mirrors
    /// what is there, and the next one corrects it.
    fn needs_complete_files(&self) -> bool {
        let takes_deliveries = self.spec.mode == Mode::Move || self.spec.remembers_files() || self.task.records_reading;
        takes_deliveries && self.writes() && self.spec.layout != Layout::Merge
    }

    async fn is_being_written(&self, file: &Entry) -> Result<bool> {
        let listed_at = self.listed_at.get();
        let young_since = host::now().0.saturating_sub(COMPLETE_AGE_MS + listed_at.elapsed().as_millis() as u64);
        let was_complete = |time| self.task.own_files_with(&file.name).any(|own| time <= own.complete_at);
        if file.appears_whole || file.modified.is_some_and(|time| time.0 < young_since || was_complete(time)) {
            return Ok(false);
        }
        sleep(time_to_watch(file.modified, listed_at.elapsed())).await;
        Ok(!self.ends.source.stat(&file.name).await.map_err(Error::of_source)?.is_version_of(file))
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
    async fn handle_extra(&self, plan: &Plan, survey: &Survey, pair: Pair) -> Result<()> {
        let Pair { key, source: None, target: Some(mut file @ Entry { kind: Type::File, .. }), .. } = pair else {
            return Ok(());
        };
        if self.spec.mode == Mode::Sync && survey.is_below_link(&key) {
            let warning = "the source has a symbolic link where the destination has a directory, so the files in that \
                 directory were neither updated nor deleted";
            self.transfer.report.borrow_mut().warnings.insert(warning);
            return Ok(());
        }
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
            let kept = format!("{folder}{}{name}", as_folder(&self.task.expand(trash)));
            let within = Transfer { source: target, reading: &self.ends.writing, ..self.transfer };
            Box::pin(within.copy(file, &kept)).await?;
            target.flush().await?;
        }
        target.delete(&file.name).await?;
        target.prune(folder, &file.name).await;
        Ok(())
    }
}
