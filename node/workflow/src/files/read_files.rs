//! Finds the files that a run read before a step moves or deletes them. A sender may have added or replaced one since, above all
//! while a failed run waited for its retry.

use super::own_files::trigger_path;
use super::place::Place;
use crate::definition::action::Action;
use crate::definition::{Step, StepKind};
use crate::run::state::{Source, each_job_of};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_formats::{
    Answer, CopyFields, CopyReading, CopyTask, FileAction, KnownFile, ListReading, Mode, PayloadFields, Readings,
};
use relais_protocol::feature::Feature;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::JobState;
use relais_protocol::workflows::reading::reading_of;
use relais_spec::json::Json;

/// Returns whether two paths, which may have wildcards or expressions, could include the same file.
fn may_overlap(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|path| path.split(['*', '?', '[', '{', '$']).next().unwrap_or_default());
    one.starts_with(other) || other.starts_with(one)
}

/// Returns whether a later step may move or delete the files that a copy step reads from this path.
///
/// # Errors
/// If a definition can't be read.
pub fn is_removed_later(
    source: &impl Source,
    versions: &Versions,
    job: &Job,
    connection: &str,
    path: &str,
) -> Result<bool, String> {
    let removes_them = |step: &Step| {
        let (other_connection, other_path) = match &step.action {
            Action::Delete(delete) => (&delete.files.connection, &delete.files.path),
            Action::Copy(copy) if copy.fields.mode.is(&Mode::Move) != Answer::No => {
                (&copy.fields.from.end.connection, &copy.fields.from.end.path)
            }
            _ => return false,
        };
        let may_be_same = other_connection.has_expression() || other_connection.as_written() == connection;
        may_be_same && may_overlap(&other_path.as_written(), path)
    };

    let can_be_recorded = Feature::FileVersions.is_in(source.ledger().rules());
    let places = Place::all_of(source, versions, job)?;
    Ok(can_be_recorded && places.iter().flat_map(Place::later_steps).any(removes_them))
}

/// Returns what the steps before a job saw of a path. That includes their children, and the runs above a child.
///
/// # Errors
/// If a definition or a result can't be read.
pub fn read_files(
    source: &impl Source,
    versions: &Versions,
    job: &Job,
    connection: &str,
    path: &str,
) -> Result<Readings, String> {
    let mut collector = Collector { connection, path, readings: Readings::default() };
    for place in Place::all_of(source, versions, job)? {
        if let Some(version) = place.run.spec.fields.trigger_file() {
            let path = trigger_path(&source.ledger(), &place.run, connection);
            collector.readings.trigger = path.map(|path| KnownFile { path, version: version.hash.clone() });
        }

        let may_read = |step: &&Step| matches!(step.kind(), StepKind::Copy | StepKind::List | StepKind::Child);
        for step in place.earlier_steps().filter(may_read) {
            each_job_of(source, &place.run, step, |reader| collector.add(&source.ledger(), &reader))?;
        }
    }
    Ok(collector.readings)
}

struct Collector<'a> {
    connection: &'a str,
    path: &'a str,
    readings: Readings,
}

impl Collector<'_> {
    fn add(&mut self, ledger: &Ledger, job: &Job) -> Result<(), String> {
        if job.state != JobState::Succeeded {
            return Ok(());
        }
        if let Some(child) = job.child_id() {
            return ledger.step_jobs(child, JobKind::Copy).try_for_each(|step| self.add(ledger, &step));
        }

        match PayloadFields::of_text(&job.spec.payload) {
            PayloadFields::Copy(copy) if copy.from.end.connection.as_written() == self.connection => {
                self.add_copy(ledger, job, &copy);
            }
            PayloadFields::Files(FileAction::List, list) if list.files.connection.as_written() == self.connection => {
                self.add_list(job)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn add_copy(&mut self, ledger: &Ledger, job: &Job, copy: &CopyFields) {
        let clock = CopyTask { run: job.spec.run().cloned(), ..CopyTask::default() };
        let path = clock.expand(&copy.from.end.path.as_written());
        // A move leaves nothing behind that it read.
        let reads = copy.mode.is(&Mode::Move) == Answer::No && copy.dry_run.is(&true) == Answer::No;
        if !reads || !may_overlap(&path, self.path) {
            return;
        }

        let record = ledger.own_document(&reading_of(job.id)).map(str::to_owned);
        // The shards of a copy have the same payload, and each one reads a part of the files.
        match self.readings.copies.last_mut().filter(|last| last.payload == job.spec.payload) {
            Some(shards) => shards.records.extend(record),
            None => self.readings.copies.push(CopyReading {
                path,
                payload: job.spec.payload.clone(),
                records: Vec::from_iter(record),
                started_at: job.attempts.first().map_or(job.created_at, |first| first.started_at),
            }),
        }
    }

    fn add_list(&mut self, job: &Job) -> Result<(), String> {
        let result = Json::parse(job.result.as_deref().unwrap_or("null"));
        let result = result.map_err(|error| format!("job {} can't be read: {error}", job.id))?;
        let [paths, versions] = ["files", "versions"].map(|member| result.get(member));

        let text_of = |value: Json| Some(value.as_str()?.into_owned());
        let listed = paths.items().filter_map(text_of).zip(versions.items().filter_map(text_of));
        self.readings.lists.push(ListReading {
            payload: job.spec.payload.clone(),
            submitted_at: job.created_at,
            versions: listed.filter(|(path, _)| may_overlap(path, self.path)).collect(),
        });
        Ok(())
    }
}
