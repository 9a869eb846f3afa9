//! The checks of `apply` that need no cluster, for `relais check`.
//!
//! They run against an empty ledger. What the documents name but don't define is taken to exist, and is listed.

use super::documents::{self, Document, body_of};
use super::kinds::Kind;
use crate::http::problem::Problem;
use crate::resources::definitions::{self, uses};
use crate::resources::schedules::view::warnings_of;
use crate::{resources::queues, resources::workflows};
use relais_core::ledger::Ledger;
use relais_core::rows::MemoryRows;
use relais_protocol::access::document::{DocumentId, DocumentKind};
use relais_protocol::access::redaction::HIDDEN;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName};
use relais_protocol::time::UnixMs;
use relais_spec::access::{Access, Hints, Planned};
use relais_spec::project::Findings;
use relais_spec::service::{RawService, pointer_in_service};
use relais_spec::spelling::nearest;
use relais_spec::{Cause, SpecError, Warning, json};
use relais_workflow::files::store;
use relais_workflow::{ValidWorkflow, Workflow, check_scan, links, possible_jobs};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Checks the JSON texts of documents.
#[must_use]
pub fn check_documents(texts: &[&str], now: UnixMs) -> Findings {
    let mut problems = Vec::new();
    let mut warnings = Vec::new();
    let mut checker = Checker {
        ledger: Ledger::new(Arc::new(MemoryRows::default())),
        now,
        planned: Planned::new(),
        assumed: BTreeSet::new(),
        workflows: Vec::new(),
        warnings: Vec::new(),
    };

    let mut renames = BTreeMap::new();
    for document in documents::read_all(texts.iter().copied(), &mut problems) {
        renames.extend(document.renamed_from.as_ref().map(|former| (former.to_string(), document.name.clone())));
        let pointer = document.pointer.clone();
        problems.extend(checker.check(document).err().map(|problem| problem.at(&pointer)));
        warnings.extend(checker.warnings.drain(..).map(|warning| warning.under(&pointer)));
    }

    // A workflow with a mistake would count as missing.
    let is_complete = problems.is_empty();
    for found in links::check(&checker.workflows.iter().map(|(_, workflow)| workflow).collect::<Vec<_>>(), &renames) {
        let own = checker.workflows.iter().find(|(_, workflow)| workflow.name == found.workflow);
        let pointer = format!("{}{}", own.map_or("", |(pointer, _)| pointer.as_str()), found.pointer);
        if found.is_error {
            problems.push(Problem::invalid_field(pointer, found.detail));
        } else if is_complete {
            warnings.push(Warning::new(&pointer, found.detail));
        }
    }

    let errors = Problem::first_or_all(problems).err().map(Problem::into_errors).unwrap_or_default();
    Findings { errors, warnings, assumed: checker.assumed }
}

struct Checker {
    ledger: Ledger,
    now: UnixMs,
    planned: Planned,
    assumed: BTreeSet<DocumentId>,
    /// The valid workflows, each with the pointer of its document.
    workflows: Vec<(String, Workflow)>,
    /// Those of the current document.
    warnings: Vec<Warning>,
}

fn unless_missing(checked: Result<(), SpecError>) -> Result<(), SpecError> {
    match checked {
        Err(SpecError::Fields(Cause::Missing, _)) => Ok(()),
        other => other,
    }
}

/// An exported file stands for the stored values by a placeholder, which only the cluster can fill.
fn with_hidden_values(body: &str) -> String {
    body.replace(HIDDEN, "hidden-value-of-the-cluster")
}

impl Checker {
    fn access(&self) -> Access<'_> {
        Access { ledger: &self.ledger, hints: Hints::None, planned: &self.planned }
    }

    fn check(&mut self, document: Document<'_>) -> Result<(), Problem> {
        let Document { kind, pointer, name, fields, .. } = document;
        let body = body_of(kind, &name, fields)?;
        match kind {
            Kind::Channel => self.settings(DocumentKind::Channel.named(&name), &body),
            Kind::Connection => self.settings(DocumentKind::Connection.named(&name), &body),
            Kind::Queue => {
                let queue = QueueName::parse(&name).map_err(|why| Problem::invalid_field("/queue", why))?;
                self.alert(queues::settings::config(json::read(body.as_bytes())?)?.fields.alert(), &queue)
            }
            Kind::Schedule => self.schedule(&name, &with_hidden_values(&body)),
            Kind::Service => self.service(&name, &with_hidden_values(&body)),
            Kind::Workflow => {
                let workflow = relais_workflow::check(body.as_bytes(), None)?;
                let checked = self.workflow(&workflow);
                self.workflows.push((pointer, workflow.definition));
                checked
            }
        }
    }

    /// Notes the names that no document defines, and warns of those that are close to one which does.
    fn assume(&mut self, named: impl IntoIterator<Item = DocumentId>, pointer: &str) {
        for id in named {
            if self.planned.contains_key(&id) {
                continue;
            }

            let defined = self.planned.keys().filter(|other| other.kind == id.kind).map(|other| other.name.as_str());
            let near = nearest(&id.name, defined).map(str::to_owned);
            if id.kind == DocumentKind::Secret {
                self.planned.insert(id.clone(), Some(Default::default()));
            } else if let Some(near) = near {
                self.warnings
                    .push(Warning::new(pointer, format!("the files don't define the {id}; did you mean `{near}`?")));
            }
            self.assumed.insert(id);
        }
    }

    fn settings(&mut self, id: DocumentId, body: &str) -> Result<(), Problem> {
        let mut content = definitions::read_alone(&id, body.as_bytes())?;
        // Whether labels fit together depends on the nodes that there are.
        content.nodes.clear();
        self.assume(uses::secrets_of(&content), "");
        self.planned.insert(id, Some(content));
        Ok(())
    }

    fn alert(&mut self, rule: Option<&AlertRule>, queue: &QueueName) -> Result<(), Problem> {
        self.assume(uses::channels_of(rule), "/alert/to");
        Ok(rule.map_or(Ok(()), |rule| unless_missing(self.access().check_alert(rule, queue)))?)
    }

    /// `pointer` is the place for warnings.
    fn job(&mut self, spec: &JobSpec, pointer: &str) -> Result<(), SpecError> {
        self.assume(uses::named_by(spec), pointer);
        unless_missing(self.access().check(&mut spec.clone()))
    }

    fn schedule(&mut self, name: &str, body: &str) -> Result<(), Problem> {
        ScheduleName::parse(name).map_err(|why| Problem::invalid_field("/schedule", why))?;
        let valid = relais_spec::schedule::check(body.as_bytes(), name, self.now)?;
        let schedule = &valid.set.schedule;

        self.warnings.extend(valid.warnings.into_iter().chain(warnings_of(schedule, self.now)));
        self.job(&schedule.job, "/job").map_err(|error| Problem::from(error).with_pointer_prefix("/job"))?;
        self.alert(schedule.fields.alert(), &schedule.job.queue)
    }

    fn service(&mut self, name: &str, body: &str) -> Result<(), Problem> {
        ScheduleName::parse_as(DefinitionKind::Service, name).map_err(|why| Problem::invalid_field("/service", why))?;
        let raw = json::read::<RawService<'_>>(body.as_bytes())?;
        let job = raw.job();
        let valid = raw.check(name, &job)?;
        let Schedule { job, fields, .. } = &valid.set.schedule;

        let located = valid.warnings.into_iter().map(|one| Warning::new(&pointer_in_service(&one.pointer), one.detail));
        self.warnings.extend(located);
        self.job(job, "").map_err(|error| Problem::from(error).map_pointers(pointer_in_service))?;
        self.alert(fields.alert(), &job.queue)
    }

    fn workflow(&mut self, workflow: &ValidWorkflow) -> Result<(), Problem> {
        let ValidWorkflow { definition, schedule, .. } = workflow;
        self.warnings.extend_from_slice(&workflow.warnings);
        self.warnings.extend(warnings_of(schedule, self.now).into_iter().map(|warning| warning.under("/on/schedule")));

        let reloads = workflows::reloads::of_steps(&self.ledger, workflow, &self.planned);
        let mut problems = Vec::from_iter((!reloads.is_empty()).then(|| Problem::invalid_fields(reloads)));
        for step in &definition.steps {
            let checked = possible_jobs(step).try_for_each(|job| {
                let job = job?;
                self.warnings
                    .extend(job.warnings.into_iter().map(|one| Warning::new(&step.pointer(&one.pointer), one.detail)));
                self.job(&job.spec, &step.pointer("/payload"))
            });
            problems.extend(checked.err().map(|error| Problem::from(step.locate(error))));
        }

        if let Some(watch) = schedule.definition().watch() {
            problems.extend(check_scan(watch, |scan| self.job(scan, "/on/files")).err().map(Problem::from));
        }
        self.assume(definition.hook.as_ref().map(|hook| DocumentKind::Secret.named(&hook.secret)), "");
        problems.extend(unless_missing(store::check_store(&self.access(), definition)).err().map(Problem::from));
        problems.extend(self.alert(schedule.fields.alert(), &schedule.job.queue).err());
        Problem::first_or_all(problems)
    }
}
