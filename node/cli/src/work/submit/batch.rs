//! Submits many jobs in batches that the API accepts.
//!
//! The first batch has the user's idempotency key, batch *n* (from 1) has `KEY.n`. So submitting the same file again
//! with the same key creates no duplicates.

use super::warnings::Warnings;
use crate::shared::failure::{EXIT_INTERRUPTED, Failure, one_line};
use crate::shared::output::humanize::plural;
use crate::shared::output::progress::Progress;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::last_submit::LastSubmit;
use crate::work::jobs::wait;
use futures::stream::{self, StreamExt};
use relais_client::types::Problem;
use relais_client::{Client, Request, Response};
use relais_protocol::json_text::fields_of;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::ops::Range;

const MAX_BATCH_JOBS: usize = 10_000;
const MAX_BATCH_BYTES: usize = 16 << 20;
const MAX_BATCH_FILES: usize = 50_000;
/// The number of jobs that are polled at the same time.
const CONCURRENT_WAITS: usize = 16;

/// Jobs to submit.
pub(crate) struct Batch {
    /// The job specs as JSON objects.
    pub(crate) jobs: Vec<String>,
    /// The idempotency key.
    pub(crate) key: String,
    /// Wait until all jobs have ended.
    pub(crate) wait: bool,
    /// Show a progress bar.
    pub(crate) progress: bool,
}

/// The response to a batch.
#[derive(Deserialize)]
struct BatchResponse<'a> {
    #[serde(borrow)]
    results: Vec<&'a RawValue>,
}

/// The result for one job of a batch.
#[derive(Deserialize)]
struct JobResult {
    status: u16,
    id: Option<String>,
    problem: Option<Value>,
}

/// The results of all batches so far.
#[derive(Default)]
struct Results {
    /// One JSON object for each job.
    rows: Vec<String>,
    /// The ids of the accepted jobs.
    ids: Vec<String>,
    refused: usize,
}

impl Batch {
    /// Has all jobs checked, and prints those that are refused.
    async fn check(&self, client: &Client, printer: Printer) -> Result<Results, Failure> {
        let mut results = Results::default();
        for (number, batch) in split(&self.jobs)?.iter().enumerate() {
            results.add(&self.send(client, number, batch, "?dry_run=true").await?, batch.start, printer)?;
        }
        Ok(results)
    }

    /// Checks all jobs and prints the result. Returns the exit code.
    ///
    /// # Errors
    /// If a whole batch is refused, or no node answers.
    pub(crate) async fn dry_run(&self, client: &Client, printer: Printer) -> Result<u8, Failure> {
        let results = self.check(client, printer).await?;
        let (all, valid) = (self.jobs.len(), self.jobs.len() - results.refused);
        match printer.format {
            Format::Table => printer.line(&format!("{valid} of {all} jobs are valid; nothing was submitted"))?,
            _ => results.print_rows(printer)?,
        }
        Ok(u8::from(valid < all))
    }

    /// Returns whether the cluster would take all jobs. If not, it has said why.
    ///
    /// # Errors
    /// As [`Batch::dry_run`].
    pub(crate) async fn is_valid(&self, client: &Client, printer: Printer) -> Result<bool, Failure> {
        // The warnings come with the submit.
        let results = match self.check(client, Printer { format: Format::Quiet, ..printer }).await {
            Err(Failure::Refused(problem)) if problem.status == 400 && problem.to_string().contains("dry_run") => {
                tell!(
                    "relais: warning: this node's version is too old to validate the whole batch in advance, so the node \
                     may accept only some of the jobs"
                );
                return Ok(true);
            }
            checked => checked?,
        };
        if results.refused > 0 {
            results.print_rows(printer)?;
            let (refused, all) = (results.refused, self.jobs.len());
            tell!(
                "relais: {refused} of {all} jobs were rejected, so nothing was submitted; fix them, or add --partial"
            );
        }
        Ok(results.refused == 0)
    }

    /// Submits all jobs, prints the results, and waits for the jobs if `wait` is set. Returns the exit code.
    ///
    /// # Errors
    /// If a whole batch is refused, or no node accepts it. The jobs of earlier batches are then already submitted, and
    /// a message says so.
    pub(crate) async fn run(self, client: &Client, printer: Printer) -> Result<u8, Failure> {
        let batches = split(&self.jobs)?;
        let mut results = Results::default();
        let bar = self.progress_bar(printer, self.jobs.len());
        for (number, batch) in batches.iter().enumerate() {
            let response = self.send(client, number, batch, "").await.inspect_err(|_| {
                self.print_partial_result(&results);
            })?;
            results.add(&response, batch.start, printer)?;
            if let Some(bar) = &bar {
                bar.update(results.rows.len() as u64, "submitted");
            }
        }
        drop(bar);
        if let Some(id) = results.ids.last() {
            LastSubmit::job(id).remember(client);
        }
        results.print(printer, self.wait)?;
        let refused = u8::from(results.refused > 0);
        if !self.wait || results.ids.is_empty() {
            return Ok(refused);
        }
        let code = self.wait_for(client, printer, &results.ids).await?;
        Ok(if refused == 0 { code } else { refused })
    }

    fn progress_bar(&self, printer: Printer, total: usize) -> Option<Progress> {
        self.progress.then(|| Progress::bar(printer, total as u64))
    }

    async fn send(
        &self,
        client: &Client,
        number: usize,
        batch: &Range<usize>,
        query: &str,
    ) -> Result<Response, Failure> {
        let key = if number == 0 { self.key.clone() } else { format!("{}.{number}", self.key) };
        let body = format!("[{}]", self.jobs[batch.clone()].join(","));
        // A large batch takes longer to commit than a single job, so it gets the timeout of a long poll.
        let request =
            Request::post(format!("/v1/jobs:batch{query}"), body).idempotency_key(key).long_poll(client.retry_for());
        Ok(client.send(&request).await?)
    }

    fn print_partial_result(&self, results: &Results) {
        if !results.rows.is_empty() {
            tell!(
                "relais: {} of {} jobs were processed before this error; to submit the rest without duplicates, submit \
                 the same file again with `--key {}`",
                results.rows.len(),
                self.jobs.len(),
                self.key
            );
        }
    }

    /// Waits for the jobs. Returns the exit code of the first one, in the order of `ids`, that did not succeed.
    async fn wait_for(&self, client: &Client, printer: Printer, ids: &[String]) -> Result<u8, Failure> {
        let mut ended_jobs = stream::iter(ids).map(|id| wait::until_ended(client, id)).buffered(CONCURRENT_WAITS);
        let bar = self.progress_bar(printer, ids.len());
        let mut ended = 0;
        let mut failed = 0;
        let mut code = 0;
        loop {
            let Some(next) = unless_interrupted(ended_jobs.next()).await else {
                tell!(
                    "\nrelais: {} jobs haven't finished and will continue in the background; list them with `relais jobs`",
                    ids.len() - ended
                );
                return Ok(EXIT_INTERRUPTED);
            };
            let Some(result) = next else { break };
            let (_, job) = result?;
            ended += 1;
            let job_code = wait::exit_code(&job);
            if job_code != 0 {
                failed += 1;
                code = if code == 0 { job_code } else { code };
                match &bar {
                    Some(bar) => bar.suspend(|| wait::print_error(&job)),
                    None => wait::print_error(&job),
                }
            }
            if let Some(bar) = &bar {
                bar.update(ended as u64, &format!("finished, {failed} unsuccessful"));
            }
        }
        drop(bar);
        printer.note(&format!("{} finished, {failed} unsuccessful", plural(ended, "job")));
        Ok(code)
    }
}

impl Results {
    /// Adds the response to a batch whose first job has the index `first`, and prints the refused jobs and the warnings.
    fn add(&mut self, response: &Response, first: usize, printer: Printer) -> Result<(), Failure> {
        let invalid = |error: serde_json::Error| Failure::from(relais_client::Error::from(error));
        let body: BatchResponse<'_> = serde_json::from_slice(&response.body).map_err(invalid)?;
        for (index, row) in body.results.iter().enumerate() {
            let result: JobResult = serde_json::from_str(row.get()).map_err(invalid)?;
            if printer.format == Format::Table {
                Warnings::of(row.get().as_bytes()).print(Some(first + index));
            }
            match result.id {
                id if result.status < 300 => self.ids.extend(id),
                _ => {
                    self.refused += 1;
                    let problem = result.problem.unwrap_or(Value::Null).to_string();
                    let cause = one_line(&Problem::parse(result.status, problem.as_bytes()).to_string());
                    tell!("relais: job {} (counting from 0) was rejected: {cause}", first + index);
                }
            }
            self.rows.push(row.get().to_owned());
        }
        Ok(())
    }

    /// Prints the results, if the output is for a program.
    fn print_rows(&self, printer: Printer) -> Result<(), Failure> {
        match printer.format {
            Format::Json => printer.line(&format!("{{\"results\":[{}]}}", self.rows.join(","))),
            Format::Jsonl => self.rows.iter().try_for_each(|row| printer.json_text(row)),
            Format::Table | Format::Quiet => Ok(()),
        }
    }

    fn print(&self, printer: Printer, waits: bool) -> Result<(), Failure> {
        match printer.format {
            Format::Json | Format::Jsonl => self.print_rows(printer)?,
            Format::Table if printer.terminal => {
                printer.line(&format!("{} submitted, {} rejected", plural(self.ids.len(), "job"), self.refused))?;
                if !waits {
                    printer.note("relais jobs");
                }
            }
            Format::Quiet | Format::Table => {
                let lines: String = self.ids.iter().map(|id| format!("{id}\n")).collect();
                printer.bytes(lines.as_bytes())?;
            }
        }
        if self.refused > 0 {
            tell!(
                "relais: {} of {} jobs were rejected and the rest were submitted; fix the rejected jobs and resubmit only those",
                self.refused,
                self.rows.len()
            );
        }
        Ok(())
    }
}

/// Counts the files of a job and of its `on_complete` job. The node says what is wrong with a job that can't be read.
fn file_count(job: &str) -> usize {
    let field = |object, name| Some(fields_of(object)?.into_iter().rfind(|(other, _)| other == name)?.1);
    let count = |files: Value| files.as_array().map(Vec::len).or(files.as_object().map(|files| files.len()));
    let jobs = [Some(job), field(job, "on_complete")].into_iter().flatten();
    jobs.filter_map(|job| count(serde_json::from_str(field(job, "files")?).ok()?)).sum()
}

/// Splits the jobs into batches of at most 10,000 jobs, 50,000 files and 16 MiB, as a JSON array.
fn split(jobs: &[String]) -> Result<Vec<Range<usize>>, Failure> {
    let mut batches = Vec::new();
    let mut start = 0;
    // The brackets of the array.
    let mut bytes = 2;
    let mut files = 0;
    for (index, job) in jobs.iter().enumerate() {
        let job_bytes = job.len() + 1;
        if job_bytes + 2 > MAX_BATCH_BYTES {
            return Err(Failure::Usage(format!(
                "job {index} (counting from 0) exceeds the 16 MiB limit for a batch; if it includes files, submit it \
                 separately; nothing was submitted"
            )));
        }
        let job_files = file_count(job);
        let is_full = bytes + job_bytes > MAX_BATCH_BYTES || files + job_files > MAX_BATCH_FILES;
        if index > start && (index - start == MAX_BATCH_JOBS || is_full) {
            batches.push(start..index);
            start = index;
            (bytes, files) = (2, 0);
        }
        bytes += job_bytes;
        files += job_files;
    }
    batches.push(start..jobs.len());
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_respect_the_limits_and_contain_all_jobs() {
        let small = vec!["{}".to_owned(); 25_000];
        assert_eq!(split(&small).unwrap(), [0..10_000, 10_000..20_000, 20_000..25_000]);
        let with_files = vec![serde_json::json!({"files": vec![0; 50]}).to_string(); 2_500];
        assert_eq!(split(&with_files).unwrap(), [0..1_000, 1_000..2_000, 2_000..2_500]);
        let big = vec!["x".repeat(5 << 20); 7];
        let batches = split(&big).unwrap();
        assert_eq!(batches, [0..3, 3..6, 6..7]);
        for batch in batches {
            assert!(format!("[{}]", big[batch].join(",")).len() <= MAX_BATCH_BYTES);
        }
        assert!(matches!(split(&["x".repeat(17 << 20)]), Err(Failure::Usage(_))));
    }
}
