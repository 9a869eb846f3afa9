//! `relais logs`: prints a job's output, and follows it until the job has ended.
//!
//! [`printer`] says what goes where.

pub(crate) mod follow;
mod labels;
mod last_lines;
pub(crate) mod printer;
pub(crate) mod steps;
mod terminal;

use crate::shared::args::ClientOptions;
use crate::shared::failure::{EXIT_INTERRUPTED, Failure};
use crate::shared::output::Format;
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::group;
use crate::work::jobs::job_ref::{JobRef, Owner};
use follow::LogFollower;
use relais_client::types::{Explanation, Group};
use relais_client::url::Query;
use relais_client::{Client, Request};

/// Show a job's output
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais logs last
  relais logs nightly
  relais logs last/load -n 20
  relais logs -f 01963a0c..456789ab
  relais logs 01963a0c..456789ab --stream stderr --attempt 1 > errors.txt")]
pub(crate) struct Logs {
    /// The job: its id, its short id, `last` or RUN/STEP. A workflow or schedule name selects its latest run
    id: JobRef,
    /// Print new output as it arrives, until the job finishes
    #[arg(short, long)]
    follow: bool,
    /// Show only the last NUMBER lines; for a run, the limit applies to each step
    #[arg(short = 'n', long, value_name = "NUMBER", conflicts_with_all = ["offset", "tail"])]
    lines: Option<usize>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    options: ClientOptions,
}

/// Selects a part of a job's output.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Selection {
    /// Show only this stream [default: both]
    #[arg(long, value_parser = ["stdout", "stderr"])]
    stream: Option<String>,
    /// Show the output of this attempt [default: the latest]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    attempt: Option<u32>,
    /// Skip this many bytes, counting both streams
    #[arg(long, value_name = "BYTES")]
    offset: Option<u64>,
    /// Show only the last BYTES bytes
    #[arg(long, value_name = "BYTES", conflicts_with = "offset")]
    tail: Option<u64>,
    /// Prefix each line with the time it was written, in UTC
    #[arg(short, long)]
    timestamps: bool,
    /// A prefix for each line, used when output from several jobs is interleaved.
    #[arg(skip)]
    label: Option<String>,
}

impl Logs {
    /// Returns the command for one job.
    pub(crate) fn of(id: JobRef, follow: bool, selection: Selection, options: ClientOptions) -> Self {
        Self { id, follow, lines: None, selection, options }
    }

    pub(crate) async fn run(self) -> Result<u8, Failure> {
        if self.follow && self.lines.is_some() && matches!(self.options.output, Format::Json | Format::Jsonl) {
            return Err(Failure::Usage(
                "--lines can't be combined with --follow when the output is JSON; use --tail instead".to_owned(),
            ));
        }
        let client = self.options.client()?;
        let found = match self.follow {
            true => self.id.find_when_started(&client).await?,
            false => self.id.find(&client, Owner::Anybody).await?,
        };
        let id = found.child.clone().unwrap_or_else(|| found.group_or_job());
        let Some(response) = group::find(&client, &id).await? else { return self.print(&client, &id).await };
        let mut code = 0;
        let whole: Group = response.json()?;
        for member in group::members(&whole) {
            let outcome = whole.nodes.iter().find(|one| one.job.as_ref() == Some(&member));
            let place = outcome.map(|one| format!(" on node {}", one.node)).unwrap_or_default();
            tell!("relais: job {member}{place}");
            match self.print(&client, &member).await {
                Ok(EXIT_INTERRUPTED) => return Ok(EXIT_INTERRUPTED),
                Ok(_) => {}
                // The output of the other jobs may still be there.
                Err(failure @ Failure::Refused(_)) => {
                    failure.print();
                    code = failure.exit_code();
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(code)
    }

    async fn print(&self, client: &Client, id: &str) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let mut follower = if self.follow {
            LogFollower::new(id, &self.selection, printer)
        } else {
            LogFollower::without_waiting(id, &self.selection, printer)
        };
        follower.lines = self.lines;
        if self.follow && printer.error_terminal {
            let job = explain(client, id).await?;
            if job.attempts == 0 && !job.is_terminal() {
                follower.output.message(&format!("job {id} is {}: {}; waiting for its output", job.state, job.why))?;
            }
        }
        let result = match unless_interrupted(follower.run(client)).await {
            None => return Ok(EXIT_INTERRUPTED),
            // It is the run of a workflow.
            Some(Err(Failure::Refused(problem))) if problem.status == 409 && problem.candidates.is_empty() => {
                return steps::print(client, printer, id, self.follow, &self.selection, self.lines).await;
            }
            // Its node can't be reached, or has deleted the output, and there is no copy.
            Some(Err(Failure::Refused(problem))) if [404, 503].contains(&problem.status) && !self.follow => {
                let attempt = self.selection.attempt.map(u64::from);
                let is_whole = follower.print_stored_end(client, attempt).await?;
                if is_whole { Ok(()) } else { Err(Failure::Refused(problem)) }
            }
            Some(result) => result.map(|_| ()),
        };
        result?;
        if !self.follow && !follower.output.has_printed {
            let message = self.why_empty(id, &explain(client, id).await?);
            follower.output.message(&message)?;
        }
        Ok(0)
    }

    /// Says why nothing was printed.
    fn why_empty(&self, id: &str, job: &Explanation) -> String {
        let what = match &self.selection {
            Selection { attempt: None, offset: None, tail: None, stream: None, .. } => "output",
            _ => "matching output",
        };
        let (state, why) = (&job.state, &job.why);
        if job.is_terminal() {
            return format!("there is no {what}; job {id} {state}: {why}");
        }
        format!("there is no {what} yet; job {id} is {state}: {why}; run `relais logs -f {id}` to wait for output")
    }
}

async fn explain(client: &Client, id: &str) -> Result<Explanation, Failure> {
    Ok(client.send(&Request::get(format!("/v1/jobs/{id}/explain"))).await?.json()?)
}

impl Selection {
    pub(crate) fn labelled(self, label: Option<String>) -> Self {
        Self { label, ..self }
    }

    /// Returns the whole of the same streams.
    pub(crate) fn streams(&self) -> Self {
        Self { stream: self.stream.clone(), timestamps: self.timestamps, ..Self::default() }
    }

    /// Returns whether the output is selected from its start, and from both streams.
    fn is_from_both_streams(&self) -> bool {
        matches!(self, Self { stream: None, offset: None, tail: None, .. })
    }

    /// Returns the query string for this selection.
    fn query(&self) -> Query {
        let mut query = Query::default();
        if let Some(stream) = &self.stream {
            query.append_pair("stream", stream);
        }
        if self.timestamps {
            query.append_pair("timestamps", "true");
        }
        let numbers = [("attempt", self.attempt.map(u64::from)), ("offset", self.offset), ("tail", self.tail)];
        for (key, value) in numbers {
            if let Some(value) = value {
                query.append_pair(key, &value.to_string());
            }
        }
        query
    }
}
