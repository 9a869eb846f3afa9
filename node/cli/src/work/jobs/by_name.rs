//! Finds the latest run of a workflow or a schedule, or the latest job with a name.

use super::filter::EXACT_NAME;
use super::list;
use crate::shared::failure::Failure;
use relais_client::{Client, Error, Request, types};

/// What a name stands for. Workflows, schedules and services share their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Definition {
    Workflow,
    Schedule,
    Service,
}

impl Definition {
    fn noun(self) -> &'static str {
        match self {
            Self::Workflow => "workflows",
            Self::Schedule => "schedules",
            Self::Service => "services",
        }
    }

    /// Returns what has this name, if anything does. `name` must be a valid name.
    pub(crate) async fn named(client: &Client, name: &str) -> Result<Option<Self>, Failure> {
        for definition in [Self::Workflow, Self::Service, Self::Schedule] {
            match client.send(&Request::get(format!("/v1/{}/{name}", definition.noun()))).await {
                Ok(_) => return Ok(Some(definition)),
                // A route answers 409 for a name that belongs to another kind of definition.
                Err(Error::Refused(problem)) if [404, 409].contains(&problem.status) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}

/// Returns `None` if nothing has this name.
///
/// # Errors
/// If the name exists, but has no stored run.
pub(crate) async fn latest(client: &Client, name: &str) -> Result<Option<types::Job>, Failure> {
    let latest = match Definition::named(client, name).await? {
        Some(Definition::Workflow) => latest_run(client, name).await?,
        Some(Definition::Schedule) => latest_job(client, &format!("schedule={name}")).await?,
        Some(Definition::Service) => {
            return Err(Failure::Local(format!("`{name}` is a service; see `relais services logs {name}`")));
        }
        None => return latest_job(client, &format!("{EXACT_NAME}={name}")).await,
    };
    let no_run = || Failure::Local(format!("`{name}` has no stored runs; start one with `relais run {name}`"));
    latest.map(Some).ok_or_else(no_run)
}

async fn latest_run(client: &Client, workflow: &str) -> Result<Option<types::Job>, Failure> {
    let mut cursor = String::new();
    loop {
        let response = client.send(&Request::get(format!("/v1/runs?workflow={workflow}&limit=1{cursor}"))).await?;
        if let Some(run) = response.rows::<types::WorkflowRun>("runs")?.pop() {
            return Ok(Some(client.send(&Request::get(format!("/v1/jobs/{}", run.id))).await?.json()?));
        }

        // A page can be empty although more runs follow.
        match response.json::<serde_json::Value>()?["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return Ok(None),
        }
    }
}

/// Returns the newest job that matches `filter`, a query string.
pub(super) async fn latest_job(client: &Client, filter: &str) -> Result<Option<types::Job>, Failure> {
    Ok(list::newest(client, filter, 1..=1).await?.rows::<types::Job>("jobs")?.pop())
}
