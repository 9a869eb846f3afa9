//! Lists or deletes files. A file that is still being written is left alone, and the output names it.

use crate::error::{Error, Kind, Result, if_present};
use crate::matches::{RESULT_PATHS_BYTES_MAX, Search};
use crate::reading::ReadFiles;
use crate::report::printable;
use crate::seen::hash;
use crate::store::{Entry, Source, Store};
use crate::{ends, host};
use futures::{StreamExt, TryStreamExt, stream};
use relais_formats::{Connection, FileAction, FilesSpec, FilesTask, Payload};
use serde_json::json;
use std::collections::HashSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

/// The paths of the files to delete are held in memory.
const DELETED_PATHS_BYTES_MAX: usize = 16 << 20;
/// A version takes so many bytes in the result of a list.
const VERSION_BYTES: usize = r#""01234567","#.len();
const DELETES_AT_ONCE: usize = 8;
/// The times of files come from another clock.
const CLOCK_MARGIN_MS: u64 = 30_000;

pub(crate) async fn run(task: FilesTask) -> Result<()> {
    let Payload::Files(spec) = Payload::parse(&task.payload)? else { unreachable!("the node has read the payload") };
    act(&spec, task).await.map_err(|error| error.about(&format!("{}:{}", spec.connection, spec.path)))
}

async fn act(spec: &FilesSpec, task: FilesTask) -> Result<()> {
    let connection = Connection::parse(&task.store.connection)?;
    spec.check_connection(&connection)?;
    let settings = ends::settings_to_list(task.store.secrets, connection.timeout);
    let (source, store) = ends::open(&connection.service, settings, &Arc::default()).await?;

    let search = Search {
        path: &spec.path,
        pattern: spec.pattern.as_ref(),
        window: spec.window(task.submitted_at),
        paths_bytes_max: if spec.action == FileAction::List { RESULT_PATHS_BYTES_MAX } else { DELETED_PATHS_BYTES_MAX },
        bytes_beside_path: VERSION_BYTES,
        needs_all: true,
    };
    let mut files = find(&search, &*source).await?;

    if spec.is_quiet_explicit || files.iter().any(|file| !file.appears_whole) {
        drop_changing(&mut files, &search, &*source, spec.quiet_ms).await?;
    }
    files.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let replaced = drop_unread(&mut files, &ReadFiles::of(&task.readings)?);

    let mut result = json!({"count": files.len(), "size": files.iter().map(|file| file.size).sum::<u64>()});
    match spec.action {
        FileAction::List => {
            files.iter().for_each(|file| tell(&file.name));
            result["files"] = files.iter().map(|file| file.name.as_str()).collect();
            result["versions"] = files.iter().map(Entry::version).collect();
        }
        FileAction::Delete => {
            let store = store.ok_or_else(|| Kind::Fatal.because("this connection is read-only"))?;
            delete(&*store, &files).await?;
            result["replaced"] = replaced.into();
        }
    }
    host::write(host::RESULT, &result).map_err(Error::scratch)
}

async fn find(search: &Search<'_>, source: &dyn Source) -> Result<Vec<Entry>> {
    let found = if_present(search.in_store(source).await)?;
    match &found {
        Some(files) if files.is_empty() => tell("no matching files"),
        Some(_) => {}
        None => {
            // A bucket or a root that is gone must not look like an empty folder.
            source.check("").await?;
            tell("no such file or directory");
        }
    }
    Ok(found.unwrap_or_default())
}

async fn drop_changing(files: &mut Vec<Entry>, search: &Search<'_>, source: &dyn Source, quiet_ms: u64) -> Result<()> {
    let is_young = |file: &Entry| file.modified.is_none_or(|time| host::now().since(time) < quiet_ms + CLOCK_MARGIN_MS);
    if quiet_ms == 0 || !files.iter().any(is_young) {
        return Ok(());
    }

    tell("checking whether the newest files are still being written; set `quiet: 0s` to skip this check");
    tokio::time::sleep(Duration::from_millis(quiet_ms)).await;
    let later: HashSet<u64> = find(search, source).await?.iter().map(hash).collect();

    for changed in files.extract_if(.., |file| !later.contains(&hash(file))) {
        tell(&format!("skipped {} because it was just modified", changed.name));
    }
    Ok(())
}

/// Leaves out the versions that the run didn't read, and returns their number.
fn drop_unread(files: &mut Vec<Entry>, read: &ReadFiles<'_>) -> usize {
    let unread: Vec<Entry> = files.extract_if(.., |file| read.has_missed(file)).collect();
    for file in &unread {
        tell(&format!("warning: {} was not deleted because this run didn't read its current version", file.name));
    }
    unread.len()
}

async fn delete(store: &dyn Store, files: &[Entry]) -> Result<()> {
    let one = async |file: &Entry| {
        let deleted = if_present(store.delete(&file.name).await);
        deleted.map_err(|error| error.about(&format!("\"{:.200}\" can't be deleted", file.name)))?;
        tell(&format!("deleted {}", file.name));
        Ok::<_, Error>(())
    };
    stream::iter(files).map(one).buffer_unordered(DELETES_AT_ONCE).try_collect::<()>().await?;
    store.flush().await
}

fn tell(line: &str) {
    // A closed output must not stop the work.
    drop(writeln!(std::io::stdout(), "{}", printable(line)));
}
