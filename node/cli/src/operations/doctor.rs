//! `relais doctor`: checks this machine and the cluster for problems, and prints the next step for each.
//!
//! The checks only read. They change nothing and submit no jobs.

mod alerts;
mod bundle;
mod cluster;
mod connections;
mod credentials;
mod isolation;
mod machine;
mod nodes;
mod schedules;

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::plural;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use serde_json::{Value, json};
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

/// Healthy nodes respond faster.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const DAY_MS: u64 = 24 * 3_600_000;

/// Check this machine and the cluster for problems
#[derive(clap::Args)]
#[command(after_help = "\
Checks this machine's settings and limits, the data directory's disk, each address in RELAIS_ADDR,
the API token, the cluster's status, each node's health, version and clock, the network between the
nodes, queues, alerts, and failovers in the last 24 hours. Checks that can't be run are listed as
`skipped`. Nothing is changed. The exit code is 1 if a check finds a problem, and 0 otherwise;
warnings don't affect it.

Examples:
  relais doctor
  relais doctor --data-dir /var/lib/relais --addr 10.0.0.5:7700,10.0.0.6:7700
  relais doctor -o json")]
pub(crate) struct Doctor {
    /// The data directory of the node on this machine, if there is one
    #[arg(long, value_name = "DIR", default_value = "./relais-data", env = "RELAIS_DATA_DIR")]
    data_dir: PathBuf,
    /// Also write a support bundle to this new file, with the findings, the cluster's status and the local node's log. It
    /// contains no jobs, secrets or tokens
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    #[command(flatten)]
    options: ClientOptions,
}

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    /// No problem.
    Good,
    /// The check could not be made.
    Skipped,
    /// It works, but needs attention.
    Warning,
    /// It does not work.
    Bad,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    level: Level,
    /// The thing that was checked.
    subject: String,
    detail: String,
    /// The next step, or an empty string if nothing needs to be done.
    next: String,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Good => "ok",
            Self::Skipped => "skipped",
            Self::Warning => "warning",
            Self::Bad => "wrong",
        }
    }
}

impl Finding {
    fn good(subject: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { level: Level::Good, subject: subject.into(), detail: detail.into(), next: String::new() }
    }

    fn warning(subject: impl Into<String>, detail: impl Into<String>, next: impl Into<String>) -> Self {
        Self { level: Level::Warning, subject: subject.into(), detail: detail.into(), next: next.into() }
    }

    fn skipped(subject: impl Into<String>, why: impl Display, next: impl Into<String>) -> Self {
        Self { level: Level::Skipped, ..Self::warning(subject, format!("not checked: {why}"), next) }
    }

    /// Old data can show a problem, but not that there is none.
    fn unconfirmed(self) -> Self {
        match self.level {
            Level::Good => Self::skipped(self.subject, "the data is stale", ""),
            _ => self,
        }
    }

    /// The finding for a check whose request has failed.
    fn unanswered(subject: impl Into<String>, failure: impl Into<Failure>) -> Self {
        match failure.into() {
            failure @ Failure::Refused(_) => Self::skipped(
                subject,
                failure,
                "use an admin token, and connect to a node that runs the same version as this CLI",
            ),
            failure => Self::skipped(subject, failure, "try again once the cluster is running"),
        }
    }

    fn bad(subject: impl Into<String>, detail: impl Into<String>, next: impl Into<String>) -> Self {
        Self { level: Level::Bad, ..Self::warning(subject, detail, next) }
    }
}

impl Doctor {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let mut findings = machine::check(&self.data_dir);
        findings.extend(cluster::check(&self.options, &self.data_dir).await?);
        print(printer, &findings)?;
        if let Some(file) = &self.bundle {
            bundle::write(file, findings.iter().map(to_json).collect(), &self.options).await?;
        }
        let worst = findings.iter().map(|finding| finding.level).max();
        Ok(u8::from(worst == Some(Level::Bad)))
    }
}

fn to_json(finding: &Finding) -> Value {
    let Finding { level, subject, detail, next } = finding;
    json!({ "level": level.name(), "what": subject, "detail": detail, "next_step": next })
}

fn print(printer: Printer, findings: &[Finding]) -> Result<(), Failure> {
    match printer.format {
        Format::Json => {
            let all: Vec<_> = findings.iter().map(to_json).collect();
            return printer.line(&json!({ "findings": all }).to_string());
        }
        Format::Jsonl => return findings.iter().try_for_each(|finding| printer.line(&to_json(finding).to_string())),
        Format::Quiet | Format::Table => {}
    }
    let is_shown = |finding: &&Finding| printer.format == Format::Table || finding.level > Level::Skipped;
    let mut table = Table::new(printer, &["", "", ""]).without_header();
    for finding in findings.iter().filter(is_shown) {
        table.wrapped_row([finding.level.name(), &finding.subject, &finding.detail]);
        if !finding.next.is_empty() {
            table.wrapped_row(["", "", &format!("→ {}", finding.next)]);
        }
    }
    table.print()?;
    let count = |level| findings.iter().filter(|finding| finding.level == level).count();
    let mut summary = format!("{}, {}", plural(count(Level::Bad), "problem"), plural(count(Level::Warning), "warning"));
    if count(Level::Skipped) > 0 {
        summary.push_str(&format!(", {} skipped", plural(count(Level::Skipped), "check")));
    }
    if printer.format == Format::Table { printer.line(&one_line(&summary)) } else { Ok(()) }
}

#[cfg(test)]
fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("a view")
}
