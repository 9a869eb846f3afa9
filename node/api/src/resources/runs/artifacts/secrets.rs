//! Withholds artifacts that contain a secret from callers who can't read that secret anyway.

use super::pieces;
use crate::backend::Backend;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::resources::runs::{conflict, definition};
use crate::{Api, read};
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::secret::SealedFor;
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_worker::mask::traces;
use relais_workflow::Workflow;
use relais_workflow::files::earlier_secrets::secrets_of;
use relais_workflow::run::state::last_jobs_of;
use std::collections::BTreeSet;
use std::io;

/// A caller who may run programs in the run's queues can read their secrets anyway. One who only approves must not learn them.
pub(super) async fn check_download(
    api: &Api,
    caller: &Caller,
    run: &Job,
    job: &Job,
    file: &JobFile,
) -> Result<(), Problem> {
    if run.spec.queues().all(|queue| caller.may_describe(JobKind::Exec.name(), queue)) {
        return Ok(());
    }

    let workflow = definition(api, &run.spec)?;
    // This search comes first because it can name the secret.
    if !file.is_outside()
        && let Some(name) = find_current_secret(api, &workflow, run, file).await?
    {
        return Err(withheld(&format!("the file contains the secret `{name}`")));
    }
    if file.has_secret() {
        return Err(withheld("the file contained a secret when it was stored"));
    }

    let (backend, run, job, file) = (api.backend.clone(), run.clone(), job.clone(), file.clone());
    match read::in_turn(api, move || unverifiable_secret(&*backend, &workflow, &run, &job, &file)).await? {
        Some(name) => Err(withheld(&format!("the file may contain an earlier value of the secret `{name}`"))),
        None => Ok(()),
    }
}

fn withheld(why: &str) -> Problem {
    Problem::new(ProblemKind::Forbidden, format!("{why}; ask someone with the `submit` role"))
}

/// Returns a secret that changed after the run began, and whose old value the file wasn't searched for. That happens if an
/// earlier version stored the file, or if an earlier step passed the old value on in its own artifacts.
fn unverifiable_secret(
    backend: &dyn Backend,
    workflow: &Workflow,
    run: &Job,
    job: &Job,
    file: &JobFile,
) -> Option<String> {
    let source = || backend.ledger();
    let has_changed = |name: &String, since: &Job| {
        let id = DocumentKind::Secret.named(name);
        backend.ledger().document(&id).is_none_or(|(row, _)| row.updated_at > since.created_at)
    };

    if !file.is_free_of_secrets()
        && let Some(name) = job.spec.secret_names().find(|name| has_changed(name, job))
    {
        return Some(name);
    }

    // A step that the run no longer has could have followed any of the others.
    let position = job.role().step().and_then(|step| workflow.position(&step.name).ok());
    let is_earlier = |at: usize| position.is_none_or(|own| workflow.steps[own].comes_after(at));
    let mut earlier = workflow.steps.iter().enumerate().filter(|(at, _)| is_earlier(*at));
    earlier.find_map(|(_, step)| {
        let names = secrets_of(&source, run, step);
        if names.is_empty() {
            return None;
        }
        let mut suspects = last_jobs_of(&source, run, step)
            .filter(|other| !other.kept_files().iter().all(JobFile::is_free_of_secrets));
        suspects.find_map(|other| names.iter().find(|name| has_changed(name, &other)).cloned())
    })
}

/// Searches a file for the current values of its run's secrets, and returns the name of the first one that it finds.
async fn find_current_secret(
    api: &Api,
    workflow: &Workflow,
    run: &Job,
    file: &JobFile,
) -> Result<Option<String>, Problem> {
    let names: BTreeSet<String> =
        workflow.steps.iter().flat_map(|step| secrets_of(&|| api.backend.ledger(), run, step)).collect();
    let mut secrets = Vec::new();
    for name in names {
        let id = DocumentKind::Secret.named(&name);
        let stored = api.backend.ledger().document(&id).map(|(row, secret)| (row.version, secret.text.clone()));
        let Some((version, sealed)) = stored else { continue };

        let opened = api.backend.open_sealed(SealedFor::Secret(name.clone(), version), sealed).await;
        let no_keys = || {
            Problem::new(
                ProblemKind::NotReady,
                "only a voter can scan a file for secrets; send the request to another node",
            )
        };
        secrets.push((name, opened.ok_or_else(no_keys)?.map_err(conflict)?));
    }

    let pieces = pieces(api, file);
    let search = move || {
        let content = [pieces.collect::<io::Result<Vec<_>>>()?.concat()];
        io::Result::Ok(secrets.into_iter().find(|(_, value)| !traces::of(value, &content).is_empty()))
    };
    let found = read::in_turn(api, search).await?.map_err(|error| conflict(format!("can't read the file: {error}")))?;
    Ok(found.map(|(name, _)| name))
}
