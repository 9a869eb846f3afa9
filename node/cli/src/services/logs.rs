//! `relais services logs`: prints the output of an instance, and follows it from one job to the next.

use super::{Name, POLL_INTERVAL};
use crate::args::ClientOptions;
use crate::failure::Failure;
use crate::jobs::list;
use crate::logs::{self, Selection};
use relais_client::types::{Instance, Job, Service};
use relais_client::{Client, Request};

#[derive(clap::Args)]
#[command(mut_arg("attempt", |option| option.hide(true)))]
pub(super) struct Logs {
    #[command(flatten)]
    name: Name,
    /// The number of the instance [default: the first]
    #[arg(long, value_name = "NUMBER")]
    instance: Option<u64>,
    /// Print new output as it comes, also after a restart
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    selection: Selection,
}

impl Logs {
    pub(super) async fn run(self, client: &Client, options: &ClientOptions) -> Result<u8, Failure> {
        let mut shown = None;
        loop {
            let Some(job) = self.job(client, shown.is_none()).await?.filter(|job| shown.as_ref() != Some(job)) else {
                if !self.follow {
                    let name = &self.name.service;
                    return Err(Failure::Local(format!(
                        "no instance has started yet; see `relais services show {name}`"
                    )));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            let selection = if shown.is_none() { self.selection.clone() } else { self.selection.streams() };
            if shown.is_some() {
                tell!("relais: the instance goes on as job {job}");
            }
            let id = shown.insert(job).parse().map_err(Failure::Local)?;
            let code = logs::Logs::of(id, self.follow, selection, options.clone()).run().await?;
            if !self.follow || code != 0 {
                return Ok(code);
            }
        }
    }

    /// Returns the job of the instance. While that waits, or is silent after a crash, the job before it says more.
    async fn job(&self, client: &Client, is_first: bool) -> Result<Option<String>, Failure> {
        let service: Service = self.name.get(client).await?.json()?;
        let found = service.instances.iter().find(|one| self.instance.is_none_or(|number| number == one.number));
        match (found, self.instance) {
            (Some(instance), _) if instance.node.is_some() => {
                let crash = if is_first { crash_before_silence(client, &service, instance).await? } else { None };
                if let Some(crash) = &crash {
                    tell!(
                        "relais: the current start has printed nothing yet; this is job {crash}, which failed before it"
                    );
                }
                return Ok(crash.or_else(|| Some(instance.job.clone())));
            }
            (None, Some(number)) if service.status != "stopped" => {
                return Err(Failure::Usage(format!(
                    "there is no instance {number}; see `relais services show {}`",
                    service.name
                )));
            }
            _ => {}
        }

        // The number 0 stands for an instance that has no suitable node.
        let number = found.map(|instance| instance.number).filter(|number| *number > 0);
        last_ended(client, &service, number.or(self.instance)).await
    }
}

async fn crash_before_silence(
    client: &Client,
    service: &Service,
    instance: &Instance,
) -> Result<Option<String>, Failure> {
    if instance.error.is_none() {
        return Ok(None);
    }

    let last_byte = client.send(&Request::get(format!("/v1/jobs/{}/logs?tail=1", instance.job))).await;
    let is_silent = match last_byte.map_err(Failure::from) {
        Ok(response) => response.body.is_empty(),
        Err(failure) => matches!(failure, Failure::Refused(problem) if problem.status == 404),
    };
    if is_silent { last_ended(client, service, Some(instance.number)).await } else { Ok(None) }
}

/// Returns the last job of an instance that has run and ended. Without a number, any instance counts.
async fn last_ended(client: &Client, service: &Service, number: Option<u64>) -> Result<Option<String>, Failure> {
    let filter = format!("submitted_by=service/{}&state=succeeded,failed,cancelled", service.name);
    let ended: Vec<Job> = list::newest(client, &filter, 1..=100).await?.rows("jobs")?;

    // A node of 0.6.0 does not say which instance a job was.
    let is_of_instance = |job: &Job| number.is_none() || job.instance.is_none() || job.instance == number;
    Ok(ended.into_iter().find(|job| job.attempt > 0 && is_of_instance(job)).map(|job| job.id))
}
