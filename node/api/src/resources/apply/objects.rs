//! Compares the document of one object with what is stored, and makes the record that changes it.

use super::documents::{Document, body_of};
use super::kinds::{DOCUMENTS, Kind};
use super::owners::Owner;
use super::{ceilings, file_lists, scopes};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::resources::definitions;
use crate::resources::definitions::rights::Rights;
use crate::resources::jobs::files::keep_list_if_same;
use crate::resources::jobs::hidden::{self, NotRestored};
use crate::resources::queues::change::Author;
use crate::resources::renames;
use crate::resources::schedules::edit;
use crate::resources::schedules::view::{SettingsView, warnings_of};
use crate::resources::workflows::Deploy;
use crate::{Api, queue_access, resources::isolation, resources::queues, resources::services, resources::workflows};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DOCUMENTS_MAX, DocumentChange, DocumentKind};
use relais_protocol::access::guard::Premise;
use relais_protocol::fields::{FieldOf, Fields, Holder, field, of};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::queues::queue::{QueueChange, QueueCommand, QueueConfig, QueueRow};
use relais_protocol::record::{Record, Refusal};
use relais_protocol::schedules::definition::Definition;
use relais_protocol::schedules::schedule::{DefinitionKind, SCHEDULES_MAX, Schedule, ScheduleName, ScheduleSet};
use relais_spec::Warning;
use relais_spec::access::{Access, Planned};
use relais_spec::job::NewFile;
use relais_spec::json::Json;
use relais_spec::schedule::ValidSchedule;
use relais_workflow::{ValidWorkflow, Workflow};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// An object, as it is and as it will be.
pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) name: String,
    /// The name under which it is stored, if the request renames it.
    pub(super) renamed_from: Option<ScheduleName>,
    pub(super) before: Option<Json>,
    pub(super) after: Option<Json>,
    /// `None` if nothing changes.
    pub(super) record: Option<Record>,
    /// What must still be true for the caller to make this change.
    pub(super) premises: Vec<Premise>,
    pub(super) files: Vec<NewFile>,
    pub(super) warnings: Vec<Warning>,
    /// Warnings that `strict` lets pass, because their cause is not in the documents.
    pub(super) notes: Vec<Warning>,
    pub(super) workflow: Option<Workflow>,
}

impl Object {
    /// A file that is only named by its hash must be there, or the ledger would refuse this one change.
    pub(super) fn lacks_file(&self, api: &Api) -> bool {
        let ledger = api.backend.ledger();
        self.files.iter().any(|new| new.content.is_none() && !ledger.has_file(new.file.sha256, new.file.size))
    }

    pub(super) fn stored_name(&self) -> &str {
        self.renamed_from.as_ref().map_or(&self.name, ScheduleName::as_str)
    }

    pub(super) fn stored_project(&self) -> Option<String> {
        Some(self.before.as_ref()?.get("project").as_str()?.into_owned())
    }

    /// Says which change needs the right that the caller lacks. Objects that stay as they are need none.
    fn refused(&self, problem: Problem) -> Problem {
        let verb = match (&self.before, &self.after) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "change",
        };
        problem.with_context(&format!("this would {verb} the {} `{}`, but ", self.kind.as_str(), self.name))
    }

    fn new(kind: Kind, name: &str, before: Option<Json>, after: Option<Json>, record: Option<Record>) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            renamed_from: None,
            before,
            after,
            record,
            premises: Vec::new(),
            files: Vec::new(),
            warnings: Vec::new(),
            notes: Vec::new(),
            workflow: None,
        }
    }
}

/// Plans the objects of one request.
pub(super) struct Planner<'a> {
    api: &'a Api,
    request: &'a Request,
    rights: Rights<'a>,
    project: Option<String>,
    owner: Owner,
    planned: Planned,
    pruned_workflows: Vec<String>,
}

/// Returns what a response shows of an object, with its project.
fn shown<H: Holder>(value: &Json, fields: &Fields<H>) -> Json
where
    field::Project: FieldOf<H>,
{
    value.with("project", Json::of(&fields.project()))
}

fn shown_schedule(ledger: &Ledger, schedule: &Schedule, text: Option<&str>) -> Json {
    let value = match schedule.definition() {
        Definition::Schedule => Json::of(&SettingsView::of(schedule)),
        Definition::Service(_) => Json::of(&services::view::definition(schedule)),
        Definition::Workflow { version, .. } => {
            let text = text.map(|text| text.as_bytes().to_vec()).or_else(|| Workflow::stored_text(ledger, version));
            text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
        }
    };
    shown(&value, &schedule.fields)
}

impl<'a> Planner<'a> {
    pub(super) async fn new(
        api: &'a Api,
        request: &'a Request,
        project: Option<String>,
        owner: Owner,
    ) -> Result<Self, Problem> {
        let rights = definitions::rights(api, &request.caller).await?;
        Ok(Self { api, request, rights, project, owner, planned: Planned::new(), pruned_workflows: Vec::new() })
    }

    /// Returns the field with the project that an object gets. Without a project, it keeps the one that it has.
    fn project_for<H: Holder>(&self, before: Option<&Fields<H>>) -> Option<field::Project>
    where
        field::Project: FieldOf<H>,
    {
        self.project.as_ref().or(before.and_then(Fields::project)).cloned().map(field::Project)
    }

    /// Only a change needs rights. So a project can keep what an admin has applied once.
    pub(super) async fn plan(&mut self, document: Document<'_>) -> Result<Object, NotRestored> {
        let Document { kind, name, renamed_from, fields, .. } = document;
        let body = body_of(kind, &name, fields)?;
        match kind {
            Kind::Channel => Ok(self.document(kind, DocumentKind::Channel, &name, &body)?),
            Kind::Connection => Ok(self.document(kind, DocumentKind::Connection, &name, &body)?),
            Kind::Queue => Ok(self.queue(&name, &body)?),
            Kind::Schedule | Kind::Workflow | Kind::Service => {
                match self.work(&self.request.caller, kind, (&name, &body), renamed_from.as_ref()).await {
                    Ok(object) => Ok(Object { renamed_from, ..object }),
                    Err(NotRestored::Refused(problem)) if problem.status() == 403 && renamed_from.is_none() => {
                        self.unchanged_work(kind, &name, &body).await?.ok_or(NotRestored::Refused(problem))
                    }
                    refused => refused,
                }
            }
        }
    }

    async fn work(
        &self,
        caller: &Caller,
        kind: Kind,
        (name, body): (&str, &str),
        renamed_from: Option<&ScheduleName>,
    ) -> Result<Object, NotRestored> {
        match kind {
            Kind::Workflow => Ok(self.workflow(caller, body, renamed_from)?),
            Kind::Service => self.service(caller, name, body).await,
            _ => self.schedule(caller, name, body, renamed_from).await,
        }
    }

    /// Returns a schedule, a workflow or a service of the caller's queues if not even an admin would change it with this document.
    async fn unchanged_work(&self, kind: Kind, name: &str, body: &str) -> Result<Option<Object>, NotRestored> {
        let is_own = |name: ScheduleName| {
            let ledger = self.api.backend.ledger();
            ledger.schedule(&name).is_some_and(|(row, _)| self.request.caller.may_use_job(&row.schedule.job))
        };
        if !ScheduleName::parse(name).is_ok_and(is_own) {
            return Ok(None);
        }

        let admin = Caller::unnamed(Ipv4Addr::LOCALHOST.into());
        match self.work(&admin, kind, (name, body), None).await {
            // The warnings for an admin could name what the caller may not see.
            Ok(Object { record: None, before, after, .. }) => Ok(Some(Object::new(kind, name, before, after, None))),
            Ok(_) | Err(NotRestored::Refused(_)) => Ok(None),
            Err(NotRestored::NoKeys) => Err(NotRestored::NoKeys),
        }
    }

    fn document(&mut self, kind: Kind, of: DocumentKind, name: &str, body: &str) -> Result<Object, Problem> {
        let id = of.named(name);
        let caller = &self.request.caller;
        let mut names_queues = true;
        let after = definitions::plan(self.api, caller, &id, body.as_bytes(), |stored| {
            names_queues = false;
            scopes::implied(&self.api.backend.ledger(), &self.owner, caller, &id, stored)
        })?;
        let ledger = self.api.backend.ledger();
        let stored = ledger.document(&id);
        let fields: Fields<of::DocumentChange> =
            self.project_for(stored.map(|(row, _)| &row.fields)).into_iter().collect();
        let before = stored.map(|(row, before)| shown(&Json::of(&definitions::shown(before)), &row.fields));
        let now = shown(&Json::of(&definitions::shown(&after)), &fields);
        let change =
            DocumentChange { id: id.clone(), version: ledger.next_version(&id), content: Some(after.clone()), fields };
        let record = (before.as_ref() != Some(&now)).then(|| Record::DocumentChanged(Box::new(change)));

        let mut object = Object::new(kind, name, before, Some(now), record);
        if object.record.is_some() {
            object.premises =
                self.rights.check(&ledger, &id, Some(&after)).map_err(|problem| object.refused(problem))?;
        }
        self.planned.insert(id, Some(after));
        Ok(object)
    }

    fn queue(&self, name: &str, body: &str) -> Result<Object, Problem> {
        let caller = &self.request.caller;
        let queue = QueueName::parse(name).map_err(|why| Problem::invalid_field("/queue", why))?;
        if !caller.may_use(name) {
            return Err(queue_access::refused(caller));
        }

        let ledger = self.api.backend.ledger();
        let before = ledger.queue_row(&queue).map(|row| &row.config).filter(|config| !config.is_deleted());
        let (mut config, notes) = ceilings::plan(&ledger, caller, &self.owner, &queue, body.as_bytes())?;
        config.fields.extend(self.project_for(before.map(|before| &before.fields)));
        config.fields.alert().map_or(Ok(()), |rule| self.access(&ledger).check_alert(rule, &queue))?;

        let view = |config: &QueueConfig| shown(&Json::of(&queues::settings::shown(config)), &config.fields);
        let mut object =
            Object { notes, ..Object::new(Kind::Queue, name, before.map(view), Some(view(&config)), None) };
        if object.before != object.after {
            self.change_queue(&ledger, &mut object, queue, config)?;
        }
        Ok(object)
    }

    fn change_queue(
        &self,
        ledger: &Ledger,
        object: &mut Object,
        queue: QueueName,
        config: QueueConfig,
    ) -> Result<(), Problem> {
        let allowed = queues::rights::check(ledger, &self.request.caller, &queue, &config);
        object.premises = allowed.map_err(|problem| object.refused(problem))?;
        if config.fields.user().is_none() {
            object.warnings.extend(isolation::warning_for_tie(ledger, &queue, None));
        }
        object.record = Some(Record::Queue(Box::new(QueueChange { queue, act: QueueCommand::Set(config) })));
        Ok(())
    }

    fn access<'l>(&'l self, ledger: &'l Ledger) -> Access<'l> {
        Access { ledger, hints: self.request.caller.hints(), planned: &self.planned }
    }

    async fn schedule(
        &self,
        caller: &Caller,
        name: &str,
        body: &str,
        renamed_from: Option<&ScheduleName>,
    ) -> Result<Object, NotRestored> {
        let (api, of_job) = (self.api, |problem: Problem| problem.with_pointer_prefix("/job"));
        let parsed = ScheduleName::parse(name).map_err(|why| Problem::invalid_field("/schedule", why))?;
        let stored_name = renamed_from.unwrap_or(&parsed);
        let before = api.backend.ledger().schedule(stored_name).map(|(row, _)| row.schedule.clone());
        if before.as_ref().is_some_and(|before| !caller.may_use_job(&before.job)) {
            return Err(queue_access::name_is_taken(name).into());
        }
        before.iter().try_for_each(|before| renames::check_is_current(stored_name.as_str(), before))?;
        crate::resources::schedules::parse_name(api, name)?;
        let whole = edit::with_hidden_values(api, caller, body, before.as_ref()).await?;
        let checked = relais_spec::schedule::check(whole.as_bytes(), name, api.backend.now()).map_err(Problem::from)?;
        let ValidSchedule { set: ScheduleSet { mut schedule, .. }, files, warnings } = checked;
        queue_access::check_spec(api, caller, &schedule.job).map_err(of_job)?;
        {
            let ledger = api.backend.ledger();
            self.access(&ledger).check(&mut schedule.job).map_err(|error| of_job(error.into()))?;
            let rule = schedule.fields.alert().map(|rule| self.access(&ledger).check_alert(rule, &schedule.job.queue));
            rule.transpose().map_err(Problem::from)?;
            if !ledger.knows_kind_of(&schedule.job) {
                return Err(of_job(Refusal::UnknownKind(schedule.job.kind).into()).into());
            }
        }
        queue_access::check_sql(api, caller, &schedule.job, &self.planned).map_err(of_job)?;
        schedule.fields.extend(self.project_for(before.as_ref().map(|before| &before.fields)));
        let mut warnings = edit::review(api, self.request, &schedule, warnings);
        warnings.extend(warnings_of(&schedule, api.backend.now()));
        let mut is_same = false;
        if let Some(before) = &before {
            keep_list_if_same(&before.job, &mut schedule.job);
            warnings.extend(edit::review_cursor(api, &before.job, &schedule.job)?);
            is_same = Schedule { job: schedule.job.clone(), ..before.clone() } == schedule
                && hidden::is_same_job(api, &before.job, &schedule.job).await?;
        }
        Ok(Object { files, warnings, ..self.of_schedule(before, schedule, None, is_same) })
    }

    fn workflow(&self, caller: &Caller, body: &str, renamed_from: Option<&ScheduleName>) -> Result<Object, Problem> {
        let deploy = Deploy { renamed_from: renamed_from.map(ScheduleName::as_str), pruned: &self.pruned_workflows };
        let checked = workflows::check(self.api, caller, body.as_bytes(), None, &self.planned, deploy)?;
        let ValidWorkflow { definition, mut schedule, text, files, warnings, .. } = checked;
        let before = workflows::replaced(self.api, caller, renamed_from.unwrap_or(&schedule.name))?;
        schedule.fields.extend(self.project_for(before.as_ref().map(|before| &before.fields)));
        let is_same = before.as_ref().is_some_and(|before| {
            let in_stored_form = self.in_stored_form(caller, before, &schedule, &text);
            workflows::links::is_unchanged(
                &self.api.backend.ledger(),
                before,
                in_stored_form.as_ref().unwrap_or(&schedule),
            )
        });
        Ok(Object {
            files,
            warnings,
            workflow: Some(definition),
            ..self.of_schedule(before, schedule, Some(&text), is_same)
        })
    }

    /// Returns a new workflow as it would be with the stored lists of files, if only their form differs. Version 0.7.0 had no sets.
    fn in_stored_form(&self, caller: &Caller, before: &Schedule, new: &Schedule, text: &str) -> Option<Schedule> {
        let Definition::Workflow { version, .. } = before.definition() else { return None };
        let stored = Workflow::stored_text(&self.api.backend.ledger(), version)?;
        if !file_lists::differ_only_in_form(str::from_utf8(&stored).ok()?, text) {
            return None;
        }
        let checked = workflows::check(self.api, caller, &stored, None, &self.planned, Deploy::default()).ok()?;
        Some(Schedule { job: checked.schedule.job, ..new.clone() })
    }

    async fn service(&self, caller: &Caller, name: &str, body: &str) -> Result<Object, NotRestored> {
        ScheduleName::parse_as(DefinitionKind::Service, name).map_err(|why| Problem::invalid_field("/service", why))?;
        let (checked, before) = services::edit::check(self.api, caller, (name, body), &self.planned).await?;
        let ValidSchedule { set: ScheduleSet { mut schedule, .. }, files, warnings } = checked;
        schedule.fields.extend(self.project_for(before.as_ref().map(|before| &before.fields)));
        let is_same = before.as_ref() == Some(&schedule);
        Ok(Object { files, warnings, ..self.of_schedule(before, schedule, None, is_same) })
    }

    fn of_schedule(&self, before: Option<Schedule>, schedule: Schedule, text: Option<&str>, is_same: bool) -> Object {
        let (ledger, kind, name) = (self.api.backend.ledger(), Kind::of(&schedule), schedule.name.to_string());
        let (before, after) =
            (before.map(|before| shown_schedule(&ledger, &before, None)), shown_schedule(&ledger, &schedule, text));
        let record = (!is_same).then(|| Record::ScheduleSet(Box::new(ScheduleSet { schedule, paused: None })));
        Object::new(kind, &name, before, Some(after), record)
    }

    /// Returns the objects of the project that are not `named`. Those that are planned later can't name them any more.
    ///
    /// One project can span several teams, so objects that the caller can't see stay. The flag says if there are any.
    pub(super) fn prune(&mut self, named: &BTreeSet<(Kind, String)>) -> Result<(Vec<Object>, bool), Problem> {
        let (ledger, caller) = (self.api.backend.ledger(), &self.request.caller);
        let mut has_hidden = false;
        let mut pruned = |kind: Kind, name: &str, project: Option<&String>, is_visible: bool| {
            let is_left_over = project == self.project.as_ref() && !named.contains(&(kind.names(), name.to_owned()));
            has_hidden |= is_left_over && !is_visible;
            (is_left_over && is_visible).then(|| Object::new(kind, name, Some(Json::default()), None, None))
        };

        let mut objects = Vec::new();
        for schedule @ Schedule { name, job, fields, .. } in ledger.schedules().map(|(row, _)| &row.schedule) {
            if let Some(object) = pruned(Kind::of(schedule), name.as_str(), fields.project(), caller.may_use_job(job)) {
                objects.push(Object { record: Some(Record::ScheduleRemoved(name.clone())), ..object });
            }
        }

        for QueueRow { name, config, .. } in ledger.queue_rows() {
            let is_visible = caller.may_use(name.as_str());
            if let Some(mut object) = pruned(Kind::Queue, name.as_str(), config.fields.project(), is_visible) {
                let removes_ceiling =
                    ceilings::author(&ledger, caller, &self.owner, name) == Some(Author::ClusterAdmin);
                let rest = if removes_ceiling { QueueConfig::default() } else { config.of_cluster_admin() };
                if rest != QueueConfig::default() {
                    let view =
                        |config: &QueueConfig| shown(&Json::of(&queues::settings::shown(config)), &config.fields);
                    (object.before, object.after) = (Some(view(config)), Some(view(&rest)));
                }
                self.change_queue(&ledger, &mut object, name.clone(), rest)?;
                objects.push(object);
            }
        }

        let mut deleted = Vec::new();
        for (kind, of) in DOCUMENTS {
            for (row, stored) in ledger.documents(of) {
                let is_visible = stored.is_visible_to(&caller.details.queues);
                let Some(object) = pruned(kind, &row.id.name, row.fields.project(), is_visible) else { continue };
                let premises = self.rights.check(&ledger, &row.id, None).map_err(|problem| object.refused(problem))?;

                let (id, version) = (row.id.clone(), row.version + 1);
                let change = DocumentChange { id, version, content: None, fields: Fields::default() };
                objects.push(Object { record: Some(Record::DocumentChanged(Box::new(change))), premises, ..object });
                deleted.push((row.id.clone(), None));
            }
        }
        self.planned.extend(deleted);
        let workflows = objects.iter().filter(|object| object.kind == Kind::Workflow);
        self.pruned_workflows = workflows.map(|object| object.name.clone()).collect();
        Ok((objects, has_hidden))
    }

    /// Refuses more objects than a cluster may have, and services that run with one that will not exist.
    pub(super) fn check_totals(&self, objects: &[Object]) -> Result<(), Problem> {
        let ledger = self.api.backend.ledger();
        let change = |object: &Object| match object.record.as_ref().filter(|_| object.kind == Kind::Service)? {
            Record::ScheduleSet(set) => Some((object.name.clone(), set.schedule.definition().service().cloned())),
            _ => Some((object.name.clone(), None)),
        };
        services::edit::check_with(&ledger, &objects.iter().filter_map(change).collect())?;
        let documents = DOCUMENTS.map(|(kind, of)| (kind, ledger.documents(of).count(), DOCUMENTS_MAX));
        for (kind, stored, most) in
            documents.into_iter().chain([(Kind::Schedule, ledger.schedules().count(), SCHEDULES_MAX)])
        {
            if stored + objects.iter().filter(|object| object.kind.names() == kind && object.before.is_none()).count()
                > most
            {
                return Err(Problem::new(
                    ProblemKind::Conflict,
                    format!("a cluster can have at most {most} {}s; delete some first", kind.as_str()),
                ));
            }
        }
        Ok(())
    }
}
