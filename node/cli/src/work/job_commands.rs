//! `relais jobs` and its verbs. Most of them are also commands of their own, such as `relais cancel`.

use crate::shared::failure::Failure;
use crate::work::jobs::{explain, failures, list, result, show, wait, waiting};
use crate::{shared::help, work::grep, work::job_actions, work::logs, work::submit};

/// List, show, change and delete jobs
#[derive(clap::Args)]
#[command(after_help = format!("\
Without a subcommand, it lists the jobs. `relais cancel` is short for `relais jobs cancel`, and
so on.

Examples:
  relais jobs --state failed --queue reports
  relais jobs show last
  relais jobs cancel --queue reports --state queued

{}", help::EXIT_CODES))]
pub(crate) struct Jobs {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    list: list::List,
}

#[derive(clap::Subcommand)]
enum Command {
    List(list::List),
    Show(show::Job),
    Logs(logs::Logs),
    Cancel(job_actions::Cancel),
    Retry(job_actions::Retry),
    Start(waiting::Start),
    #[command(alias = "set")]
    Update(waiting::Update),
    Delete(job_actions::Delete),
    Submit(Box<submit::Submit>),
    Wait(wait::Wait),
    Result(result::JobResult),
    Explain(explain::Explain),
    Grep(grep::Grep),
    Failures(failures::Failures),
}

impl Jobs {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let Some(command) = self.command else { return self.list.run().await };
        // If these filters were ignored, a verb would change more jobs than were meant.
        if self.list.has_filter() {
            let why = "put filters after the subcommand, as in `relais jobs cancel --queue NAME`";
            return Err(Failure::Usage(why.to_owned()));
        }

        match command {
            Command::List(list) => list.run().await,
            Command::Show(show) => show.run().await,
            Command::Logs(logs) => logs.run().await,
            Command::Cancel(cancel) => cancel.run().await,
            Command::Retry(retry) => retry.run().await,
            Command::Start(start) => start.run().await,
            Command::Update(update) => update.run().await,
            Command::Delete(delete) => delete.run().await,
            Command::Submit(submit) => submit.run().await,
            Command::Wait(wait) => wait.run().await,
            Command::Result(result) => result.run().await,
            Command::Explain(explain) => explain.run().await,
            Command::Grep(grep) => grep.run().await,
            Command::Failures(failures) => failures.run().await,
        }
    }
}
