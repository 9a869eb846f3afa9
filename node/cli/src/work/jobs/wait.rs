//! `relais wait`, and waiting for a job after `relais submit`.

use crate::shared::args::{self, ClientOptions};
use crate::shared::failure::{EXIT_CANCELLED, EXIT_FAILED, EXIT_INTERRUPTED, EXIT_TIMED_OUT, Failure, one_line};
use crate::shared::output::humanize::elapsed;
use crate::shared::output::progress::Progress;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::group;
use crate::work::jobs::job_ref::JobRef;
use crate::work::jobs::show::print_job;
use relais_client::{Client, LONG_POLL, Request, Response, types};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The delay after a long poll that returned at once although the job has not ended.
const POLL_DELAY: Duration = Duration::from_millis(200);
/// A long poll that took less time than this returned at once.
const SHORT_POLL: Duration = Duration::from_millis(500);

/// The exit code if `--timeout` has passed, as with the program `timeout`.
const EXIT_GAVE_UP: u8 = 124;

/// Wait for jobs to finish, and exit with the job's exit code
#[derive(clap::Args)]
#[command(after_help = "\
If you pass several jobs, the command returns the exit code of the first unsuccessful job in the
list.

Examples:
  relais wait last
  relais wait 01963a0c..456789ab 01963a0d..9c0e71f2 && echo both succeeded")]
pub(crate) struct Wait {
    /// The jobs: an id, a short id, `last`, or RUN/STEP. For a group, use its full id
    #[arg(required = true, value_name = "ID")]
    ids: Vec<JobRef>,
    /// Stop waiting after this long, and exit with code 124. The jobs keep running
    #[arg(long, value_name = "DURATION", value_parser = args::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    options: ClientOptions,
}

impl Wait {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        timeout(self.timeout.unwrap_or(Duration::MAX), self.wait()).await.unwrap_or_else(|_| {
            tell!("relais: timed out waiting, but nothing was cancelled; run `relais explain ID` to check the status");
            Ok(EXIT_GAVE_UP)
        })
    }

    async fn wait(&self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        let mut code = 0;
        for id in &self.ids {
            let id = id.find_when_started(&client).await?.group_or_job();
            if group::is_group_id(&id) {
                let group_code = group::wait(&client, printer, &id, false).await?;
                if group_code == EXIT_INTERRUPTED {
                    return Ok(group_code);
                }
                code = if code == 0 { group_code } else { code };
                continue;
            }
            let Some(result) = unless_interrupted(until_ended(&client, &id)).await else {
                return Ok(interrupted(&id));
            };
            let (response, job) = result?;
            print_result(printer, &response, &job)?;
            code = if code == 0 { exit_code(&job) } else { code };
        }
        Ok(code)
    }
}

/// Polls until the job `id` has ended. If a node fails, it asks another one.
///
/// # Errors
/// If a node refuses the request, or no node responds for a minute.
pub(crate) async fn until_ended(client: &Client, id: &str) -> Result<(Response, types::Job), Failure> {
    let mut id = id.to_owned();
    loop {
        let start = Instant::now();
        let path = format!("/v1/jobs/{id}?wait={}s", LONG_POLL.as_secs());
        let request = Request::get(path).long_poll(client.retry_for_waiting());
        let (response, job) = client.poll(&request, types::Job::is_terminal).await?;
        if job.is_terminal() {
            return Ok((response, job));
        }
        // Continue with the whole id: a prefix that is unique now may become ambiguous.
        id.clone_from(&job.id);
        if start.elapsed() < SHORT_POLL {
            sleep(POLL_DELAY).await;
        }
    }
}

/// Like [`until_ended`], but shows the state of the job once a second.
pub(crate) async fn until_ended_with_progress(
    client: &Client,
    printer: Printer,
    id: &str,
) -> Result<(Response, types::Job), Failure> {
    let request = Request::get(format!("/v1/jobs/{id}")).long_poll(client.retry_for_waiting());
    let progress = Progress::spinner(printer);
    loop {
        let (response, job) = client.poll(&request, types::Job::is_terminal).await?;
        if job.is_terminal() {
            return Ok((response, job));
        }
        progress.message(&progress_text(&job, &response));
        sleep(Duration::from_secs(1)).await;
    }
}

fn progress_text(job: &types::Job, response: &Response) -> String {
    let mut text = format!("{} {}", job.id, job.state);
    if let Some(node) = &job.node {
        text += &format!(" on {node} for {}", elapsed(job.started_at.as_deref(), None, response.date));
    }
    if job.attempt > 1 {
        text += &format!(", attempt {}", job.attempt);
    }
    match &job.progress {
        None => text,
        Some(progress) => format!("{text}: {progress}"),
    }
}

/// Prints an ended job. In the table format, that is one line, and the error on standard error.
pub(crate) fn print_result(printer: Printer, response: &Response, job: &types::Job) -> Result<(), Failure> {
    if printer.format != Format::Table {
        return print_job(printer, response);
    }
    let duration = elapsed(job.started_at.as_deref(), job.finished_at.as_deref(), response.date);
    let place = job.node.as_ref().or(job.worker.as_ref()).filter(|_| job.run.as_ref() != Some(&job.id));
    let place = place.map_or_else(String::new, |place| format!(" on {place}"));
    let when =
        if job.started_at.is_some() { format!("after {duration}{place}") } else { "before it started".to_owned() };
    printer.line(&one_line(&format!("{} {} {when}", job.id, job.state)))?;
    print_error(job);
    Ok(())
}

/// If the job did not succeed, prints the reason to standard error.
pub(crate) fn print_error(job: &types::Job) {
    if job.state == "succeeded" {
        return;
    }
    let reason = job.error.as_ref().map_or_else(String::new, |error| format!(" ({error})"));
    let text = format!("job {} {}{reason}; see its output with `relais logs {}`", job.id, job.state, job.id);
    tell!("relais: {}", one_line(&text));
}

/// Returns the exit code for an ended job, as in `docs/reference/command-line.md#exit-codes`.
pub(crate) fn exit_code(job: &types::Job) -> u8 {
    let error = job.error.as_ref().map_or("", |error| error.r#type.as_str());
    match (job.state.as_str(), error) {
        ("succeeded", _) => 0,
        ("cancelled", _) => EXIT_CANCELLED,
        ("expired", _) | (_, "timeout" | "expired") => EXIT_TIMED_OUT,
        _ => process_exit_code(job).unwrap_or(EXIT_FAILED),
    }
}

/// Returns the exit code of the job's process as a shell does: 128 + N if signal N killed it.
fn process_exit_code(job: &types::Job) -> Option<u8> {
    let last = job.attempts.last();
    let signal = last.and_then(|attempt| u8::try_from(attempt.signal?).ok()).filter(|signal| *signal > 0);
    if let Some(signal) = signal {
        return Some(128u8.saturating_add(signal));
    }
    let code = job.exit_code.or_else(|| last.and_then(|attempt| attempt.exit_code))?;
    u8::try_from(code).ok().filter(|code| *code != 0)
}

/// Tells the user, who pressed Ctrl-C, that the job still runs. Returns the exit code.
pub(crate) fn interrupted(id: &str) -> u8 {
    tell!(
        "\nrelais: job {id} continues in the background; wait for it with `relais wait {id}`, or stop it with `relais \
        cancel {id}`"
    );
    EXIT_INTERRUPTED
}
