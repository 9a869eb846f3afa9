//! The routes `/v1/files`: a client asks which contents the cluster lacks, stores those, and then names them by their hashes.
//!
//! For a limited token, the contents of other queues count as missing. So no answer tells what those queues have.

use super::foreign_files::{foreign_among, proof_of_upload};
use crate::commit::commit_or_fail;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::http::route::Permission;
use crate::queue_access::limited_caller;
use crate::{Api, read};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use relais_protocol::jobs::file::{FILES_BYTES_MAX, FileHash, cut};
use relais_protocol::jobs::file_set;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::record::{Record, Refusal};
use relais_spec::job::{NewFile, hash};
use relais_spec::json;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The most contents in each list of an upload.
const UPLOADS_MAX: usize = 5_000;
/// The most bytes in the lists that one question makes a node read.
const READ_LISTS_BYTES_MAX: usize = 64 << 20;
/// The most bytes in the lists that one entry makes the ledger count. That is about 150,000 files.
const NEW_LISTS_BYTES_MAX: u64 = 16 << 20;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct StoreFilesBody {
    /// File contents, as text.
    #[schema(value_type = Option<Vec<String>>)]
    texts: Option<Box<RawValue>>,
    /// File contents, base64-encoded.
    #[schema(value_type = Option<Vec<String>>)]
    base64: Option<Box<RawValue>>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct MissingFilesBody {
    /// The hex-encoded SHA-256 of each file.
    #[schema(value_type = Option<Vec<String>>)]
    files: Option<BTreeSet<FileHash>>,
    /// The SHA-256 hash of each file set's listing.
    #[schema(value_type = Option<Vec<String>>)]
    sets: Option<BTreeSet<FileHash>>,
}

/// The files that need to be uploaded.
#[derive(Serialize, ToSchema)]
pub(crate) struct MissingFiles {
    /// The hashes of the missing files. The files in a set are only reported once the set's listing has been uploaded.
    #[schema(value_type = Vec<String>)]
    missing: BTreeSet<FileHash>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct ReadFilesBody {
    /// The hex-encoded SHA-256 of each file.
    #[schema(value_type = Vec<String>)]
    files: BTreeSet<FileHash>,
}

/// The contents of stored files.
#[derive(Serialize, ToSchema)]
pub(crate) struct FileContents {
    /// The contents, base64-encoded and keyed by hash. Files that aren't stored are omitted.
    contents: BTreeMap<String, String>,
}

/// Reading stops at the limit, because millions of empty strings take much more memory than their text.
fn strings(list: Option<&RawValue>, pointer: &str) -> Result<Vec<String>, Problem> {
    let Some(list) = list else { return Ok(Vec::new()) };
    let wrong = || Problem::invalid_field(pointer, format!("must be a list of at most {UPLOADS_MAX} strings"));
    let items = json::first_items(list.get().as_bytes(), UPLOADS_MAX + 1).map_err(|_| wrong())?;
    if items.len() > UPLOADS_MAX {
        return Err(wrong());
    }
    items.iter().map(|item| serde_json::from_str(item.get()).map_err(|_| wrong())).collect()
}

/// `POST /v1/files`.
pub(crate) async fn store(api: &Api, request: &Request) -> HandlerResult {
    let body = json::read::<StoreFilesBody>(&request.body)?;
    let mut contents: Vec<Bytes> = strings(body.texts.as_deref(), "/texts")?.into_iter().map(Bytes::from).collect();
    for (at, text) in strings(body.base64.as_deref(), "/base64")?.into_iter().enumerate() {
        let content = STANDARD
            .decode(text)
            .map_err(|_| Problem::invalid_field(format!("/base64/{at}"), "is not valid base64"))?;
        contents.push(content.into());
    }
    if contents.iter().any(|content| content.len() as u64 > FILES_BYTES_MAX) {
        return Err(Problem::new(
            ProblemKind::TooLarge,
            "a file is limited to 16 MiB; have the job download larger data itself",
        ));
    }

    let by_hash: BTreeMap<FileHash, Bytes> = contents.into_iter().map(|content| (hash(&content), content)).collect();
    let mut records = Vec::new();
    for (sha256, content) in &by_hash {
        let proof = request.caller.is_limited().then(|| proof_of_upload(&request.caller, *sha256));
        records.extend(cut(*sha256, content).chain(proof).map(|piece| Record::FilePiece(Box::new(piece))));
    }
    if !records.is_empty() {
        commit_or_fail(api, records).await?;
    }
    Ok(Response::no_content())
}

/// `POST /v1/files:missing`.
pub(crate) async fn find_missing(api: &Api, request: &Request) -> HandlerResult {
    let body = json::read::<MissingFilesBody>(&request.body)?;
    read::refresh(api, false).await.require_current()?;

    let mut missing = missing_among(api, body.files.unwrap_or_default()).await?;
    let of_sets = missing_in_sets(api, body.sets.unwrap_or_default()).await?;
    missing.extend(of_sets);
    // An empty file is never stored, and never lacks.
    missing.remove(&hash(&[]));
    Response::json(&MissingFiles { missing })
}

/// `POST /v1/files:read`.
pub(crate) async fn read_contents(api: &Api, request: &Request) -> HandlerResult {
    let ReadFilesBody { files } = json::read(&request.body)?;
    // A kept file can have a secret. A caller who may run programs could print that anyway.
    if !request.caller.grants_with(Permission::Submit).iter().any(|grant| grant.has_kind(JobKind::Exec.name())) {
        return Err(Problem::new(ProblemKind::Forbidden, "reading files requires a token that can submit `exec` jobs"));
    }

    read::refresh(api, false).await.require_current()?;
    let foreign = foreign_among(api, files.clone()).await?;

    let backend = api.backend.clone();
    let render = move || -> HandlerResult {
        let mut contents = BTreeMap::new();
        let mut bytes = 0;
        for sha256 in files.difference(&foreign) {
            let Some(content) = backend.ledger().file_content(*sha256) else { continue };
            bytes += content.len() as u64;
            if bytes > FILES_BYTES_MAX {
                return Err(Problem::new(
                    ProblemKind::TooLarge,
                    "these files total more than 16 MiB; request fewer at a time",
                ));
            }
            contents.insert(sha256.to_string(), STANDARD.encode(content));
        }
        Response::json(&FileContents { contents })
    };
    read::large_response(api, render).await
}

async fn missing_among(api: &Api, contents: BTreeSet<FileHash>) -> Result<BTreeSet<FileHash>, Problem> {
    let (stored, absent): (BTreeSet<_>, BTreeSet<_>) =
        contents.into_iter().partition(|content| api.backend.ledger().file_size(*content).is_some());
    let mut missing = foreign_among(api, stored).await?;
    missing.extend(absent);
    Ok(missing)
}

/// Returns the lists that are missing, and the missing files of the other lists.
async fn missing_in_sets(api: &Api, sets: BTreeSet<FileHash>) -> Result<BTreeSet<FileHash>, Problem> {
    let mut missing = missing_among(api, sets.clone()).await?;
    let lists = &sets - &missing;
    if lists.is_empty() {
        return Ok(missing);
    }

    let backend = api.backend.clone();
    let look_up = move || -> Result<(Vec<(FileHash, u64)>, Vec<(FileHash, u64)>), Problem> {
        let mut members: BTreeSet<(FileHash, u64)> = BTreeSet::new();
        let mut bytes = 0;
        for set in lists {
            let list = backend.ledger().file_content(set).ok_or(Refusal::FileMissing)?;
            bytes += list.len();
            if bytes > READ_LISTS_BYTES_MAX {
                return Err(too_many_sets());
            }
            let wrong = |why: file_set::ListError| {
                Problem::new(ProblemKind::InvalidRequest, format!("{set} is not a valid file set listing: {why}"))
            };
            let files = file_set::read(&list).map_err(wrong)?;
            members.extend(files.iter().filter(|file| file.size > 0).map(|file| (file.sha256, file.size)));
        }
        Ok(members.into_iter().partition(|(content, size)| backend.ledger().has_file(*content, *size)))
    };
    let (stored, absent) = read::in_turn(api, look_up).await??;

    let stored: BTreeSet<FileHash> = stored.into_iter().map(|(content, _)| content).collect();
    let foreign = foreign_among(api, stored).await?;
    missing.extend(absent.into_iter().map(|(content, _)| content).chain(foreign));
    Ok(missing)
}

fn too_many_sets() -> Problem {
    let detail = "the file sets contain too many files in total; submit fewer jobs at a time, or use the same exclude patterns \
        for all jobs that upload the same directory";
    Problem::new(ProblemKind::TooLarge, detail)
}

/// Returns the files that a request names only by their hash, although the caller may not.
pub(crate) async fn foreign_files(api: &Api, files: &[NewFile]) -> Result<BTreeSet<FileHash>, Problem> {
    let mut named: BTreeSet<FileHash> =
        files.iter().filter(|new| new.content.is_none() && new.file.size > 0).map(|new| new.file.sha256).collect();
    for sent in files.iter().filter(|new| new.content.is_some()) {
        named.remove(&sent.file.sha256);
    }
    foreign_among(api, named).await
}

/// Refuses a whole request if it can't have one of the sets among its files.
pub(super) async fn check_sets(api: &Api, files: &[NewFile]) -> Result<(), Problem> {
    let mut sizes: BTreeMap<FileHash, u64> = BTreeMap::new();
    for new in files.iter().filter(|new| new.file.is_set()) {
        let size = sizes.entry(new.file.sha256).or_default();
        *size = new.file.size.max(*size);
    }
    if sizes.is_empty() {
        return Ok(());
    }
    // The files may have been sent to another node a moment ago.
    read::refresh(api, false).await.require_current()?;

    let all: BTreeSet<FileHash> = sizes.keys().copied().collect();
    sizes.retain(|set, _| !api.backend.ledger().holds_set(*set));
    let unchecked = if limited_caller().is_some() { all } else { sizes.keys().copied().collect() };
    if !missing_in_sets(api, unchecked).await?.is_empty() {
        return Err(Refusal::FileMissing.into());
    }
    if sizes.values().sum::<u64>() > NEW_LISTS_BYTES_MAX { Err(too_many_sets()) } else { Ok(()) }
}
