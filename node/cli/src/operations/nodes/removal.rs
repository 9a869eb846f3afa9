//! Takes nodes out of service: waits until a drained node runs no jobs, and removes a node from the cluster.

use super::{path, post_action};
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::{Format, Printer};
use relais_client::{Client, Request, Response, types};
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two looks at a node that is being drained.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Drains a node, and waits until its jobs have ended.
pub(crate) async fn drain_and_wait(printer: Printer, client: &Client, name: &str) -> Result<Response, Failure> {
    drain(client, name, None).await?;
    wait_until_idle(printer, client, name).await
}

pub(super) async fn drain(client: &Client, name: &str, deadline: Option<Duration>) -> Result<Response, Failure> {
    let Some(deadline) = deadline else { return post_action(client, name, "drain").await };
    let body = serde_json::json!({ "deadline": format!("{}ms", deadline.as_millis()) });
    Ok(client.send(&Request::post(format!("{}:drain", path(name)?), body.to_string())).await?)
}

pub(super) async fn wait_until_idle(printer: Printer, client: &Client, name: &str) -> Result<Response, Failure> {
    let mut told = 0;
    loop {
        let request = Request::get(path(name)?).long_poll(client.retry_for_waiting());
        let (response, node) = client.poll(&request, |node: &types::Node| node.running == 0 || !node.draining).await?;
        let running = node.running;
        if running == 0 {
            return Ok(response);
        }
        if !node.draining {
            return Err(Failure::Local(format!(
                "{name} was undrained while this command was waiting, so the node is now accepting jobs; drain it again"
            )));
        }
        if running != told {
            let jobs = if running == 1 { "1 job".to_owned() } else { format!("{running} jobs") };
            printer.note(&format!(
                "{name} is draining; waiting for {jobs} to finish (the node keeps draining if you press Ctrl-C)"
            ));
            told = running;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// What to remove, and how.
pub(crate) struct Removal<'a> {
    pub(crate) name: &'a str,
    pub(crate) force: bool,
    pub(crate) purge: bool,
    pub(crate) dry_run: bool,
}

impl Removal<'_> {
    /// Sends the request.
    pub(crate) async fn send(&self, client: &Client) -> Result<Response, Failure> {
        let switches = [("force", self.force), ("purge", self.purge), ("dry_run", self.dry_run)];
        let set: Vec<String> =
            switches.into_iter().filter(|(_, on)| *on).map(|(name, _)| format!("{name}=true")).collect();
        Ok(client.send(&Request::post(format!("{}:remove?{}", path(self.name)?, set.join("&")), "{}")).await?)
    }
}

/// `relais node delete`. At a terminal, asks before. A node that is refused does not keep the others in the cluster.
pub(super) async fn remove(
    printer: Printer,
    client: &Client,
    names: &[String],
    force: bool,
    yes: bool,
) -> Result<u8, Failure> {
    if !yes && printer.can_ask() {
        for name in names {
            Removal { name, force, purge: false, dry_run: true }.send(client).await?;
        }
        let question = format!(
            "Permanently remove {} from the cluster? A removed node can't reconnect, and any data stored only on that node \
             becomes unavailable.",
            names.join(", ")
        );
        if !printer.confirm(&question)? {
            tell!("relais: nothing was changed");
            return Ok(1);
        }
    }

    let mut code = 0;
    for name in names {
        let removal = Removal { name, force, purge: false, dry_run: false };
        match removal.send(client).await {
            Ok(response) => print_removed(printer, name, &response)?,
            Err(failure @ Failure::Refused(_)) if names.len() > 1 => {
                failure.print();
                code = failure.exit_code();
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(code)
}

fn print_removed(printer: Printer, name: &str, response: &Response) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(response)?,
        Format::Quiet => printer.line(name)?,
        Format::Table => {
            let removed: types::NodeRemoved = response.json()?;
            printer.line(&match removed.data_dir {
                Some(dir) => {
                    one_line(&format!("{name} left the cluster and is shutting down; its data remains in {dir}"))
                }
                None => format!("{name} was removed; another machine can now join with that name"),
            })?;
            if let Some(token) = removed.revoked_token {
                printer
                    .note(&one_line(&format!("relais: revoked its join token {token}; a replacement needs a new one")));
            }
        }
    }
    Ok(())
}
