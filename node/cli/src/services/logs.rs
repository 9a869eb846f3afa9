//! `relais services logs`: prints the output of an instance, and follows it from one job to the next.

use super::{Name, POLL_INTERVAL};
use crate::args::ClientOptions;
use crate::failure::Failure;
use crate::jobs::list;
use crate::logs::{self, Selection};
use relais_client::Client;
use relais_client::types::{Job, Service};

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
            let Some(job) = self.job(client).await?.filter(|job| shown.as_ref() != Some(job)) else {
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

    /// Returns the job of the instance. While that waits, the last job of the service that has ended says more.
    async fn job(&self, client: &Client) -> Result<Option<String>, Failure> {
        let service: Service = self.name.get(client).await?.json()?;
        let found = service.instances.iter().find(|one| self.instance.is_none_or(|number| number == one.number));
        match (found, self.instance) {
            (Some(instance), _) if instance.node.is_some() => return Ok(Some(instance.job.clone())),
            (None, Some(number)) if service.status != "stopped" => {
                return Err(Failure::Usage(format!(
                    "there is no instance {number}; see `relais services show {}`",
                    service.name
                )));
            }
            _ => {}
        }
        let filter = format!("submitted_by=service/{}&state=succeeded,failed,cancelled", service.name);
        let ended: Vec<Job> = list::newest(client, &filter, 1..=100).await?.rows("jobs")?;
        Ok(ended.into_iter().find(|job| job.attempt > 0).map(|job| job.id))
    }
}
