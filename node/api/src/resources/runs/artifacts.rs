//! Lists and downloads the files that the steps of a run have kept.

mod secrets;

use super::{conflict, definition, find};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{Body, HandlerResult, Response};
use crate::schema::Id;
use crate::{Api, read};
use actix_web::http::StatusCode;
use actix_web::http::header::CONTENT_DISPOSITION;
use bytes::Bytes;
use futures::{StreamExt, stream};
use relais_protocol::jobs::file::{JobFile, pieces_of};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_workflow::run::state::{item_of, last_jobs_of};
use serde::Serialize;
use std::io;
use utoipa::ToSchema;

const LISTED_MAX: usize = 10_000;

/// A run's artifacts, in step order.
#[derive(Serialize, ToSchema)]
pub(crate) struct KeptFilePage {
    files: Vec<KeptFile>,
    /// Whether the list was cut off at the limit of 10,000 artifacts.
    has_more: bool,
}

/// An artifact that a step saved.
#[derive(Serialize, ToSchema)]
struct KeptFile {
    step: String,
    /// The item's index, if the step has items.
    item: Option<u32>,
    /// The job that saved the artifact.
    job: Id,
    path: String,
    size: u64,
    sha256: String,
    /// Whether the artifact is from an unsuccessful attempt. Such artifacts aren't passed to later steps.
    from_failure: bool,
}

impl KeptFile {
    fn all_of(step: &str, job: &Job) -> Vec<Self> {
        let view = |file: &JobFile| Self {
            step: step.to_owned(),
            item: item_of(job).map(|(index, _)| index),
            job: Id(job.id),
            path: file.path.clone(),
            size: file.size,
            sha256: file.sha256.to_string(),
            from_failure: job.state != JobState::Succeeded,
        };
        job.kept_files().iter().filter(|file| !file.is_folder()).map(view).collect()
    }
}

/// `GET /v1/runs/{id}/files`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let run = find(api, request).await?;
    let workflow = definition(api, &run.spec)?;
    let positions = match request.query.one("step")? {
        Some(name) => vec![workflow.position(name).map_err(|why| Problem::new(ProblemKind::NotFound, why))?],
        None => workflow.order.clone(),
    };

    let backend = api.backend.clone();
    let collect = move || {
        let source = || backend.ledger();
        let mut files = Vec::new();
        for step in positions.iter().map(|at| &workflow.steps[*at]).filter(|step| step.keeps_files()) {
            let own = last_jobs_of(&source, &run, step).flat_map(|job| KeptFile::all_of(&step.name, &job));
            files.extend(own.take(LISTED_MAX + 1 - files.len()));
        }

        let has_more = files.len() > LISTED_MAX;
        files.truncate(LISTED_MAX);
        KeptFilePage { files, has_more }
    };
    Response::json(&read::in_turn(api, collect).await?)
}

/// `GET /v1/jobs/{id}/file`.
pub(crate) async fn download(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (job, _) = read::find_job(api, &request.object, freshness)?;
    let path = request.query.one("path")?;
    let path = path
        .ok_or_else(|| Problem::new(ProblemKind::InvalidRequest, "`path` is missing; specify the artifact's path"))?;

    let run = job.workflow_run_id().and_then(|id| api.backend.ledger().job(id));
    let file = job.kept_files().iter().find(|file| file.path == path && !file.is_folder());
    let Some((run, file)) = run.zip(file) else {
        let detail =
            format!("job {} has no artifact `{path:.200}`; GET /v1/runs/ID/files lists a run's artifacts", job.id);
        return Err(Problem::new(ProblemKind::NotFound, detail));
    };

    secrets::check_download(api, &request.caller, &run, &job, file).await?;
    let content = if file.is_outside() {
        api.backend.large_kept_file(run.id, job.clone(), file.clone()).await.map_err(conflict)?
    } else {
        stream::iter(pieces(api, file)).boxed()
    };
    // A browser must never run a file as a part of the page.
    let response = Response::new(StatusCode::OK, "application/octet-stream", Body::Stream(content));
    Ok(response.with_header(CONTENT_DISPOSITION, "attachment"))
}

fn pieces(api: &Api, file: &JobFile) -> impl Iterator<Item = io::Result<Bytes>> + use<> {
    let backend = api.backend.clone();
    let hash = file.sha256;
    let read = move |index| backend.ledger().file_piece(hash, index).ok_or_else(|| io::Error::other("it was deleted"));
    (0..pieces_of(file.size)).map(read)
}
