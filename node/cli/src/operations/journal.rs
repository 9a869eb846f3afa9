//! `relais journal`: verifies or exports the journal of a stopped node. It reads a copy and changes nothing.
//!
//! The node must be stopped, because a running node locks its data directory.

mod redact;

use crate::shared::failure::Failure;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_host::data_dir::{LockedDataDir, latest_damaged_journal};
use relais_journal::inspect::{InspectError, Inspection, Report};
use serde::Serialize;
use serde_json::{Value, json};
use std::io;
use std::io::Write;
use std::path::{Path, PathBuf};

/// Verify or export the journal of a stopped node
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais journal verify --data-dir /var/lib/relais
  relais journal export --data-dir ./relais-data > journal.jsonl")]
pub(crate) struct Journal {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Check the entire journal: log entries, checksums, the vote, and the ledger's rows and hash
    #[command(after_help = "\
The exit code is 1 if the journal is damaged.

Example:
  relais journal verify --data-dir ./relais-data -o json")]
    Verify {
        #[command(flatten)]
        directory: DirectoryOption,
        /// Output format
        #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
        output: Format,
    },
    /// Export the log entries and the ledger as JSON Lines
    #[command(after_help = "\
The export contains {\"entry\": …} lines in log order, followed by {\"table\": …, \"row\": …} lines
for the ledger as of the last checkpoint. Token and key hashes are removed. The values of jobs'
environment variables and headers are also removed, unless you pass --with-values. Secrets stay
encrypted.

Example:
  relais journal export --data-dir ./relais-data --file journal.jsonl")]
    Export {
        #[command(flatten)]
        directory: DirectoryOption,
        /// Write to this new file instead of standard output
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Include the values of jobs' environment variables and headers
        #[arg(long)]
        with_values: bool,
    },
}

#[derive(clap::Args)]
struct DirectoryOption {
    /// The data directory of the stopped node
    #[arg(long, env = "RELAIS_DATA_DIR", value_name = "DIR", default_value = "./relais-data")]
    data_dir: PathBuf,
}

/// The reason why an export failed.
enum ExportError {
    Inspect(InspectError),
    Output(io::Error),
}

impl From<InspectError> for ExportError {
    fn from(error: InspectError) -> Self {
        Self::Inspect(error)
    }
}

impl Journal {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        match self.command {
            Command::Verify { directory, output } => verify(&directory.data_dir, Printer::new(output)).await,
            Command::Export { directory, file, with_values } => {
                export(&directory.data_dir, file.as_deref(), with_values).await?;
                Ok(0)
            }
        }
    }
}

async fn verify(data_dir: &Path, printer: Printer) -> Result<u8, Failure> {
    let locked = LockedDataDir::lock(data_dir).map_err(|error| Failure::Local(error.to_string()))?;
    let report = match inspect(&locked, &locked.journal().join("current")).await {
        Ok(inspection) => inspection.verify().await,
        Err(error) => Err(error),
    };
    match report {
        Ok(report) => {
            print_report(printer, &report, latest_damaged_journal(&locked.journal()).as_deref())?;
            Ok(0)
        }
        Err(InspectError::Damaged(reason)) => {
            match printer.format {
                Format::Json | Format::Jsonl => printer.line(&json!({"whole": false, "reason": reason}).to_string())?,
                Format::Quiet => printer.line("damaged")?,
                Format::Table => {}
            }
            Err(Failure::Local(format!(
                "the journal is damaged: {reason}; the next time the node starts, it will move this journal aside and fetch \
                 a copy from the other voters"
            )))
        }
        Err(error) => Err(Failure::Local(error.to_string())),
    }
}

/// Copies `journal` and opens the copy. The copy is in the data directory, so that it never fills another disk.
pub(super) async fn inspect(locked: &LockedDataDir, journal: &Path) -> Result<Inspection, InspectError> {
    let scratch = locked.journal().join(format!("inspected-{}", std::process::id()));
    Inspection::of(journal, &scratch).await
}

fn print_report(printer: Printer, report: &Report, moved_aside: Option<&Path>) -> Result<(), Failure> {
    if matches!(printer.format, Format::Json | Format::Jsonl) {
        return printer.line(&report_json(report, moved_aside).to_string());
    }
    if printer.format == Format::Quiet {
        return printer.line("whole");
    }
    let none = || "none".to_owned();
    let mut table = Table::key_values(printer);
    table.field("journal", &report.id.to_string());
    let result = match &report.checkpoint_damage {
        None => "intact: all entries, checksums and rows are valid".to_owned(),
        Some(damage) => format!("recoverable: the node will replace its damaged checkpoint when it starts ({damage})"),
    };
    table.field("result", &result);
    if let Some(path) = moved_aside {
        table.field("moved aside", &path.display().to_string());
        if report.entries == 0 && report.checkpoint.is_none() {
            let advice =
                "this journal is empty, so keep the one that was moved aside; the node tries it again when it starts";
            table.field("warning", advice);
        }
    }
    let span = report.span.map_or_else(none, |(first, last)| format!("{first} to {last}"));
    table.field("entries", &format!("{} ({span}), {} bytes", report.entries, report.bytes));
    table.field("committed", &report.committed.map_or_else(none, |index| index.to_string()));
    let checkpoint = report
        .checkpoint
        .map(|checkpoint| format!("at {}: {} rows, hash {:032x}", checkpoint.index, checkpoint.rows, checkpoint.hash));
    table.field("checkpoint", &checkpoint.unwrap_or_else(none));
    table.field("term", &report.term.to_string());
    table.field("history", &report.history.map_or_else(none, |history| history.to_string()));
    if let Some(fork) = report.fork {
        table.field(
            "fork",
            &format!("generation {} at entry {}, from {} to {}", fork.generation, fork.index, fork.old, fork.new),
        );
    }
    let voters: Vec<String> = report.voters.iter().map(ToString::to_string).collect();
    table.field("voters", &voters.join(", "));
    table.print()
}

fn report_json(report: &Report, moved_aside: Option<&Path>) -> Value {
    let checkpoint = report
        .checkpoint
        .map(|made| json!({"index": made.index, "rows": made.rows, "hash": format!("{:032x}", made.hash)}));
    let fork = report.fork.map(|fork| {
        json!({"generation": fork.generation, "index": fork.index, "common": fork.common,
            "old": fork.old.to_string(), "new": fork.new.to_string()})
    });
    json!({
        "whole": true, "journal": report.id.to_string(), "history": report.history, "fork": fork,
        "term": report.term, "entries": report.entries, "bytes": report.bytes,
        "first": report.span.map(|(first, _)| first), "last": report.span.map(|(_, last)| last),
        "committed": report.committed, "checkpoint": checkpoint, "checkpoint_damage": report.checkpoint_damage,
        "put_aside": moved_aside.map(Path::to_string_lossy),
        "voters": report.voters.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

async fn export(data_dir: &Path, file: Option<&Path>, with_values: bool) -> Result<(), Failure> {
    let locked = LockedDataDir::lock(data_dir).map_err(|error| Failure::Local(error.to_string()))?;
    let failed = |error: &dyn std::fmt::Display| Failure::Local(error.to_string());
    let inspection = inspect(&locked, &locked.journal().join("current")).await.map_err(|error| failed(&error))?;
    let out: Box<dyn Write> = match file {
        Some(path) => {
            let file = std::fs::File::create_new(path).map_err(|error| {
                failed(&format!("can't create {}: {error}; --file requires the name of a new file", path.display()))
            })?;
            Box::new(file)
        }
        None => Box::new(io::stdout().lock()),
    };
    let out = std::cell::RefCell::new(io::BufWriter::new(out));
    let line = |value: serde_json::Result<Value>| -> Result<(), ExportError> {
        let mut value = value.map_err(|error| ExportError::Output(error.into()))?;
        redact::redact(&mut value, with_values);
        writeln!(out.borrow_mut(), "{}", crate::shared::terminal::escaped(&value.to_string()))
            .map_err(ExportError::Output)
    };
    let entry = |entry| line(with_key("entry", &entry));
    let result = inspection.export(entry, |row| line(serde_json::to_value(&row))).await;
    let result = result.and_then(|()| out.borrow_mut().flush().map_err(ExportError::Output));
    result.map_err(|error| match error {
        ExportError::Inspect(error) => failed(&error),
        ExportError::Output(error) => Failure::from(error),
    })
}

fn with_key(name: &str, value: &impl Serialize) -> serde_json::Result<Value> {
    Ok(json!({ name: serde_json::to_value(value)? }))
}
