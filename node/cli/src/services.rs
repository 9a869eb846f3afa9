//! `relais services`: keeps programs running.

mod logs;
mod set;
mod show;

pub(crate) use show::trouble;

use crate::args::ClientOptions;
use crate::failure::{Failure, one_line};
use crate::output::Printer;
use relais_client::types::Service;
use relais_client::{Client, Request, Response};
use relais_protocol::schedule::{DefinitionKind, ScheduleName};
use std::time::Duration;

/// The pause between two looks at a service that is waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Keep programs running: restart them, check their health, and move them when their node dies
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
    /// List the services with their status and nodes
    #[command(after_help = "Example:\n  relais services ls -o json")]
    Ls,
    /// Show a service with its instances
    #[command(after_help = "Example:\n  relais services show web")]
    Show(Name),
    /// Print the address of each healthy instance, or its node if it has no port; fail if there is none
    #[command(after_help = "Examples:\n  relais services where web\n  curl \"http://$(relais services where web)/\"")]
    Where(Name),
    /// Show the output of an instance
    #[command(after_help = "Example:\n  relais services logs web -f")]
    Logs(logs::Logs),
    /// Replace the instances, one after the other
    #[command(after_help = "Example:\n  relais services restart web --wait")]
    Restart(Change),
    /// Stop all instances, but keep the service
    #[command(after_help = "Example:\n  relais services stop web --wait")]
    Stop(Change),
    /// Start a service that was stopped
    #[command(after_help = "Example:\n  relais services start web")]
    Start(Change),
    /// Stop all instances and delete the service
    #[command(after_help = "Example:\n  relais services rm web")]
    Rm(Name),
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
    /// Wait until all instances have followed; fail if one keeps failing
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
        let (request, change, done) = match self.command.unwrap_or(Command::Ls) {
            Command::Ls => return show::list(printer, &client.send(&Request::get("/v1/services")).await?).map(|()| 0),
            Command::Show(name) => return show::one(printer, &name.get(&client).await?).map(|()| 0),
            Command::Where(name) => return show::places(printer, &name.get(&client).await?).map(|()| 0),
            Command::Logs(logs) => return logs.run(&client, &self.options).await,
            Command::Set(set) => (Request::put(set.change.name.path(), set.body()?.to_string()), set.change, "is set"),
            Command::Restart(change) => (action(&change, "restart"), change, "is restarting"),
            Command::Stop(change) => (action(&change, "stop"), change, "is stopping"),
            Command::Start(change) => (action(&change, "start"), change, "is starting"),
            Command::Rm(name) => (Request::delete(name.path()), Change { name, wait: false }, "is deleted"),
        };
        let (mut response, mut done) = (client.send(&request).await?, done.to_owned());
        let service = response.json::<Service>().unwrap_or_default();
        show::warn(printer, &service)?;
        if change.wait {
            response = wait(printer, &client, &change.name).await?;
            done = format!("is {}", response.json::<Service>()?.status);
        } else if service.status == "stopped" && done == "is set" {
            done += &format!(", but stopped; start it with `relais services start {}`", service.name);
        }
        printer.changed(&response, &change.name.service, &format!("{} {done}", change.name.service))?;
        Ok(0)
    }
}

async fn wait(printer: Printer, client: &Client, name: &Name) -> Result<Response, Failure> {
    let mut told = None;
    loop {
        let response = client.send(&Request::get(name.path()).long_poll(client.retry_for_waiting())).await?;
        let service: Service = response.json()?;
        let mut current = service.instances.iter().filter(|instance| !instance.outdated);
        if let Some(error) =
            current.find(|one| one.failures >= 2 && one.state != "healthy").and_then(|one| one.error.as_ref())
        {
            return Err(Failure::Local(one_line(&format!(
                "{0} keeps failing: {error}; see `relais services logs {0}`",
                service.name
            ))));
        }
        if service.instances.iter().all(|one| service.status != "stopped" && one.state == "healthy" && !one.outdated) {
            return Ok(response);
        }
        let waiting = service.instances.iter().find(|one| one.state == "waiting").and_then(|one| one.reason.clone());
        if let Some(why) = waiting.filter(|why| told.as_ref() != Some(why)) {
            printer.note(&one_line(&format!("an instance waits: {}", told.insert(why))));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
