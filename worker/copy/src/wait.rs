//! Looks once for the files that a step waits for. The checkpoint tells the next look what this one has seen.

use crate::ends;
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::matches::{RESULT_PATHS_BYTES_MAX, Search};
use crate::seen::hash;
use crate::store::Entry;
use relais_formats::{Connection, Payload, QUIET_MS, Secrets, WaitSpec, WaitTask};
use relais_protocol::time::{UnixMs, duration_text};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

/// The times of files come from another clock. A file that is older by so much more needs no second look.
const CLOCK_MARGIN_MS: u64 = 600_000;
/// A store that has not answered after this time counts as down for this look.
const LOOK_LIMIT: Duration = Duration::from_secs(300);

/// The versions of the files that a look has found, and since when they are the same.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Sighting {
    versions: u64,
    since: UnixMs,
}

fn versions_of(files: &[Entry]) -> u64 {
    files.iter().map(hash).fold(0, u64::wrapping_add)
}

async fn find(spec: &WaitSpec, connection: &Connection, secrets: Secrets) -> Result<Vec<Entry>> {
    let source = ends::open_to_list(connection, secrets).await?;
    let search = Search {
        path: &spec.path,
        pattern: spec.pattern.as_ref(),
        window: None,
        paths_bytes_max: RESULT_PATHS_BYTES_MAX,
        bytes_beside_path: 0,
        needs_all: false,
    };
    Ok(if_present(search.in_store(&*source).await)?.unwrap_or_default())
}

pub(crate) async fn run(task: WaitTask) -> Result<()> {
    let Payload::Wait(spec) = Payload::parse(&task.payload)? else { unreachable!("the node has read it as a wait") };
    let connection = Connection::parse(&task.store.connection)?;
    WaitSpec::check_connection(&connection)?;

    let place = format!("{}:{}", spec.connection, spec.path);
    let shown_deadline = task.began_at.plus(spec.timeout_ms);
    // The clock of this machine may differ from that of the cluster, which would end the wait too early or too late.
    let began_here = task.waited_ms.map_or(task.began_at, |ms| UnixMs(host::now().0.saturating_sub(ms)));
    let deadline = began_here.plus(spec.timeout_ms);
    let not_yet = |why: &str, is_over: bool| {
        if !is_over {
            return Kind::Awaited.because(format!("waiting for {place} until {shown_deadline}: {why}"));
        }
        let waited = duration_text(spec.timeout_ms);
        let next = "retry the run once the file has arrived, or increase `timeout`";
        Kind::Fatal.because(format!("timed out waiting for {place} after {waited}: {why}; {next}"))
    };

    let found = tokio::time::timeout(LOOK_LIMIT, find(&spec, &connection, task.store.secrets.clone())).await;
    let now = host::now();
    let files = match found {
        Ok(Ok(files)) if !files.is_empty() => files,
        Ok(Ok(_)) => return Err(not_yet("there is no such file", now >= deadline)),
        Ok(Err(error)) if error.kind.retry_can_help() => return Err(not_yet(&error.message, now >= deadline)),
        Ok(Err(error)) => return Err(error.about(&place)),
        Err(_) => return Err(not_yet("the storage isn't responding", now >= deadline)),
    };

    let versions = versions_of(&files);
    let earlier: Option<Sighting> = host::read(host::CHECKPOINT);
    let sighting = earlier.filter(|earlier| earlier.versions == versions).unwrap_or(Sighting { versions, since: now });
    let is_old = |file: &Entry| file.modified.is_some_and(|time| now.since(time) > spec.quiet_ms + CLOCK_MARGIN_MS);
    let are_whole = !spec.is_quiet_explicit && files.iter().all(|file| file.appears_whole);
    let mut is_complete = are_whole || now.since(sighting.since) >= spec.quiet_ms || files.iter().all(is_old);
    // A look waits for the usual quiet time by itself, since the next one may be an hour away.
    if !is_complete && spec.quiet_ms <= QUIET_MS {
        tokio::time::sleep(Duration::from_millis(spec.quiet_ms)).await;
        let later = find(&spec, &connection, task.store.secrets).await;
        is_complete = later.is_ok_and(|later| versions_of(&later) == versions);
    }
    if !is_complete {
        host::write(host::CHECKPOINT, &sighting).map_err(Error::scratch)?;
        // A file that the last look finds may still show that it is complete.
        let is_over = earlier.is_some_and(|earlier| earlier.since >= deadline && earlier.versions != versions);
        return Err(not_yet("the file exists, but may still be changing", is_over));
    }

    let mut paths: Vec<String> = files.into_iter().map(|file| file.name).collect();
    paths.sort_unstable();
    host::write(host::RESULT, &json!({"path": paths[0], "files": paths})).map_err(Error::scratch)
}
