//! References to jobs on the command line: an id, a short id, the beginning of an id, `last`, a name, or `RUN/STEP`.

use crate::shared::failure::{Failure, one_line};
use crate::work::jobs::by_name::{self, latest_job};
use crate::work::jobs::last_submit::LastSubmit;
use relais_client::{Client, Request, types};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::short_id::ShortId;
use relais_protocol::schedules::schedule::ScheduleName;
use std::str::FromStr;
use std::time::Duration;

/// The pause between two looks at a step that has not started.
const START_POLL: Duration = Duration::from_millis(500);

/// A reference to a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JobRef {
    /// The job that this user submitted last.
    Last,
    /// A job id, its short form, or its beginning.
    Prefix(String),
    /// The latest run of the workflow or schedule with this name, or else the latest job with it.
    Named(String),
    /// The step with this name, in a run or in the child of another step.
    Step(Box<Self>, String),
}

/// Whose job `last` can be if this user has submitted none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Only this user's: for commands that change the job.
    User,
    /// The newest job of anybody.
    Anybody,
}

/// A job that a reference stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    /// The id of the job, or the beginning of it.
    pub(crate) job: String,
    /// The id of its group, if `last` was the submit of a group, or a step has items.
    pub(crate) group: Option<String>,
    /// The run that a step has started. It has the output of that step.
    pub(crate) child: Option<String>,
}

impl Found {
    fn job(id: String) -> Self {
        Self { job: id, group: None, child: None }
    }

    /// Returns the job, for a command that would otherwise change only one member of a group.
    ///
    /// # Errors
    /// If it stands for a group.
    pub(crate) fn single_job(self) -> Result<String, Failure> {
        let Some(group) = self.group else { return Ok(self.job) };
        Err(Failure::Local(format!("this is an array; list its jobs with `relais jobs --group {group} -o quiet`")))
    }
}

impl JobRef {
    /// Returns the id or prefix of the job for use in a path. The API accepts both.
    ///
    /// # Errors
    /// See [`JobRef::find`].
    pub(crate) async fn resolve(&self, client: &Client) -> Result<String, Failure> {
        self.find(client, Owner::Anybody).await.map(|found| found.job)
    }

    /// Finds the job. For `last`, prints which job that is.
    ///
    /// # Errors
    /// If a request fails, or there is no such job.
    pub(crate) async fn find(&self, client: &Client, owner: Owner) -> Result<Found, Failure> {
        match self {
            Self::Prefix(text) => Ok(Found::job(text.clone())),
            Self::Named(name) => named(client, name, owner).await,
            Self::Last => last(client, owner).await,
            Self::Step(..) => self.find_step(client, owner, false).await,
        }
    }

    /// Like [`JobRef::find`], but waits until a step has a job.
    pub(crate) async fn find_when_started(&self, client: &Client) -> Result<Found, Failure> {
        match self {
            Self::Step(..) => self.find_step(client, Owner::Anybody, true).await,
            _ => self.find(client, Owner::Anybody).await,
        }
    }

    /// Returns the run, and the name of its step if the reference has one.
    pub(crate) async fn run_and_step(&self, client: &Client, owner: Owner) -> Result<(String, Option<&str>), Failure> {
        let Self::Step(above, name) = self else { return Ok((Box::pin(self.find(client, owner)).await?.job, None)) };

        let run = match Box::pin(above.run_and_step(client, owner)).await? {
            (run, None) => run,
            (run, Some(call)) => child_of(client, &run, call).await?,
        };
        Ok((run, Some(name)))
    }

    async fn find_step(&self, client: &Client, owner: Owner, waits: bool) -> Result<Found, Failure> {
        let (run, name) = self.run_and_step(client, owner).await?;
        let name = name.unwrap_or_default();

        loop {
            let types::RunStep { job, group, child, state, .. } = read_step(client, &run, name).await?;
            match job.or_else(|| group.clone()) {
                Some(job) => return Ok(Found { job, group, child }),
                None if waits && state == "pending" => tokio::time::sleep(START_POLL).await,
                None => {
                    let why =
                        format!("step `{name}` has no job (state: {state}); run `relais runs show {run}` to see why");
                    return Err(Failure::Local(why));
                }
            }
        }
    }
}

impl Found {
    /// Returns the id of the group, or else that of the job.
    pub(crate) fn group_or_job(self) -> String {
        self.group.unwrap_or(self.job)
    }
}

/// Returns the run that a step has started.
async fn child_of(client: &Client, run: &str, name: &str) -> Result<String, Failure> {
    let advice = match read_step(client, run, name).await? {
        types::RunStep { child: Some(child), .. } => return Ok(child),
        types::RunStep { kind, .. } if kind == "workflow" => {
            format!("list its child runs with `relais runs --parent {run}`")
        }
        types::RunStep { group: Some(group), .. } => format!("list its items with `relais jobs --group {group}`"),
        _ => "the step doesn't call a workflow".to_owned(),
    };
    Err(Failure::Local(format!("`{name}` doesn't have exactly one child run; {advice}")))
}

/// Reads a step of a run.
pub(crate) async fn read_step(client: &Client, run: &str, name: &str) -> Result<types::RunStep, Failure> {
    let request = Request::get(format!("/v1/runs/{run}?without_results=true"));
    let mut steps = client.send(&request).await?.json::<types::WorkflowRun>()?.steps;
    steps.remove(name).ok_or_else(|| {
        let known = Vec::from_iter(steps.into_keys()).join(", ");
        Failure::Local(format!("the run has no step `{name}`; use one of {known:.1000}"))
    })
}

async fn last(client: &Client, owner: Owner) -> Result<Found, Failure> {
    let remembered = LastSubmit::recall(client);
    if let Some(what_happened) = remembered.as_ref().and_then(|last| last.several.as_ref()) {
        // Changing only one of them would look as if all were changed. Reading the newest one does no harm.
        if owner == Owner::User {
            return Err(Failure::Local(format!(
                "`last` is ambiguous, because your last command {what_happened}; specify an id"
            )));
        }
    } else if let Some(last) = remembered {
        match client.send(&Request::get(format!("/v1/jobs/{}", last.job))).await {
            Ok(response) => {
                announce("last", &response.json()?, last.group.as_deref());
                return Ok(Found { job: last.job, group: last.group, child: None });
            }
            // It was deleted, or another cluster has this address today.
            Err(relais_client::Error::Refused(problem)) if problem.status == 404 => {}
            Err(error) => return Err(error.into()),
        }
    }
    let job = match latest_job(client, "submitted_by=@me").await? {
        Some(job) => job,
        None => {
            let newest = latest_job(client, "").await?.ok_or_else(|| {
                Failure::Local("there is no last job: the cluster has no jobs; submit one first".to_owned())
            })?;
            if owner == Owner::User {
                return Err(Failure::Local(format!(
                    "`last` means your most recently submitted job, but none was found, so specify a job id. The newest \
                     job in the cluster is {} ({})",
                    newest.id,
                    newest.title()
                )));
            }
            newest
        }
    };

    // The items of a step are a group, too, but nobody has submitted that. A command that changes jobs takes a whole group only
    // if it remembers the submit.
    let group = if owner == Owner::Anybody && job.step.is_none() { job.group.clone() } else { None };
    announce("last", &job, group.as_deref());
    Ok(Found { job: job.id, group, child: None })
}

async fn named(client: &Client, name: &str, owner: Owner) -> Result<Found, Failure> {
    let Some(job) = by_name::latest(client, name).await? else {
        // Some words, such as `feed`, are also the beginning of an id.
        if JobId::prefix_range(name).is_some() {
            return Ok(Found::job(name.to_owned()));
        }
        return Err(Failure::Usage(format!(
            "no workflow, schedule or job is named `{name}`; check the name, or use an id"
        )));
    };

    let group = job.group.clone().filter(|_| job.step.is_none());
    // `relais delete NAME` might be meant for the schedule itself, and the latest run can change at any moment.
    if owner == Owner::User {
        let id = group.unwrap_or(job.id);
        return Err(Failure::Usage(format!(
            "this command requires an id, not a name; the latest run of `{name}` is {id}"
        )));
    }
    announce(&format!("the latest run of {name}"), &job, group.as_deref());
    Ok(Found { job: job.id, group, child: None })
}

fn announce(reference: &str, job: &types::Job, group: Option<&str>) {
    let text = match group {
        Some(group) => format!("{reference} is group {group} ({})", job.title()),
        None => format!("{reference} is job {} ({})", job.id, job.title()),
    };
    tell!("relais: {}", one_line(&text));
}

impl FromStr for JobRef {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((above, step)) = text.rsplit_once('/') {
            if step.is_empty() || !step.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) {
                return Err("not a valid step; use RUN/STEP, such as last/load".to_owned());
            }
            return Ok(Self::Step(Box::new(above.parse()?), step.to_owned()));
        }
        if text == "last" {
            return Ok(Self::Last);
        }

        let is_id = JobId::prefix_range(text).is_some() || ShortId::parse(text).is_some();
        // Ids start with the time, and so with a digit.
        let is_likely_id = is_id && text.starts_with(|c: char| c.is_ascii_digit());
        if !is_likely_id && ScheduleName::parse(text).is_ok() {
            Ok(Self::Named(text.to_owned()))
        } else if is_id {
            Ok(Self::Prefix(text.to_ascii_lowercase()))
        } else {
            Err("not a valid job id; use an id, an id prefix, `last`, or a name".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_references_are_parsed() {
        assert_eq!("last".parse(), Ok(JobRef::Last));
        assert_eq!("0196A".parse(), Ok(JobRef::Prefix("0196a".to_owned())));
        assert_eq!("0196-3".parse(), Ok(JobRef::Prefix("0196-3".to_owned())));
        assert_eq!("last/load".parse(), Ok(JobRef::Step(Box::new(JobRef::Last), "load".to_owned())));
        assert_eq!(
            "feed/load-all".parse(),
            Ok(JobRef::Step(Box::new(JobRef::Named("feed".to_owned())), "load-all".to_owned()))
        );
        for invalid in ["", "x?z", "../etc", "0196/", "0196/..", "0196/a?b", "01 96"] {
            assert!(invalid.parse::<JobRef>().is_err(), "{invalid}");
        }
    }
}
