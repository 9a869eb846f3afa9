//! One attempt of a copy of rows.
//!
//! [`relais_copy_tables`] converts between rows and [`scratch`] files. An [`export`] uploads those, and a [`load`]
//! downloads its [files](load_files). A copy [`between`] two databases does neither.

mod between;
mod export;
mod export_owner;
mod file_batch;
mod load;
mod load_files;
mod load_window;
mod new_files;
pub(crate) mod scratch;
mod transaction;

use crate::checkpoint::Checkpoint;
use crate::ends::{self, FileEnd};
use crate::error::{Error, Kind, Result};
use crate::host;
use crate::report::{Report, Stage};
use crate::store::BAD_ROWS;
use crate::store::{Proof, Store, as_folder, short_hash};
use crate::transfer::{Buffers, Transfer};
use relais_copy_tables::{LoadJob, Login, RowRange, StampCheck, Tally, Verification};
use relais_formats::{
    CopySpec, CopyTask, Direction, FILES_REMEMBERED, Mode, Moment, SEEN_VARIABLE, STAMP, Stamp, TableCopy,
};
use scratch::Scratch;
use serde_json::{Value, json};
use std::cell::{OnceCell, RefCell};
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::Signal;

const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A folder has this file while its parts may come from different runs.
const INCOMPLETE: &str = "_INCOMPLETE";

struct Attempt<'a> {
    task: &'a CopyTask,
    spec: &'a CopySpec,
    table: &'a TableCopy,
    files: FileEnd,
    buffers: Buffers,
    report: RefCell<Report>,
    checkpoint: RefCell<Checkpoint>,
    tally: Arc<Tally>,
    /// The file that the tally writes, and its name in the store.
    bad_rows: Option<(File, String)>,
    /// The statement that has created the table or its new columns. A dry run only makes it.
    create_table: OnceCell<String>,
    /// The stamp that the load has committed.
    stamp: OnceCell<Stamp>,
    /// Set if the table was compared with the source.
    verification: RefCell<Option<Verification>>,
}

pub(crate) async fn run(task: &CopyTask, spec: &CopySpec, table: &TableCopy, mut cancel: Signal) -> Result<()> {
    let files = ends::open_for_table(task, spec, &table.direction).await?;
    let file = host::scratch_file()?;
    let folder = table.bad_rows.as_ref().map(|end| ends::path_of(end, task)).transpose()?;
    let name = |folder: String| format!("{}{BAD_ROWS}{}.ndjson", as_folder(&folder), short_hash(task.receipt_key()));
    let attempt = Attempt {
        task,
        spec,
        table,
        files,
        // The other half is for rows.
        buffers: Buffers::within(spec.memory() / 2),
        report: RefCell::default(),
        checkpoint: RefCell::new(Checkpoint::load()),
        tally: Arc::new(Tally::new(table, file.try_clone().map_err(Error::scratch)?)),
        bad_rows: folder.map(|folder| (file, name(folder))),
        create_table: OnceCell::new(),
        stamp: OnceCell::new(),
        verification: RefCell::default(),
    };
    let work = async {
        let (from, to) = (|| ends::login_of(&spec.from, task), || ends::login_of(&spec.to, task));
        match &table.direction {
            Direction::Export(export) => export::run(&attempt, from()?, export).await,
            Direction::Load(load) => load::run(&attempt, to()?, load).await.map(|()| RowRange::default()),
            Direction::Between(export, load) if spec.mode == Mode::Check => {
                between::check(&attempt, from()?, to()?, export, load).await.map(|()| RowRange::default())
            }
            Direction::Between(export, _) => between::run(&attempt, from()?, to()?, export).await,
        }
    };
    let keep_telling = async {
        loop {
            attempt.tell();
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    };
    let range = tokio::select! {
        biased;
        _ = cancel.recv() => Err(Kind::Cancelled.because("the copy was stopped; run it again")),
        never = keep_telling => never,
        range = work => range,
    };
    if !spec.dry_run && (table.load().is_none() || table.bad_rows.is_some()) {
        attempt.store().sweep(false).await;
    }
    attempt.tell();
    let range = range?;
    if let (Some(boundary), Some(stored)) = (&range.boundary, &task.seen)
        && boundary != stored
        && !spec.dry_run
    {
        host::write_text(SEEN_VARIABLE, boundary).map_err(Error::scratch)?;
    }
    host::write(host::RESULT, &attempt.result(&range)).map_err(Error::scratch)
}

impl Attempt<'_> {
    fn store(&self) -> &dyn Store {
        self.files.store.as_deref().expect("a copy that would write to a web server was refused")
    }

    /// Returns the key under which the database remembers the files of an incremental load.
    fn key_of_files(&self) -> Option<&str> {
        if self.spec.filter.since == Some(Moment::LastSuccess) { self.task.target_key() } else { None }
    }

    fn tell(&self) {
        let mut report = self.report.borrow_mut();
        report.rows = Some(self.tally.rows());
        report.show_progress(self.files.throttle.passed());
    }

    fn result(&self, range: &RowRange) -> Value {
        self.report.borrow_mut().warnings.extend(self.tally.warnings());
        self.report.borrow_mut().warnings.extend(range.warning);
        let mut result = self.report.borrow().result(self.task, self.spec);
        let bad_rows = self.bad_rows.as_ref().filter(|_| self.tally.bad_rows() > 0 && !self.spec.dry_run);
        let root = if matches!(self.table.bad_rows, Some(relais_formats::End::Local(_))) { "/" } else { "" };
        result["rows"] = json!(self.tally.rows());
        result["bad_rows"] = json!(self.tally.bad_rows());
        result["bad_rows_file"] = json!(bad_rows.map(|(_, name)| format!("{root}{name}")));
        result[export::MARK] = json!(range.to);
        if self.spec.since_column().is_some() {
            result["range"] = json!({"from": range.from, "to": range.to});
        }
        if let Some(statement) = self.create_table.get() {
            result["create_table"] = json!(format!("{statement:.8000}"));
        }
        if let Some(verification) = &*self.verification.borrow() {
            result["verification"] = json!(verification);
        }
        if let Some(stamp) = self.stamp.get() {
            result[STAMP] = json!(stamp);
        }
        if self.key_of_files().is_some() {
            result[FILES_REMEMBERED] = json!(true);
        }
        result
    }

    /// Notes the statement for a new table, and returns whether that table exists now.
    fn note_new_table(&self, statement: String) -> bool {
        self.create_table.get_or_init(|| statement);
        if self.spec.dry_run {
            self.report
                .borrow_mut()
                .warnings
                .insert("the table or one of its columns does not exist yet, so the rows were not checked");
        }
        !self.spec.dry_run
    }

    /// A cursor whose position is only in the destination needs no stamp, because another database has its own position.
    fn stamp_check(&self, destination: &Login) -> Option<StampCheck> {
        let (cursor, key) = self.task.cursor.as_ref().zip(self.task.increments_key.as_ref())?;
        let last = self.task.last_result.as_ref().and_then(|result| serde_json::from_value(result[STAMP].clone()).ok());
        (self.task.seen.is_some() && !self.spec.dry_run).then(|| StampCheck::new(&cursor.name, key, last, destination))
    }

    /// Call it after the load's commit.
    fn note_stamp(&self, destination: &Login) {
        if let Some(check) = self.stamp_check(destination) {
            self.stamp.get_or_init(|| check.next);
        }
    }

    fn load_job(&self, destination: &Login, is_incremental: bool) -> LoadJob {
        LoadJob {
            now: (host::now().0 / 1_000) as i64,
            stamp: self.stamp_check(destination),
            expects_no_rows: self.task.expects_no_rows,
            receipt: self.task.receipt_key().to_owned(),
            receipt_check: self.task.receipt_check.clone(),
            dry_run: self.spec.dry_run,
            is_incremental,
            commit: self.task.commit(),
            reads_again: self.task.cursor.as_ref().is_some_and(|cursor| cursor.reads_again),
        }
    }

    async fn timed<T>(&self, stage: Stage, work: impl Future<Output = T>) -> T {
        let began = tokio::time::Instant::now();
        let result = work.await;
        self.report.borrow_mut().spent(stage, began.elapsed());
        result
    }

    async fn upload(&self, file: File, name: &str) -> Result<Proof> {
        let bad_name = |problem| Kind::BadName.because(format!("the name {name:?} {problem}; choose another path"));
        self.store().check_name(name).map_err(bad_name)?;
        let source = Scratch::new(file, name, self.task)?;
        let transfer = Transfer {
            source: &source,
            reading: &Arc::default(),
            target: self.store(),
            writing: &self.files.throttle,
            verify: self.spec.verify,
            follows_growing_files: false,
            buffers: &self.buffers,
            report: &self.report,
            checkpoint: &self.checkpoint,
        };
        Box::pin(transfer.copy(&mut source.entry.clone(), name)).await
    }

    /// Stores the bad rows. If there are none, it removes those of an earlier attempt.
    async fn store_bad_rows(&self) -> Result<()> {
        let Some((file, name)) = self.bad_rows.as_ref().filter(|_| !self.spec.dry_run) else { return Ok(()) };
        let stored = async {
            if self.tally.bad_rows() > 0 {
                self.upload(file.try_clone().map_err(Error::scratch)?, name).await?;
            } else if self.store().stat(name).await.is_ok() {
                self.store().delete(name).await?;
            }
            self.store().flush().await
        };
        stored.await.map_err(|error| error.about("the bad rows can't be stored"))
    }
}
