//! `relais workers`: lists the live external workers.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Format;
use crate::shared::output::table::Table;
use relais_client::Request;
use relais_client::types::Worker;

/// So many names of a list are shown in the table.
const SHOWN_MAX: usize = 3;

/// List the external workers that are running or waiting for jobs
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  relais workers\n  relais workers -o json")]
pub(crate) struct Workers {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the workers with their queues and tasks
    #[command(after_help = "Example:\n  relais workers list")]
    List,
}

fn listed(names: &[String], if_empty: &str) -> String {
    match names.len() {
        0 => if_empty.to_owned(),
        1..=SHOWN_MAX => names.join(", "),
        all => format!("{} and {} more", names[..SHOWN_MAX].join(", "), all - SHOWN_MAX),
    }
}

impl Workers {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (None | Some(Command::List)) = self.command;
        let (printer, response) =
            (self.options.printer(), self.options.client()?.send(&Request::get("/v1/workers")).await?);
        let workers: Vec<Worker> = response.rows("workers")?;
        match printer.format {
            Format::Json => printer.json(&response)?,
            Format::Jsonl => printer.json_rows(&response, "workers")?,
            Format::Quiet => workers.iter().try_for_each(|worker| printer.line(&worker.name))?,
            Format::Table if workers.is_empty() => {
                printer.note("no external workers are connected; to list the nodes, use `relais nodes`")
            }
            Format::Table => {
                let mut table = Table::new(printer, &["NAME", "RUNNING", "NAMESPACE", "QUEUES", "OFFERS"]);
                for Worker { name, running, last_request_ms, namespace, queues, kinds, tasks, .. } in &workers {
                    let queues = listed(queues, if last_request_ms.is_some() { "all" } else { "-" });
                    let namespace =
                        namespace.as_deref().unwrap_or(if last_request_ms.is_some() { "default" } else { "-" });
                    table.row([
                        name.as_str(),
                        &running.to_string(),
                        namespace,
                        &queues,
                        &listed(&[&kinds[..], tasks].concat(), "-"),
                    ]);
                }
                table.print()?;
            }
        }
        Ok(0)
    }
}
