//! The job that uses a cursor: a step, the run of a schedule, or a plain copy.

use super::ownership::{self, Lookup};
use super::store::{Cursor, PART_SEPARATOR, Use, is_default_name, label_of};
use super::{identity, schedules};
use crate::definition::Workflow;
use crate::definition::copy_step::CopyStep;
use crate::definition::params;
use crate::definition::staging::Load;
use crate::expression::template::paths_in;
use crate::run::state::{Source, item_of};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_formats::{Commit, CopySpec, End, Relation};
use relais_protocol::jobs::job::Job;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use relais_spec::job::hash;
use relais_spec::json::Json;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A cursor without a chosen name notes this many different uses. A parameter with a date makes a new one each day.
pub(super) const USES_MAX: usize = 30;
/// A longer value is no part of a name, so it is not noted.
const VALUE_BYTES_MAX: usize = 200;

pub(super) struct User<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a CopySpec,
    /// The first name of its workflow or schedule.
    pub(super) definition: Option<String>,
    /// When that definition was created, if the job comes from the one that is stored now.
    defined_at: Option<UnixMs>,
    /// Comes from its source and destination, and is the key of a new cursor with the default name. A plain copy has none.
    pub(super) first_key: Option<String>,
    pub(super) default_name: Option<String>,
    pub(super) run: Option<(Job, Arc<Workflow>)>,
    pub(super) own_use: Use,
}

impl<'a> User<'a> {
    pub(super) fn of(
        source: &impl Source,
        versions: &Versions,
        job: &'a Job,
        spec: &'a CopySpec,
    ) -> Result<Self, String> {
        let Some(step) = job.role().step() else {
            let ledger = source.ledger();
            let row = schedules::schedule_of(&ledger, job);
            return Ok(Self {
                job,
                spec,
                definition: row.map(|row| row.first_name().to_owned()),
                defined_at: row.map(|row| row.created_at),
                first_key: row.and_then(|row| schedules::key_of(row, &job.spec.payload)),
                default_name: row.map(|row| format!("{}{PART_SEPARATOR}copy", row.first_name())),
                run: None,
                own_use: Use::default(),
            });
        };

        let unknown = "the job's run can't be read, so Relais can't tell which data is new; start a new run";
        let run = source.ledger().job(step.run.id).ok_or(unknown)?;
        let workflow = versions.of(source, &run.spec)?;
        let first_name = source.ledger().first_name(&workflow.name).to_owned();
        // Databases have this key, so its recipe must not change. The step's name and the version are no part of it.
        let identity = identity::increments_identity(&workflow, &run, job).ok_or(unknown)?;
        let key = format!("step_{:.32}", hash(format!("{first_name} {identity}").as_bytes()).to_string());

        let own_step = &workflow.steps[workflow.position(&step.name)?];
        let default_name = identity::default_name(&first_name, &workflow, own_step, &run, job, &key);

        let params = params::complete(&workflow.params, &params::stored(&run.spec)).map_err(|_| unknown)?;
        let item = item_of(job).map_or("null", |(_, item)| item);
        let values = json!({"params": short_parts(params.text())?, "item": short_parts(item)?});

        let name = ScheduleName::parse(&workflow.name).ok();
        let created_at = name.and_then(|name| Some(source.ledger().schedule(&name)?.0.created_at));
        Ok(Self {
            job,
            spec,
            definition: Some(first_name),
            defined_at: created_at.filter(|at| !run.is_trial() && *at <= run.created_at),
            first_key: Some(key),
            default_name,
            run: Some((run, workflow)),
            own_use: Use { step: step.name.clone(), values },
        })
    }

    /// For a step: returns its definition.
    pub(super) fn load(&self) -> Option<Load<'_>> {
        let (_, workflow) = self.run.as_ref()?;
        let at = workflow.position(&self.own_use.step).ok()?;
        let step = &workflow.steps[at];
        Some(Load { workflow, at, step, copy: step.copy()? })
    }

    /// For a step: returns what the expressions in one of its fields read, such as `params.region`.
    pub(super) fn paths_in(&self, field: impl Fn(&CopyStep) -> Json) -> BTreeSet<Vec<String>> {
        self.load().map(|load| paths_in(&field(load.copy))).unwrap_or_default()
    }

    pub(super) fn paths_in_name(&self) -> BTreeSet<Vec<String>> {
        self.paths_in(|copy| copy.cursor_name().map_or_else(|| copy.ends.clone(), Json::from))
    }

    pub(super) fn look_up(&self, ledger: &Ledger, name: &str) -> Result<Lookup, String> {
        ownership::look_up(ledger, name, &self.describe(Cursor::default()), self.spec.delivers())
    }

    fn named_cursor(&self, ledger: &Ledger, name: &str) -> Result<Option<Cursor>, String> {
        Ok(match self.look_up(ledger, name)? {
            Lookup::Found(cursor) => Some(*cursor),
            Lookup::New | Lookup::Unclear => None,
        })
    }

    /// Returns its cursor, if it has one that is stored.
    pub(super) fn stored_cursor(&self, ledger: &Ledger) -> Result<Option<Cursor>, String> {
        if let Some(name) = self.spec.cursor_name() {
            return self.named_cursor(ledger, name);
        }
        let (Some(name), Some(key)) = (&self.default_name, &self.first_key) else { return Ok(None) };
        if !self.has_stored_definition(ledger) {
            return Ok(None);
        }
        let stored =
            Cursor::find(ledger, name)?.map_or_else(|| Cursor::find(ledger, &label_of(key)), |own| Ok(Some(own)))?;
        let Some(mut cursor) = stored else { return Ok(None) };

        // An old run can be retried with a version from before the cursor or the step got another name.
        let mut successor = cursor.successors.get(&self.own_use.step).cloned();
        while let Some(name) = successor {
            let next =
                if is_default_name(&name) { Cursor::find(ledger, &name)? } else { self.named_cursor(ledger, &name)? };
            let Some(next) = next else { break };
            successor = next.successors.values().next().filter(|_| next.is_replaced()).cloned();
            cursor = next;
        }
        Ok(Some(cursor))
    }

    /// Returns whether it belongs to a file that was run without being applied.
    pub(super) fn is_trial(&self) -> bool {
        self.run.as_ref().is_some_and(|(run, _)| run.is_trial())
    }

    /// Returns whether it belongs to a trial that wasn't told to move cursors.
    pub(super) fn leaves_cursors(&self) -> bool {
        self.run.as_ref().and_then(|(run, _)| run.spec.fields.trial()).is_some_and(|trial| trial.leaves_cursors)
    }

    /// A trial or an old run can have the name of another team's workflow, and must not reach its cursors that way.
    pub(super) fn has_stored_definition(&self, ledger: &Ledger) -> bool {
        let Some((_, workflow)) = &self.run else { return self.definition.is_some() };
        let has_queue = |queue: &str| queue == self.job.spec.queue.as_str();
        ledger
            .workflow(&workflow.name)
            .is_some_and(|stored| self.defined_at.is_some() || stored.job.queues().any(has_queue))
    }

    /// Returns the cursor that earlier versions gave it without a name. A cursor of 0.7.0 has no separate document yet.
    pub(super) fn labelled(&self, ledger: &Ledger) -> Result<Option<Cursor>, String> {
        let Some(key) = &self.first_key else { return Ok(None) };
        if !self.has_stored_definition(ledger) {
            return Ok(None);
        }

        let name = label_of(key);
        let stored = Cursor::find(ledger, &name)?;
        Ok(stored.or_else(|| Some(self.describe(Cursor { name, key: key.clone(), ..Cursor::default() }))))
    }

    /// Returns a cursor with the description of this copy.
    pub(super) fn describe(&self, cursor: Cursor) -> Cursor {
        let table = self.table();
        let rows =
            self.spec.export().map(|_| table.as_ref().map_or_else(|| "a query".to_owned(), |names| names.join(".")));
        Cursor {
            definition: self.definition.clone(),
            defined_at: Some(self.defined_at.unwrap_or_default()),
            step: self.job.role().step().map(|step| step.name.clone()),
            queue: self.job.spec.queue.to_string(),
            source: in_words(&self.spec.from, rows),
            target: in_words(&self.spec.to, self.spec.load().map(|load| load.table.join("."))),
            column: self.spec.since_column().map(str::to_owned),
            commit: self.spec.commit(),
            commit_after: self.load().and_then(|load| Some(load.workflow.steps[load.named_merge()?].name.clone())),
            table,
            identity: self.first_key.clone().filter(|_| is_default_name(&cursor.name)),
            has_waited: !cursor.is_named() && (cursor.has_waited || self.spec.commit() == Commit::Run),
            ..cursor
        }
    }

    pub(super) fn note_use(&self, cursor: &mut Cursor) {
        if !cursor.is_named() && !cursor.uses.contains(&self.own_use) {
            cursor.uses.push(self.own_use.clone());
            cursor.uses.drain(..cursor.uses.len().saturating_sub(USES_MAX));
        }
    }

    pub(super) fn table(&self) -> Option<Vec<String>> {
        if let Relation::Table(names) = &self.spec.export()?.relation { Some(names.clone()) } else { None }
    }

    /// Returns the path of the source, unless each run has another one.
    pub(super) fn lasting_path(&self) -> Option<String> {
        let (End::Connection { path, .. } | End::Local(path)) = &self.spec.from else { return None };
        let of_name = self.paths_in_name();
        let is_fixed = |read: &Vec<String>| of_name.contains(read) && read[0] != "run" && read[0] != "steps";
        let is_lasting =
            !path.contains('{') && self.paths_in(|copy| copy.source.path.as_str().into()).iter().all(is_fixed);
        is_lasting.then(|| path.clone())
    }
}

fn in_words(end: &End, table: Option<String>) -> String {
    match end {
        End::Connection { name, path } => format!("{name}:{:.200}", table.as_ref().unwrap_or(path)),
        End::Local(path) | End::Artifacts(path) => format!("{path:.200}"),
        // The query of a URL can hold a signature.
        End::Url(url) => format!("{:.200}", url.split('?').next().unwrap_or_default()),
    }
}

fn short_parts(json: &str) -> Result<Value, String> {
    let is_short = |value: &Value| value.to_string().len() <= VALUE_BYTES_MAX;
    Ok(match serde_json::from_str(json).map_err(|error| format!("its values can't be read: {error}"))? {
        Value::Object(members) => members.into_iter().filter(|(_, value)| is_short(value)).collect(),
        value if is_short(&value) => value,
        _ => Value::Null,
    })
}
