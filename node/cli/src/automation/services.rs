//! `relais services`: keeps programs running.

mod history;
mod logs;
mod set;
mod show;
mod wait;

pub(crate) use show::trouble;
pub(crate) use wait::Waiter;

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::job_files::transfer::send_as_set;

use relais_client::types::Service;
use relais_client::{Client, Request, Response};
use relais_protocol::schedules::schedule::{DefinitionKind, ScheduleName};
use std::time::Duration;

/// The pause between two looks at a service that is waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Keep programs running, with automatic restarts, health checks and failover
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais services set web --port 8080 --health-http / -- python3 -m http.server 8080
  relais services
  relais services where web")]
pub(crate) struct Services {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create or replace a service
    #[command(
        after_help = "Example:\n  relais services set web --port 8080 --health-http / --wait -- python3 -m http.server 8080"
    )]
    Set(Box<set::Set>),
    /// Change some of a service's settings, leaving the rest unchanged
    #[command(
        after_help = "Examples:\n  relais services update web --count 3\n  relais services update web --wait -- /srv/web/v2/server"
    )]
    Update(Box<set::Update>),
    /// List the services with their status and nodes
    #[command(after_help = "Example:\n  relais services list -o json")]
    List,
    /// Show a service and its instances
    #[command(after_help = "Example:\n  relais services show web")]
    Show(Name),
    /// Print the address of each healthy instance (or its node's name, if the service has no port); fail if no instance
    /// is healthy
    #[command(after_help = "Examples:\n  relais services where web\n  curl \"http://$(relais services where web)/\"")]
    Where(Name),
    /// Show the output of a service's instances
    #[command(after_help = "Example:\n  relais services logs web -f")]
    Logs(logs::Logs),
    /// Restart a service's instances one at a time
    #[command(after_help = "Example:\n  relais services restart web --wait")]
    Restart(Change),
    /// List a service's recent deploys and what each one changed
    #[command(after_help = "Example:\n  relais services history web")]
    History(Name),
    /// Roll a service back to an earlier deploy
    #[command(after_help = "Examples:\n  relais services rollback web --wait\n  relais services rollback web --to 4")]
    Rollback {
        #[command(flatten)]
        change: Change,
        /// The number of the deploy to roll back to [default: the last successful deploy that differs from the current
        /// definition]
        #[arg(long, value_name = "NUMBER")]
        to: Option<u32>,
    },
    /// Stop all instances, but keep the service
    #[command(after_help = "Example:\n  relais services stop web --wait")]
    Stop(Change),
    /// Start a stopped service
    #[command(after_help = "Example:\n  relais services start web")]
    Start(Change),
    /// Stop all instances and delete the service
    #[command(after_help = "Example:\n  relais services delete web")]
    Delete(Name),
}

#[derive(clap::Args)]
struct Name {
    /// The name of the service: a-z 0-9 . _ -
    #[arg(value_name = "NAME", value_parser = service_name)]
    service: String,
}

#[derive(clap::Args)]
struct Change {
    #[command(flatten)]
    name: Name,
    /// Wait until all instances have been updated and remain healthy; fail if the deploy fails
    #[arg(long)]
    wait: bool,
}

fn service_name(text: &str) -> Result<String, String> {
    ScheduleName::parse_as(DefinitionKind::Service, text).map(|name| name.to_string())
}

impl Name {
    fn path(&self) -> String {
        format!("/v1/services/{}", self.service)
    }

    async fn get(&self, client: &Client) -> Result<Response, Failure> {
        Ok(client.send(&Request::get(self.path())).await?)
    }
}

impl Services {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let action = |change: &Change, verb: &str| Request::post(format!("{}:{verb}", change.name.path()), "{}");
        let (request, change, done) = match self.command.unwrap_or(Command::List) {
            Command::List => {
                return show::list(printer, &client.send(&Request::get("/v1/services")).await?).map(|()| 0);
            }
            Command::Show(name) => return show::one(printer, &name.get(&client).await?).map(|()| 0),
            Command::Where(name) => return show::places(printer, &name.get(&client).await?).map(|()| 0),
            Command::Logs(logs) => return logs.run(&client, &self.options).await,
            Command::Set(set) => {
                let mut body = set.body()?;
                send_as_set(&client, printer, &mut body, false).await?;
                (Request::put(set.change.name.path(), body.to_string()), set.change, "is set")
            }
            Command::History(name) => return history::print(printer, &client, &name).await.map(|()| 0),
            Command::Update(update) => {
                let mut body = update.body(&client).await?;
                send_as_set(&client, printer, &mut body, false).await?;
                (Request::patch(update.settings.change.name.path(), body.to_string()), update.settings.change, "is set")
            }
            Command::Rollback { change, to } => {
                let body = serde_json::json!({ "to": to }).to_string();
                (Request::post(format!("{}:rollback", change.name.path()), body), change, "is rolling back")
            }
            Command::Restart(change) => (action(&change, "restart"), change, "is restarting"),
            Command::Stop(change) => (action(&change, "stop"), change, "is stopping"),
            Command::Start(change) => (action(&change, "start"), change, "is starting"),
            Command::Delete(name) => (Request::delete(name.path()), Change { name, wait: false }, "was deleted"),
        };

        let waiter = if change.wait { Some(Waiter::before_change(&client, &change.name.service).await?) } else { None };
        let mut response = client.send(&request).await?;
        let mut done = done.to_owned();

        let service = response.json::<Service>().unwrap_or_default();
        show::warn(printer, &service)?;
        if let Some(waiter) = waiter {
            response = waiter.wait(printer, &client).await?;
            done = format!("is {}", response.json::<Service>()?.status);
        } else if service.status == "stopped" && done == "is set" {
            done += &format!(", but stopped; start it with `relais services start {}`", service.name);
        }
        printer.changed(&response, &change.name.service, &format!("{} {done}", change.name.service))?;
        Ok(0)
    }
}
