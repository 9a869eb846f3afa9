//! `--wait`: follows a change of a service until its instances have stayed healthy, or until it has failed.
//!
//! After a rollback the service is healthy again, so its status can't tell. The deploys since the change do.

use super::POLL_INTERVAL;
use super::show::current_instances;
use crate::shared::failure::{Failure, is_unsafe, one_line};
use crate::shared::output::Printer;
use relais_client::types::{Deploy, Instance, Service};
use relais_client::{Client, Request, Response};
use std::time::Duration;
use tokio::time::Instant;

/// The wait fails if an instance finds no node for this time.
const NO_NODE_LIMIT: Duration = Duration::from_secs(600);

/// Waits for one service.
pub(crate) struct Waiter {
    name: String,
    /// The newest deploy before the change.
    earlier: Option<Deploy>,
    was_stopped: bool,
    /// Whether the wait ends with the deploy, even if the cluster has no room for some instances.
    ends_with_deploy: bool,
}

/// The two sides of a split can use the same number.
fn is_same(one: &Deploy, other: &Deploy) -> bool {
    one.number == other.number && one.started_at == other.started_at
}

impl Waiter {
    pub(crate) async fn before_change(client: &Client, name: &str) -> Result<Self, Failure> {
        let stored = match client.send(&Request::get(format!("/v1/services/{name}")).current()).await {
            Err(relais_client::Error::Refused(problem)) if problem.status == 404 => None,
            response => Some(response?.json::<Service>()?),
        };
        let was_stopped = stored.as_ref().is_some_and(|service| service.status == "stopped");
        Ok(Self {
            name: name.to_owned(),
            earlier: stored.and_then(|service| service.deploy),
            was_stopped,
            ends_with_deploy: false,
        })
    }

    /// Waits only for the deploy that the change begins. A stopped service isn't deployed until somebody starts it.
    pub(crate) fn for_deploy(self) -> Option<Self> {
        if self.was_stopped {
            tell!("relais: the service `{}` is stopped, so it won't be deployed until you start it", self.name);
        }
        (!self.was_stopped).then_some(Self { ends_with_deploy: true, ..self })
    }

    /// Returns the service as it was last seen.
    pub(crate) async fn wait(&self, printer: Printer, client: &Client) -> Result<Response, Failure> {
        let name = &self.name;
        let get =
            async |path: String| client.send(&Request::get(path).current().long_poll(client.retry_for_waiting())).await;
        let mut followed: Vec<Deploy> = Vec::new();
        let mut was_started = false;
        let mut told = String::new();
        let mut placed_at = Instant::now();

        loop {
            let response = get(format!("/v1/services/{name}")).await?;
            let service: Service = response.json()?;

            if service.status != "stopped" {
                was_started = true;
                if service.deploy.is_some() {
                    let history: Vec<Deploy> = get(format!("/v1/services/{name}/deploys")).await?.rows("deploys")?;
                    self.judge(&history, &mut followed)?;
                    let is_running =
                        |own: &Deploy| history.iter().any(|one| is_same(one, own) && one.state == "running");
                    if self.ends_with_deploy && !followed.iter().any(is_running) {
                        return Ok(response);
                    }
                }
                self.check_instances(&service)?;
            } else if was_started {
                return Err(Failure::Local(format!("{name} was stopped before it became healthy")));
            }

            let Some(progress) = progress(&service) else { return Ok(response) };
            let progress = one_line(&format!("{name}: {progress}"));
            let is_placed = service.instances.iter().all(|one| one.state != "waiting");
            if is_placed {
                placed_at = Instant::now();
            } else if placed_at.elapsed() > NO_NODE_LIMIT {
                return Err(Failure::Local(format!("gave up waiting for {progress}")));
            }

            if progress != told {
                // The log of a pipeline must show why nothing happens, too.
                if is_placed {
                    printer.note(&progress);
                } else {
                    tell!("relais: {progress}");
                }
                told = progress;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the deploys that somebody has begun since the change, oldest first. If the change has begun none, the deploy
    /// that was running counts.
    fn own(&self, history: &[Deploy]) -> Vec<Deploy> {
        let earlier_number = self.earlier.as_ref().map_or(0, |earlier| earlier.number);
        let is_requested = |deploy: &&Deploy| {
            deploy.number > earlier_number && !["existing", "automatic_rollback"].contains(&deploy.cause.as_str())
        };

        let mut own: Vec<Deploy> = history.iter().rev().filter(is_requested).cloned().collect();
        if own.is_empty() {
            own.extend(self.earlier.clone().filter(|earlier| earlier.state == "running"));
        }
        own
    }

    fn judge(&self, history: &[Deploy], followed: &mut Vec<Deploy>) -> Result<(), Failure> {
        let name = &self.name;
        if followed.is_empty() {
            *followed = self.own(history);
        }

        for own in followed {
            match history.iter().find(|deploy| is_same(deploy, own)) {
                Some(deploy) if deploy.state == "failed" => return Err(self.report_failure(deploy, history)),
                Some(deploy) if deploy.state != "superseded" => {}
                _ => {
                    let number = own.number;
                    return Err(Failure::Local(format!(
                        "deploy {number} of {name} was superseded by another change; see `relais services history {name}`"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Prints the last output of a failed deploy, and returns its error.
    fn report_failure(&self, failed: &Deploy, history: &[Deploy]) -> Failure {
        let name = &self.name;
        for line in failed.output.iter().flat_map(|output| output.lines()) {
            tell!("{name} | {}", line.replace(is_unsafe, " "));
        }

        let error = failed.error.as_deref().unwrap_or_default();
        let mut text = format!("deploy {} of {name} failed: {error}", failed.number);
        let is_its_rollback = |next: &&Deploy| next.number == failed.number + 1 && next.cause == "automatic_rollback";
        match history.iter().find(is_its_rollback).and_then(|rollback| rollback.restores) {
            Some(number) => text += &format!("; rolling back to deploy {number}"),
            None => text += "; the service keeps failing, and there is no successful deploy to roll back to",
        }
        text.extend(failed.job.iter().map(|job| format!("; see `relais logs {job}`")));
        Failure::Local(one_line(&text))
    }

    /// Instances also fail outside of deploys, as after `services start`.
    fn check_instances(&self, service: &Service) -> Result<(), Failure> {
        let name = &self.name;
        let keeps_failing = |one: &&Instance| !one.outdated && one.failures >= 2 && one.state != "healthy";
        match service.instances.iter().find(keeps_failing).and_then(|one| one.error.as_ref()) {
            Some(error) => Err(Failure::Local(one_line(&format!(
                "{name} keeps failing: {error}; see `relais services logs {name}`"
            )))),
            None => Ok(()),
        }
    }
}

/// Says how far the instances are, unless all have followed.
fn progress(service: &Service) -> Option<String> {
    if service.status == "stopped" {
        let running = service.instances.len();
        return (running > 0).then(|| format!("{running} still running"));
    }

    // Without deploys, the cluster may not know whether an instance is proven.
    let is_done = |one: &&Instance| one.state == "healthy" && !one.outdated && (one.proven || service.deploy.is_none());
    let (done, total) = (current_instances(service).filter(is_done).count(), current_instances(service).count());
    if done == total {
        return None;
    }

    let mut text = format!("{done} of {total} instances are confirmed healthy");
    let waiting = service.instances.iter().find(|one| one.state == "waiting");
    text.extend(waiting.and_then(|one| one.reason.as_ref()).map(|why| format!("; an instance is waiting: {why}")));
    Some(text)
}
