//! `relais cluster recover --data-dir`: recovers a stopped node whose damaged journal was moved aside, if no other node
//! can give it a copy.
//!
//! If the damaged journal is readable after all, or again, it is restored. Otherwise the node is prepared to start a
//! new cluster. The damaged journal is never deleted.

use crate::operations::cluster::recover::confirmed;
use crate::operations::journal::inspect;
use crate::shared::failure::Failure;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_host::data_dir::{DataDir, LockedDataDir, NodeFile, Owner, latest_damaged_journal};
use relais_journal::inspect::{InspectError, Report};
use relais_protocol::ids::DispatcherTerm;
use serde_json::json;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The state of the journal that was moved aside.
enum DamagedJournal {
    /// It is readable, and its last checkpoint has this many jobs.
    Readable { report: Box<Report>, jobs: u64 },
    /// It is not readable, for this reason.
    Unreadable(String),
}

fn failed(error: impl Display) -> Failure {
    Failure::Local(error.to_string())
}

/// Shows what can be recovered, asks unless `yes` is set, and recovers it. `lost` names the other nodes, which are
/// lost.
pub(super) async fn run(printer: Printer, data_dir: &Path, lost: &[String], yes: bool) -> Result<(), Failure> {
    let locked = LockedDataDir::lock(data_dir).map_err(failed)?;
    check_others_are_lost(&locked.node().map_err(failed)?, lost)?;
    check_journal_is_empty(&locked).await?;
    let damaged_dir = latest_damaged_journal(&locked.journal())
        .ok_or_else(|| failed("refused: there is no damaged journal to recover; start the node"))?;
    let journal = match read(&locked, &damaged_dir).await {
        Ok((report, jobs)) => DamagedJournal::Readable { report: Box::new(report), jobs },
        Err(InspectError::Damaged(reason)) => DamagedJournal::Unreadable(reason),
        Err(error) => return Err(failed(error)),
    };
    if printer.format == Format::Table {
        print_plan(printer, &damaged_dir, &journal, lost)?;
    }
    let question = match &journal {
        DamagedJournal::Readable { .. } => "restore this journal?",
        DamagedJournal::Unreadable(_) => "start a new, empty cluster in this data directory?",
    };
    if !yes && !confirmed(question)? {
        return Err(failed("nothing was changed"));
    }
    drop(locked);
    let mut dir = DataDir::open(data_dir).map_err(failed)?;
    let recovered = match &journal {
        DamagedJournal::Readable { report, .. } => restore(&mut dir, &damaged_dir, report),
        DamagedJournal::Unreadable(_) => reset(&mut dir),
    };
    // Also after a failure, since opening the directory has written to it.
    let path = dir.folders().path();
    let given = Owner::of(path).map_or(Ok(()), |owner| owner.give(path));
    recovered.map_err(failed)?;
    given.map_err(failed)?;

    let (done, message) = match &journal {
        DamagedJournal::Readable { .. } => ("restored", "the journal was restored; start the node"),
        DamagedJournal::Unreadable(_) => {
            ("begun_anew", "start the node; it will create a new cluster and print the join command for other nodes")
        }
    };
    match printer.format {
        Format::Table => printer.line(message),
        Format::Quiet => printer.line(done),
        Format::Json | Format::Jsonl => printer.line(&json!({ "done": done, "put_aside": damaged_dir }).to_string()),
    }
}

/// Reads a whole journal. Returns a report and the number of jobs in its last checkpoint.
async fn read(locked: &LockedDataDir, journal: &Path) -> Result<(Report, u64), InspectError> {
    let inspection = inspect(locked, journal).await?;
    let report = inspection.verify().await?;
    let mut jobs = 0;
    let export = inspection.export::<InspectError>(
        |_| Ok(()),
        |row| {
            let row = serde_json::to_string(&row).unwrap_or_default();
            jobs += u64::from(row.starts_with(r#"{"table":"job""#));
            Ok(())
        },
    );
    export.await?;
    Ok((report, jobs))
}

/// Fails if another node may have a copy of the journal.
fn check_others_are_lost(node: &NodeFile, lost: &[String]) -> Result<(), Failure> {
    let peers: Vec<&str> = node.peers.iter().map(|peer| peer.name.as_str()).collect();
    if let Some(name) = lost.iter().find(|name| !peers.contains(&name.as_str())) {
        return Err(Failure::Usage(format!("unknown node `{name}`; known nodes: {}", peers.join(", "))));
    }
    let others: Vec<&str> = peers.iter().copied().filter(|name| !lost.iter().any(|lost| lost == name)).collect();
    if others.is_empty() {
        return Ok(());
    }
    Err(failed(format!(
        "refused: {} may have a copy of the journal; start all nodes so that this node can fetch the copy. If the other \
         nodes are permanently lost, list them all: --lost {}",
        others.join(" and "),
        peers.join(",")
    )))
}

/// Fails if the current journal contains anything.
async fn check_journal_is_empty(locked: &LockedDataDir) -> Result<(), Failure> {
    let current = locked.journal().join("current");
    if !current.exists() {
        return Ok(());
    }
    match read(locked, &current).await {
        Ok((report, _)) if report.entries == 0 && report.checkpoint.is_none() => Ok(()),
        Ok(_) => Err(failed("refused: this node's journal is intact, so there is nothing to recover; start the node")),
        Err(InspectError::Damaged(reason)) => Err(failed(format!(
            "refused: the journal is damaged ({reason}), but hasn't been moved aside yet; start the node once to move the \
             journal aside, then stop the node and run this command again"
        ))),
        Err(error) => Err(failed(error)),
    }
}

fn print_plan(printer: Printer, damaged_dir: &Path, journal: &DamagedJournal, lost: &[String]) -> Result<(), Failure> {
    let mut table = Table::key_values(printer);
    table.wrapped_row(["damaged journal", &damaged_dir.display().to_string()]);
    match journal {
        DamagedJournal::Readable { report, jobs } => {
            let entries = report.entries;
            table.wrapped_row([
                "readable",
                &format!("yes: {jobs} jobs in its last checkpoint, {entries} entries in its log"),
            ]);
            table.wrapped_row(["recovery", "the node continues with this journal and all its data"]);
        }
        DamagedJournal::Unreadable(reason) => {
            table.wrapped_row(["readable", &format!("no: {reason}")]);
            table.wrapped_row([
                "recovery",
                "the node starts a new, empty cluster. The damaged journal is kept, so you can later replace its files \
                 with backup copies and run this command again",
            ]);
        }
    }
    table.wrapped_row([
        "lost nodes",
        &if lost.is_empty() { "none (this node has no known peers)".to_owned() } else { lost.join(", ") },
    ]);
    table.print()
}

/// Makes the damaged journal the current one again.
fn restore(dir: &mut DataDir, damaged_dir: &Path, report: &Report) -> io::Result<()> {
    // This comes first, because a journal with a lower number than the one in the file is refused.
    dir.update(|node| node.journal = report.id.journal()).map_err(io::Error::other)?;
    relais_journal::put_back(damaged_dir, &dir.folders().journal().join("current"))
}

/// Makes the node start a new cluster at its next start. The old identity is moved aside last, so that this can be
/// repeated if it is interrupted.
fn reset(dir: &mut DataDir) -> io::Result<()> {
    let forget_cluster = |node: &mut NodeFile| {
        (node.cluster, node.node, node.dispatcher_term) = (None, None, DispatcherTerm::default());
        node.peers.clear();
    };
    dir.update(forget_cluster).map_err(io::Error::other)?;
    remove_current(&dir.folders().journal())?;
    // Results of jobs that the new cluster does not have.
    match fs::remove_file(dir.folders().unsettled()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let identity = dir.folders().identity();
    fs::rename(&identity, unused_name(&identity))?;
    File::open(dir.folders().path())?.sync_all()
}

/// Removes the current journal, which is empty.
fn remove_current(journal: &Path) -> io::Result<()> {
    match fs::remove_dir_all(journal.join("current")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the first unused name of `PATH.old-1`, `PATH.old-2`, …
fn unused_name(path: &Path) -> PathBuf {
    let mut names = (1_u32..).map(|number| path.with_extension(format!("old-{number}")));
    names.find(|name| !name.exists()).unwrap_or_else(|| path.with_extension("old"))
}
