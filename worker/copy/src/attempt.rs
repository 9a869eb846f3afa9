//! One attempt of a copy: it runs the job, reports while it runs, and cleans up after it.

use crate::checkpoint::Checkpoint;
use crate::ends::Ends;
use crate::error::{Error, Kind, Result};
use crate::filing::{self, Filing};
use crate::host;
use crate::job::Job;
use crate::report::Report;
use crate::transfer::{Buffers, Transfer};
use relais_formats::{CopySpec, CopyTask, End, Existing, Mode};
use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const REPORT_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn run(task: CopyTask) -> Result<()> {
    let mut spec = CopySpec::parse(&task.payload)?;
    if let End::Artifacts(path) = &spec.from {
        let path = task.expand(path);
        if !Path::new(".").join(&path).exists() {
            return Err(Kind::Fatal.because(format!(
                "no earlier step saved the artifact `{path}`; add it to `keep` in the step that creates it, and add that \
                 step to `needs`"
            )));
        }
        // A kept file has the time at which it was placed, which tells no versions apart.
        if spec.existing == Existing::Update {
            spec.existing = Existing::Overwrite;
        }
    }

    let delivered = if let End::Artifacts(path) = &spec.to { Some(task.expand(path)) } else { None };
    Box::pin(copy(task, spec)).await?;

    // Without new files, later steps get an empty folder.
    if let Some(path) = delivered
        && !Path::new(&path).exists()
        && (path.ends_with('/') || Path::new(&path).extension().is_none())
    {
        std::fs::create_dir_all(path)?;
    }
    Ok(())
}

async fn copy(task: CopyTask, spec: CopySpec) -> Result<()> {
    let mut cancel = signal(SignalKind::terminate())?;
    if task.shard_index >= task.shard_count {
        return Err(Kind::Fatal.because("the shard index is out of range; submit the copy again"));
    }
    if let Some(table) = &spec.table {
        return Box::pin(crate::tables::run(&task, &spec, table, cancel)).await;
    }
    let checkpoint = Checkpoint::load();
    let mut ends = Ends::open(&task, &spec, checkpoint.resumes()).await?;
    if let Some(filing) = &task.inbox.filing {
        match filing::plan(filing, &ends).await? {
            Filing::MoveTo(path) => ends.target_path = path,
            Filing::Filed(path) => {
                return filing::write_result(Report::default().result(&task, &spec), &ends, Some(&path)).await;
            }
            Filing::Gone => return filing::write_result(Report::default().result(&task, &spec), &ends, None).await,
        }
    }
    let (checkpoint, report) = (&RefCell::new(checkpoint), &RefCell::new(Report::default()));
    let transfer = Transfer {
        source: &*ends.source,
        reading: &ends.reading,
        target: &*ends.target,
        writing: &ends.writing,
        verify: spec.verify,
        follows_growing_files: spec.mode != Mode::Move && !task.records_reading,
        buffers: &Buffers::within(spec.memory()),
        report,
        checkpoint,
    };
    let job = Job::new(&task, &spec, &ends, transfer)?;
    let tell = || {
        checkpoint.borrow_mut().save();
        report.borrow_mut().show_progress(ends.meter.passed());
    };
    let keep_telling = async {
        loop {
            tell();
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    };
    let result = tokio::select! {
        biased;
        _ = cancel.recv() => Err(Kind::Cancelled.because("the copy was stopped; run it again to copy the rest")),
        never = keep_telling => never,
        result = job.run() => result,
    };
    if result.is_ok() {
        ends.source.close_files().await;
    }
    if job.writes() {
        ends.target.sweep(result.as_ref().is_err_and(|error| error.kind == Kind::Failed)).await;
    }
    // A file counts as taken only if its name is durable.
    let is_durable = result.is_ok() || (task.seen.is_some() && ends.target.flush().await.is_ok());
    let saved = if is_durable { job.save_seen(result.is_ok()) } else { Ok(()) };
    tell();
    let outcome = report.borrow().result(&task, &spec);
    if result.is_ok() && task.inbox.filing.is_some() {
        let new_path = (report.borrow().files.deleted > 0).then_some(ends.target_path.as_str());
        return saved.and(filing::write_result(outcome, &ends, new_path).await);
    }
    result.and(saved).and(host::write(host::RESULT, &outcome).map_err(Error::scratch))
}
