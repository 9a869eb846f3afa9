//! `relais services logs`: prints the output of all instances, and follows each from one job to the next.

use super::Name;
use super::show::current_instances;
use crate::shared::args::ClientOptions;
use crate::shared::failure::{EXIT_INTERRUPTED, Failure};
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::list;
use crate::work::logs::{self, Selection};
use futures::stream::{FuturesUnordered, StreamExt};
use relais_client::types::{Instance, Job, Service};
use relais_client::{Client, Request};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often `--follow` looks for new instances.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
#[command(mut_arg("attempt", |option| option.hide(true)))]
pub(super) struct Logs {
    #[command(flatten)]
    name: Name,
    /// Show only the instance with this number [default: all]
    #[arg(long, value_name = "NUMBER")]
    instance: Option<u64>,
    /// Keep streaming new output, even across restarts
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    selection: Selection,
}

/// The job that has the output of an instance.
struct Source {
    job: String,
    node: Option<String>,
}

impl Logs {
    pub(super) async fn run(self, client: &Client, options: &ClientOptions) -> Result<u8, Failure> {
        let service: Service = self.name.get(client).await?.json()?;
        if let Some(number) = self.instance
            && service.status != "stopped"
            && service.instances.iter().all(|one| one.number != number)
        {
            return Err(Failure::Usage(format!(
                "there is no instance {number}; see `relais services show {}`",
                service.name
            )));
        }

        if self.follow {
            return unless_interrupted(self.follow_all(client, options, service)).await.unwrap_or(Ok(EXIT_INTERRUPTED));
        }

        let sources = self.sources(client, &service, true).await?;
        if sources.is_empty() {
            return Err(Failure::Local(format!(
                "no instance has started yet; see `relais services show {}`",
                service.name
            )));
        }

        let mut code = 0;
        for (number, source) in &sources {
            let label = (sources.len() > 1).then(|| source.label(*number));
            match self.print(&source.job, self.selection.clone().labelled(label), options).await? {
                0 => {}
                EXIT_INTERRUPTED => return Ok(EXIT_INTERRUPTED),
                failed => code = failed,
            }
        }
        Ok(code)
    }

    async fn follow_all(&self, client: &Client, options: &ClientOptions, mut service: Service) -> Result<u8, Failure> {
        let mut shown = BTreeSet::new();
        let mut busy_instances: BTreeMap<String, u64> = BTreeMap::new();
        let mut printing = FuturesUnordered::new();
        loop {
            let is_first = shown.is_empty();
            let sources = self.sources(client, &service, is_first).await?;
            let has_labels = self.instance.is_none() && service.instances.len().max(sources.len()) > 1;
            for (number, source) in sources {
                // A job that has ended prints its last lines first. One that drains goes on beside its replacement.
                let has_ended = |job: &String| service.instances.iter().all(|one| one.job != *job);
                let waits = busy_instances.iter().any(|(job, busy)| *busy == number && has_ended(job));
                if waits || !shown.insert(source.job.clone()) {
                    continue;
                }
                if !is_first {
                    tell!("relais: instance {number} is now running as job {}", source.job);
                }

                let selection = if is_first { self.selection.clone() } else { self.selection.streams() };
                let selection = selection.labelled(has_labels.then(|| source.label(number)));
                busy_instances.insert(source.job.clone(), number);
                printing.push(async move { (self.print(&source.job, selection, options).await, source.job) });
            }

            tokio::select! {
                Some((code, job)) = printing.next() => {
                    if code? == EXIT_INTERRUPTED {
                        return Ok(EXIT_INTERRUPTED);
                    }
                    busy_instances.remove(&job);
                }
                () = tokio::time::sleep(LOOK_INTERVAL) => {}
            }
            service = self.name.get(client).await?.json()?;
        }
    }

    async fn print(&self, job: &str, selection: Selection, options: &ClientOptions) -> Result<u8, Failure> {
        let id = job.parse().map_err(Failure::Local)?;
        match logs::Logs::of(id, self.follow, selection, options.clone()).run().await {
            // A lost node must not hide the output of the other instances.
            Err(failure @ Failure::Refused(_)) => {
                failure.print();
                Ok(failure.exit_code())
            }
            printed => printed,
        }
    }

    /// Returns a job for each instance, by its number. While an instance waits, or is silent after a crash, its last job says more.
    async fn sources(
        &self,
        client: &Client,
        service: &Service,
        is_first: bool,
    ) -> Result<BTreeMap<u64, Source>, Failure> {
        let is_wanted = |number: u64| self.instance.is_none_or(|wanted| wanted == number);
        // A stopped service has no instances, and the number 0 stands for one that has no suitable node.
        let has_none = service.instances.iter().all(|one| one.number == 0);
        let needs_past = |one: &Instance| one.node.is_none() || (is_first && one.error.is_some());

        let mut ended = if has_none || service.instances.iter().any(needs_past) {
            last_ended(client, service).await?
        } else {
            BTreeMap::new()
        };
        if has_none {
            ended.retain(|number, _| is_wanted(*number));
            return Ok(ended);
        }

        let mut sources = BTreeMap::new();
        for instance in current_instances(service).filter(|one| is_wanted(one.number)) {
            let number = instance.number;
            let last = ended.remove(&number);
            if instance.node.is_none() {
                sources.extend(last.map(|last| (number, last)));
            } else if let Some(crash) = last
                && needs_past(instance)
                && is_silent(client, instance).await
            {
                tell!(
                    "relais: the instance hasn't printed anything since it restarted; showing the output of the previous \
                     job, {}, which failed",
                    crash.job
                );
                sources.insert(number, crash);
            } else {
                sources.insert(number, Source { job: instance.job.clone(), node: instance.node.clone() });
            }
        }
        Ok(sources)
    }
}

impl Source {
    fn label(&self, number: u64) -> String {
        self.node.as_ref().map_or_else(|| number.to_string(), |node| format!("{number}@{node}"))
    }
}

async fn is_silent(client: &Client, instance: &Instance) -> bool {
    let last_byte = client.send(&Request::get(format!("/v1/jobs/{}/logs?tail=1", instance.job))).await;
    match last_byte.map_err(Failure::from) {
        Ok(response) => response.body.is_empty(),
        Err(failure) => matches!(failure, Failure::Refused(problem) if problem.status == 404),
    }
}

/// Returns the last job of each instance that has run and ended.
async fn last_ended(client: &Client, service: &Service) -> Result<BTreeMap<u64, Source>, Failure> {
    let filter = format!("submitted_by=service/{}&state=succeeded,failed,cancelled", service.name);
    let ended: Vec<Job> = list::newest(client, &filter, 1..=100).await?.rows("jobs")?;

    let mut last = BTreeMap::new();
    for job in ended.into_iter().filter(|job| job.attempt > 0) {
        last.entry(job.instance.unwrap_or(1)).or_insert(Source { job: job.id, node: job.node });
    }
    Ok(last)
}
