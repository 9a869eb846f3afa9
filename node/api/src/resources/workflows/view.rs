//! Workflows in responses: the definition, so that it can be sent back, and how its runs fare.

use super::links;
use crate::Api;
use crate::backend::Backend;
use crate::http::request::Caller;
use crate::resources::definitions::uses::Uses;
use crate::resources::project_deploys::ProjectDeploy;
use crate::resources::runs::redaction::shown_to;
use crate::resources::schedules::view::{RunView, ScheduleView};
use crate::schema::{self, Id, Time};
use bytes::Bytes;
use relais_protocol::json_text::members;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::workflows::link::Links;
use relais_spec::Warning;
use relais_spec::json::Json;
use relais_workflow::links::awaited;
use relais_workflow::links::followed_in_words;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// The fields of a response that a client may send back, although it can't set them.
const READ_ONLY: [&str; 25] = [
    "awaited",
    "passed_over",
    "queues",
    "calls",
    "waits_for",
    "follows",
    "callers",
    "followers",
    "name",
    "version",
    "project",
    "project_deploy",
    "times",
    "paused",
    "status",
    "lacks",
    "last_success_at",
    "consecutive_failures",
    "channels",
    "next",
    "runs",
    "backfill_runs",
    "local_zone",
    "failed_scan",
    "warnings",
];

#[derive(Serialize, ToSchema)]
pub(crate) struct WorkflowPage {
    pub(super) workflows: Vec<WorkflowView>,
}

/// A workflow. The definition's fields are the same as in a `WorkflowSpec`. Lists omit `steps` and `defaults`.
#[derive(Serialize, ToSchema)]
#[schema(as = Workflow)]
pub(crate) struct WorkflowView {
    workflow: String,
    /// The same as `workflow`.
    name: String,
    description: Option<String>,
    #[schema(value_type = Option<std::collections::BTreeMap<String, schema::ParamSpec>>)]
    params: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    on: Option<Box<RawValue>>,
    overlap: Option<String>,
    #[schema(value_type = Value)]
    timeout: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    result: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    vars: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    keep_in: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    alert: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    defaults: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    steps: Option<Box<RawValue>>,
    /// A short hash of the definition and its files.
    version: String,
    /// The project that defines the workflow.
    project: Option<String>,
    /// That project's last deploy.
    project_deploy: Option<ProjectDeploy>,
    /// The workflow's schedule in plain English.
    times: String,
    /// The time zone of the workflow's dates.
    local_zone: String,
    /// The workflows that this workflow's steps call as sub-workflows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    calls: Vec<String>,
    /// The workflows that this workflow's steps wait for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits_for: Vec<String>,
    /// The upstream workflows listed in `on.after`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    follows: Vec<String>,
    /// The upstream runs that this workflow is still waiting for. Omitted in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    awaited: Vec<AwaitedSuccess>,
    /// Each upstream workflow's last successful run, if that run's parameters prevent it from triggering this workflow. Omitted
    /// in lists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    passed_over: Vec<PassedOverRun>,
    /// The workflows that call this workflow.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    callers: Vec<String>,
    /// The downstream workflows that start after this workflow succeeds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    followers: Vec<String>,
    /// The queues that a token must have access to in order to start this workflow.
    queues: Vec<String>,
    paused: bool,
    #[schema(value_type = schema::ScheduleStatus)]
    status: &'static str,
    /// The secrets, connections, channels and workflows that this workflow refers to but can't use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lacks: Vec<String>,
    last_success_at: Option<Time>,
    consecutive_failures: u32,
    /// The channels that receive the workflow's alerts.
    channels: Vec<String>,
    next: Vec<Time>,
    /// The last 20 runs, newest first, excluding backfill runs.
    runs: Vec<RunView>,
    /// The last 20 backfill runs, if `runs` has fewer than 20.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    backfill_runs: Vec<RunView>,
    /// The most recent check for new files (`on.files`), if it failed.
    failed_scan: Option<FailedScan>,
    /// After a change: warnings about possible mistakes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

/// An upstream run that must succeed before a downstream workflow starts.
#[derive(Serialize, ToSchema)]
struct AwaitedSuccess {
    workflow: String,
    time: Time,
    /// The status of the upstream workflow for that scheduled time.
    reason: String,
}

/// An upstream run that doesn't count towards starting a downstream workflow.
#[derive(Serialize, ToSchema)]
struct PassedOverRun {
    workflow: String,
    run: Id,
}

/// A job that failed to list the directory that a workflow watches.
#[derive(Serialize, ToSchema)]
struct FailedScan {
    job: Id,
    error: String,
}

impl WorkflowView {
    pub(super) fn read(backend: &dyn Backend, uses: &Uses, caller: &Caller, name: &ScheduleName) -> Option<Self> {
        let (snapshot, text) = super::snapshot(&backend.ledger(), name)?;
        let mut lacks = uses.lacks(backend, name);
        lacks.extend(links::lacks(&backend.ledger(), &snapshot.schedule().job));
        let snapshot = snapshot.with_lacks(lacks);
        let (text, schedule) = (String::from_utf8(text).ok()?, snapshot.schedule());
        let text = shown_to(caller, &schedule.job, text);
        let definition = members::of(&text)?;
        let raw = |field: &str| RawValue::from_string((*definition.get(field)?).to_owned()).ok();
        let view = ScheduleView::of(&snapshot, backend.now());
        let backfill_runs = RunView::backfills_of(&backend.ledger(), name.as_str(), &view.runs);

        let own = schedule.job.fields.links().map(|links| (**links).clone()).unwrap_or_default();
        let naming_it_in = |list: fn(&Links) -> &Vec<String>| -> Vec<String> {
            let ledger = backend.ledger();
            let others = links::naming(&ledger, name.as_str()).filter(|other| caller.may_use_job(&other.job));
            let related = others.filter(|other| {
                other
                    .job
                    .fields
                    .links()
                    .is_some_and(|links| list(links).iter().any(|named| ledger.is_same_name(named, name.as_str())))
            });
            related.map(|other| other.name.to_string()).collect()
        };
        let queues = backend.ledger().reached_queues(&schedule.job);
        let callers = naming_it_in(|links| &links.calls);
        let followers = naming_it_in(|links| &links.follows);
        let triggers = Json::parse(definition.get("on").copied().unwrap_or("null")).ok()?;
        let times = match followed_in_words(&triggers.get("after")) {
            followed if followed.is_empty() => view.description,
            followed if schedule.cron.is_empty() && schedule.fields.every().is_none() => format!("after {followed}"),
            followed => format!("{}, and after {followed}", view.description),
        };

        Some(Self {
            workflow: name.to_string(),
            name: name.to_string(),
            description: definition.get("description").and_then(|json| serde_json::from_str(json).ok()),
            params: raw("params"),
            vars: raw("vars"),
            keep_in: raw("keep_in"),
            on: raw("on"),
            timeout: raw("timeout"),
            result: raw("result"),
            overlap: definition.get("overlap").and_then(|json| serde_json::from_str(json).ok()),
            alert: raw("alert"),
            defaults: raw("defaults"),
            steps: raw("steps"),
            version: schedule.definition().version()?.name(),
            project: schedule.fields.project().cloned(),
            project_deploy: schedule.fields.project().and_then(|project| ProjectDeploy::of(&backend.ledger(), project)),
            times,
            calls: own.calls,
            waits_for: own.waits_for,
            follows: own.follows,
            awaited: Vec::new(),
            passed_over: Vec::new(),
            callers,
            followers,
            queues,
            paused: view.paused,
            status: view.status,
            lacks: view.lacks,
            last_success_at: view.last_success_at,
            consecutive_failures: view.consecutive_failures,
            channels: view.channels.to_vec(),
            next: view.next,
            runs: view.runs,
            backfill_runs,
            local_zone: schedule.time_zone.clone(),
            failed_scan: backend.ledger().failed_scan(schedule).map(|scan| FailedScan {
                job: Id(scan.id),
                error: scan.error.map(|error| error.message).unwrap_or_default().to_string(),
            }),
            warnings: Vec::new(),
        })
    }

    pub(super) fn with_awaited(mut self, api: &Api, caller: &Caller, name: &ScheduleName) -> Self {
        let now = api.backend.now();
        let ledger = api.backend.ledger();
        let Some((row, _)) = ledger.schedule(name) else { return self };
        let may_see = |name: &str| ledger.workflow(name).is_some_and(|other| caller.may_use_job(&other.job));

        for missing in awaited::successes(&ledger, &api.versions, row, now) {
            let reason = if may_see(&missing.workflow) {
                missing.reason
            } else {
                "the token can't see that workflow's runs".to_owned()
            };
            self.awaited.push(AwaitedSuccess { workflow: missing.workflow, time: Time(missing.time), reason });
        }
        for (workflow, run) in awaited::passed_over(&ledger, &api.versions, row) {
            if may_see(&workflow) {
                self.passed_over.push(PassedOverRun { workflow, run: Id(run) });
            }
        }
        self
    }

    pub(super) fn without_steps(self) -> Self {
        Self { defaults: None, steps: None, ..self }
    }

    pub(super) fn with_warnings(self, warnings: Option<Vec<Warning>>) -> Self {
        Self { warnings: warnings.unwrap_or_default(), ..self }
    }
}

/// Removes the fields that only responses have. `name` stays unless the body is a response, because it is a likely mistake.
pub(super) fn without_read_only(body: &Bytes) -> Bytes {
    let given = std::str::from_utf8(body).ok().and_then(members::of);
    let Some(mut given) = given.filter(|given| given.contains_key("version")) else { return body.clone() };
    given.retain(|field, _| !READ_ONLY.contains(&field.as_str()));
    members::write(&given).into()
}
