//! Sends the contents that a cluster lacks, and reads stored ones.

use super::bundle::{Bundle, LocalFile};
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use crate::shared::output::progress::Progress;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use relais_client::{Client, Error, Request, Response};
use relais_protocol::jobs::file::{FileHash, JobFile};
use relais_protocol::jobs::file_set;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The size of one request. A larger file travels alone.
const BATCH_BYTES: u64 = 4 << 20;
const BATCH_FILES: usize = 2_000;
/// The lists take one round, and their files another. More are needed only if the cluster deletes contents meanwhile.
const ROUNDS_MAX: usize = 6;
/// A single job with up to so many files brings them along, which takes one request.
const INLINE_FILES_MAX: usize = 100;

/// The state of the contents in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stock {
    Complete,
    /// Some are missing, because a dry run sends none.
    Incomplete,
}

#[derive(Deserialize)]
struct Missing {
    missing: Vec<FileHash>,
}

#[derive(Deserialize)]
struct Contents {
    contents: BTreeMap<FileHash, String>,
}

async fn post(client: &Client, path: &str, body: &Value) -> Result<Response, Error> {
    // To store a content twice changes nothing, so each of these requests can be repeated through a failover.
    client.send(&Request::post(path, body.to_string()).harmless()).await
}

fn batches<T>(items: impl IntoIterator<Item = T>, size_of: impl Fn(&T) -> u64) -> Vec<Vec<T>> {
    let mut all: Vec<Vec<T>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        bytes += size_of(&item);
        match all.last_mut() {
            Some(last) if bytes <= BATCH_BYTES && last.len() < BATCH_FILES => last.push(item),
            _ => {
                bytes = size_of(&item);
                all.push(vec![item]);
            }
        }
    }
    all
}

/// Returns the files and lists of bundles, by hash.
pub(crate) fn contents_of<'a>(bundles: &[&'a Bundle]) -> BTreeMap<FileHash, &'a LocalFile> {
    let mut contents = BTreeMap::new();
    let mut sets = BTreeSet::new();
    for &bundle in bundles {
        // Hundreds of documents can share a set.
        if bundle.list.as_ref().is_none_or(|list| sets.insert(list.file.sha256)) {
            contents.extend(bundle.files.iter().chain(&bundle.list).map(|local| (local.file.sha256, local)));
        }
    }
    contents
}

/// Stores the contents that the cluster lacks.
pub(crate) async fn upload(
    client: &Client,
    printer: Printer,
    bundles: &[&Bundle],
    dry_run: bool,
) -> Result<Stock, Failure> {
    let named = bundles.iter().flat_map(|bundle| bundle.named()).map(|local| &local.file).filter(|file| file.size > 0);
    let named: Vec<&JobFile> = named.collect();
    if named.is_empty() {
        return Ok(Stock::Complete);
    }
    let hashes = |of_sets: bool| -> BTreeSet<FileHash> {
        named.iter().filter(|file| file.is_set() == of_sets).map(|file| file.sha256).collect()
    };
    let question = json!({"files": hashes(false), "sets": hashes(true)});
    let contents = contents_of(bundles);

    for _ in 0..ROUNDS_MAX {
        let Missing { missing } = post(client, "/v1/files:missing", &question).await?.json()?;
        if missing.is_empty() {
            return Ok(Stock::Complete);
        }
        if dry_run {
            return Ok(Stock::Incomplete);
        }
        send(client, printer, missing.iter().filter_map(|hash| contents.get(hash).copied()).collect()).await?;
    }
    Err(Failure::Local(
        "the cluster is still missing some of the uploaded files; nothing was changed; try again".to_owned(),
    ))
}

async fn send(client: &Client, printer: Printer, files: Vec<&LocalFile>) -> Result<(), Failure> {
    let progress = Progress::bar(printer, files.len() as u64);
    progress.message("files sent");
    let mut sent = 0;
    for batch in batches(files, |local| local.file.size) {
        let mut texts = Vec::new();
        let mut encoded = Vec::new();
        for local in &batch {
            match as_text(local) {
                Some(text) => texts.push(text),
                None => encoded.push(STANDARD.encode(&local.content)),
            }
        }
        post(client, "/v1/files", &json!({"texts": texts, "base64": encoded})).await?;
        sent += batch.len() as u64;
        progress.update(sent, "files sent");
    }
    Ok(())
}

/// Text is shorter than base64, unless JSON has to escape much of it.
fn as_text(local: &LocalFile) -> Option<&str> {
    let text = str::from_utf8(&local.content).ok()?;
    let added_bytes = |byte: u8| -> usize {
        match byte {
            b'\n' | b'\r' | b'\t' | b'"' | b'\\' => 1,
            _ if byte < b' ' => 5,
            _ => 0,
        }
    };
    (text.bytes().map(added_bytes).sum::<usize>() <= text.len() / 3).then_some(text)
}

/// If a job or a service has many `files`, stores them, and names their set in their place.
pub(crate) async fn send_as_set(
    client: &Client,
    printer: Printer,
    job: &mut Value,
    dry_run: bool,
) -> Result<(), Failure> {
    let Some(entries) = job["files"].as_array() else { return Ok(()) };
    // Entries of another form come from a job file. The node checks those.
    let Some(files) = entries.iter().map(LocalFile::of_inline).collect::<Option<Vec<_>>>() else { return Ok(()) };
    let bundle = Bundle::new(files, Vec::new());

    let is_large = bundle.files.len() > INLINE_FILES_MAX || bundle.bytes() > BATCH_BYTES;
    if is_large {
        upload(client, printer, &[&bundle], dry_run).await?;
        job["files"] = bundle.named().iter().map(LocalFile::by_hash).collect();
    }
    Ok(())
}

/// Returns the contents of those files that the cluster has.
pub(crate) async fn download(client: &Client, files: &[JobFile]) -> Result<BTreeMap<FileHash, Bytes>, Failure> {
    let mut found: BTreeMap<_, _> =
        files.iter().filter(|file| file.size == 0).map(|file| (file.sha256, Bytes::new())).collect();
    let sizes: BTreeMap<_, _> =
        files.iter().filter(|file| file.size > 0).map(|file| (file.sha256, file.size)).collect();
    for batch in batches(sizes, |(_, size)| *size) {
        let hashes: Vec<FileHash> = batch.into_iter().map(|(hash, _)| hash).collect();
        let Contents { contents } = post(client, "/v1/files:read", &json!({"files": hashes})).await?.json()?;
        for (hash, text) in contents {
            let content = STANDARD
                .decode(text)
                .map_err(|error| Failure::Local(format!("the node sent invalid base64: {error}")))?;
            found.insert(hash, content.into());
        }
    }
    Ok(found)
}

/// Returns the files of a set, from its list.
pub(crate) fn members(list: &[u8]) -> Result<Vec<JobFile>, Failure> {
    file_set::read(list).map_err(|error| Failure::Local(format!("can't read the manifest of a file set: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_share_a_request_and_a_large_one_travels_alone() {
        let lengths = |sizes: Vec<u64>| batches(sizes, |size| *size).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(lengths(vec![100; 10_000]), [2_000; 5]);
        assert_eq!(lengths(vec![1, 1, 16 << 20, 1, 1]), [2, 1, 2]);
    }
}
