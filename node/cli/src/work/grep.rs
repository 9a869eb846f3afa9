//! `relais grep`: searches the output of jobs, and says what it could not search.

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::{Format, Printer};
use crate::work::jobs::filter::Filter;
use crate::work::jobs::job_ref::JobRef;
use relais_client::types::{Job, LogMatch, LogSearch, NotSearched};
use relais_client::url::Query;
use relais_client::{Client, Request, Response};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

const EXIT_NO_MATCH: u8 = 1;
/// As for a file that grep can't read.
const EXIT_INCOMPLETE: u8 = 2;
const LINES_PER_PAGE: u64 = 1_000;
/// So many attempts are named for each reason why output was not searched.
const ATTEMPTS_NAMED: usize = 3;

/// Search job output, newest job first
#[derive(clap::Args)]
#[command(after_help = "\
Each match is printed as JOB:NAME:ATTEMPT:STREAM:LINE:TEXT.
The exit code is 0 if a line matches, 1 if none does, and 2 if some output was not searched.

Examples:
  relais grep ORD-1042
  relais grep -i 'timeout|refused' --state failed --since 24h
  relais grep -l Traceback --workflow nightly")]
pub(crate) struct Grep {
    /// A regular expression, as for `grep -E`
    pattern: String,
    /// Ignore case when matching
    #[arg(short, long)]
    ignore_case: bool,
    /// Treat the pattern as plain text, not as a regular expression
    #[arg(short = 'F', long)]
    fixed: bool,
    /// Print only the ids of matching jobs
    #[arg(short = 'l', long)]
    jobs_with_matches: bool,
    /// Print nothing, and exit with 0 at the first match
    #[arg(short, long)]
    quiet: bool,
    /// Stop after this many lines [default: no limit]
    #[arg(short = 'm', long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue from the cursor that a previous search printed
    #[arg(long)]
    cursor: Option<String>,
    /// Search only this run's steps: a run id, a short id, or `last`
    #[arg(long, value_name = "ID")]
    run: Option<JobRef>,
    /// Search only the steps of this workflow's runs
    #[arg(long, value_name = "NAME")]
    workflow: Option<String>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    options: ClientOptions,
}

/// All pages as one. Its lists are filled only for `-o json`.
#[derive(Default, Serialize)]
struct Pages {
    matches: Vec<Value>,
    searched_jobs: u64,
    not_searched: Vec<Value>,
    next_cursor: Option<String>,
}

/// The attempts that were not searched for one reason.
#[derive(Default)]
struct Skipped {
    first: Vec<String>,
    others: u64,
}

/// What the search has found so far.
#[derive(Default)]
struct Findings {
    pages: Pages,
    lines: u64,
    last_job: String,
    skipped: BTreeMap<String, Skipped>,
}

impl Grep {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        match self.search().await {
            // A script must not take an error for "no match".
            Err(failure) if failure.exit_code() == EXIT_NO_MATCH => {
                failure.print();
                Ok(EXIT_INCOMPLETE)
            }
            result => result,
        }
    }

    async fn search(&self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        self.filter.warn_of_unknown_names(&client).await?;
        crate::shared::unknown_names::warn(&client, &["workflow"], self.workflow.as_deref()).await?;
        let run = self.whole_run_id(&client).await?;
        let limit = if self.quiet { 1 } else { self.limit.unwrap_or(u64::MAX) };

        let mut findings = Findings::default();
        findings.pages.next_cursor.clone_from(&self.cursor);
        loop {
            let path = self.path(run.as_deref(), limit - findings.lines, findings.pages.next_cursor.as_deref());
            let response = client.send(&Request::get(path).current()).await?;
            let page: LogSearch = response.json()?;
            if self.quiet && !page.matches.is_empty() {
                return Ok(0);
            }

            self.print(printer, &response, &page.matches, &mut findings)?;
            findings.add(page);
            if findings.pages.next_cursor.is_none() || findings.lines >= limit {
                break;
            }
        }

        if printer.format == Format::Json && !self.quiet && !self.jobs_with_matches {
            printer.json_text(&serde_json::to_string(&findings.pages).map_err(relais_client::Error::from)?)?;
        }
        Ok(findings.conclude(printer))
    }

    async fn whole_run_id(&self, client: &Client) -> Result<Option<String>, Failure> {
        let Some(run) = &self.run else { return Ok(None) };
        let id = run.resolve(client).await?;
        let job: Job = client.send(&Request::get(format!("/v1/jobs/{id}"))).await?.json()?;
        Ok(Some(job.run.unwrap_or(job.id)))
    }

    fn path(&self, run: Option<&str>, lines: u64, cursor: Option<&str>) -> String {
        let mut query = Query::default();
        query.append_pair("pattern", &self.pattern);
        query.append_pair("limit", &lines.min(LINES_PER_PAGE).to_string());
        self.filter.append(&mut query);

        let options = [
            ("ignore_case", self.ignore_case.then_some("true")),
            ("fixed", self.fixed.then_some("true")),
            ("run", run),
            ("workflow", self.workflow.as_deref()),
            ("cursor", cursor),
        ];
        for (key, value) in options {
            if let Some(value) = value {
                query.append_pair(key, value);
            }
        }
        query.path("/v1/logs:search")
    }

    fn print(
        &self,
        printer: Printer,
        response: &Response,
        matches: &[LogMatch],
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        let format = if self.jobs_with_matches { Format::Quiet } else { printer.format };
        match format {
            Format::Json => {
                findings.pages.matches.extend(response.rows::<Value>("matches")?);
                findings.pages.not_searched.extend(response.rows::<Value>("not_searched")?);
            }
            Format::Jsonl => printer.json_rows(response, "matches")?,
            Format::Quiet => {
                for found in matches {
                    if findings.last_job != found.job {
                        findings.last_job.clone_from(&found.job);
                        printer.line(&found.job)?;
                    }
                }
            }
            Format::Table => {
                for LogMatch { job, name, attempt, stream, line, text } in matches {
                    printer.line(&format!(
                        "{}:{}:{attempt}:{stream}:{line}:{text}",
                        printer.id(job),
                        one_line(name)
                    ))?;
                }
            }
        }
        Ok(())
    }
}

impl Findings {
    fn add(&mut self, page: LogSearch) {
        self.lines += page.matches.len() as u64;
        self.pages.searched_jobs += page.searched_jobs;
        self.pages.next_cursor = page.next_cursor;

        for NotSearched { job, attempt, reason } in page.not_searched {
            let skipped = self.skipped.entry(reason).or_default();
            if skipped.first.len() < ATTEMPTS_NAMED {
                skipped.first.push(format!("{job} (attempt {attempt})"));
            } else {
                skipped.others += 1;
            }
        }
    }

    /// Says what was not searched, and returns the exit code.
    fn conclude(&self, printer: Printer) -> u8 {
        for (reason, Skipped { first, others }) in &self.skipped {
            let more = if *others > 0 { format!(" and {others} more (listed by `-o json`)") } else { String::new() };
            tell!("relais: not fully searched: job {}{more}: {}", first.join(", "), one_line(reason));
        }
        if let Some(cursor) = &self.pages.next_cursor {
            tell!("relais: stopped searching at the limit; continue with `--cursor {}`", one_line(cursor));
        }

        if !self.skipped.is_empty() {
            return EXIT_INCOMPLETE;
        }
        if self.lines > 0 {
            return 0;
        }

        match self.pages.searched_jobs {
            0 => {
                tell!(
                    "relais: nothing to search: no jobs match the filters, or the matching jobs haven't started yet. \
                     Older jobs may have been deleted by the retention policy. Note that --since and --until apply to a \
                     job's creation time"
                );
            }
            jobs => printer.note(&format!("no matches in the jobs that are still stored ({jobs} searched)")),
        }
        EXIT_NO_MATCH
    }
}
