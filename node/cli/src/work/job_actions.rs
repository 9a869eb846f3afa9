//! `relais cancel`, `retry` and `delete`, for jobs given by their ids or by a filter.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::plural;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::continue_run::{self, Consent, Review};
use crate::work::jobs::filter::Filter;
use crate::work::jobs::job_ref::{JobRef, Owner, read_step};
use crate::work::jobs::last_submit::LastSubmit;
use crate::work::jobs::{delete, group, wait};
use crate::work::logs::follow::LogFollower;
use crate::work::logs::{Selection, steps};
use relais_client::types::BulkResult;
use relais_client::url::Query;
use relais_client::{Client, Request, Response, types};
use serde_json::{Value, json};

/// Cancel jobs
#[derive(clap::Args)]
#[command(after_help = "\
Jobs that haven't started are cancelled immediately. Running jobs receive SIGTERM, then SIGKILL
after a grace period. Filters don't match service instances or scans of watched folders.

Examples:
  relais cancel last
  relais cancel 01963a0c..456789ab 01963a0d..9c0e71f2 --reason 'wrong input'
  relais cancel --name nightly-report
  relais cancel --queue reports --state queued --dry-run")]
pub(crate) struct Cancel {
    /// The jobs: an id, a short id, `last`, or RUN/STEP. For a group, use its full id
    #[arg(value_name = "ID")]
    ids: Vec<JobRef>,
    #[command(flatten)]
    bulk: BulkSelection,
    /// A reason to store with the job
    #[arg(long)]
    reason: Option<String>,
    #[command(flatten)]
    options: ClientOptions,
}

/// Retry jobs or runs that did not succeed
#[derive(clap::Args)]
#[command(after_help = "\
Retrying a job also retries any dependent jobs that were cancelled because it didn't succeed. A
workflow run resumes from its failed steps and items. Filters don't match runs, their steps or
services; to retry many runs, use `relais runs retry`.

Examples:
  relais retry last
  relais retry last --latest --keep-succeeded --dry-run
  relais retry last --from load
  relais retry --state failed --queue reports --dry-run")]
pub(crate) struct Retry {
    /// The jobs: an id, a short id, `last`, or RUN/STEP. For a group, use its full id
    #[arg(value_name = "ID")]
    ids: Vec<JobRef>,
    #[command(flatten)]
    bulk: BulkSelection,
    /// Only jobs in this failure group, as listed by `relais failures`
    #[arg(long, value_name = "ID", conflicts_with = "ids")]
    failure: Option<String>,
    /// Discard the jobs' checkpoints and start from the beginning
    #[arg(long)]
    from_start: bool,
    /// For a run: also rerun this step and all steps after it
    #[arg(long, value_name = "STEP", requires = "ids", conflicts_with = "from_start")]
    from: Option<String>,
    /// For a run: switch to the latest version of the workflow, and rerun the steps that changed
    #[arg(long, requires = "ids", conflicts_with = "from_start")]
    latest: bool,
    /// With --latest: don't rerun steps that succeeded, even if they changed
    #[arg(long, requires = "ids", conflicts_with = "from_start")]
    keep_succeeded: bool,
    /// Use the definition that the run or job started with, even if its workflow or schedule has changed
    #[arg(long, conflicts_with = "latest")]
    original: bool,
    /// Retry even if this could skip or repeat work. A terminal asks instead, but a script must pass this
    #[arg(long)]
    despite_warnings: bool,
    /// Show the output until the job or run finishes, and exit with the same code as `relais wait`
    #[arg(short, long, requires = "ids", conflicts_with = "dry_run")]
    follow: bool,
    /// Like --follow, but without showing the output
    #[arg(long, requires = "ids", conflicts_with_all = ["dry_run", "follow"])]
    wait: bool,
    #[command(flatten)]
    options: ClientOptions,
}

/// Delete finished jobs and their output
#[derive(clap::Args)]
#[command(after_help = "\
Without --state, a filter selects finished jobs. Filters don't match runs or their steps. To delete
a run with its steps and summary, pass its id.

Examples:
  relais delete last
  relais delete --queue reports --state cancelled --dry-run
  relais delete --name nightly-report --until 30d")]
pub(crate) struct Delete {
    /// The jobs: an id, a short id, or `last`
    #[arg(value_name = "ID")]
    ids: Vec<JobRef>,
    #[command(flatten)]
    bulk: BulkSelection,
    #[command(flatten)]
    options: ClientOptions,
}

/// Selects jobs by a filter instead of by ids.
#[derive(clap::Args)]
struct BulkSelection {
    #[command(flatten)]
    filter: Filter,
    /// The failure group to select. Only `retry` accepts this option.
    #[arg(skip)]
    failure: Option<String>,
    /// Select all jobs
    #[arg(long)]
    all: bool,
    /// Show how many jobs would be affected, without changing anything. When retrying a run, show which steps would run
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation before changing many jobs or repeating work
    #[arg(long)]
    yes: bool,
}

impl Cancel {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        if self.bulk.is_selected(&self.ids)? {
            let body = cancel_body(self.reason).to_string();
            return self
                .bulk
                .run(self.options.printer(), &self.options.client()?, "cancel", body, Consent::default())
                .await;
        }
        cancel(&self.options, &self.ids, self.reason).await
    }
}

fn cancel_body(reason: Option<String>) -> Value {
    reason.map_or_else(|| json!({}), |reason| json!({ "reason": reason }))
}

/// Cancels jobs, groups or runs by their ids.
pub(crate) async fn cancel(options: &ClientOptions, ids: &[JobRef], reason: Option<String>) -> Result<u8, Failure> {
    for_each_id(options, ids, "cancel", &cancel_body(reason), Consent::default(), |response, job| {
        if let Some(node) = job.cancel_requested.as_ref().and_then(|cancel| cancel.unreachable_node.as_ref()) {
            format!(
                "{} may still be running, because its node {node} is unreachable; it will be stopped when the node returns",
                job.id
            )
        } else if response.status == 202 && !job.is_terminal() {
            format!("{} is being stopped; run `relais wait {}` to wait for it", job.id, job.id)
        } else {
            format!("{} is {}", job.id, job.state)
        }
    })
    .await
}

impl Delete {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        if self.bulk.is_selected(&self.ids)? {
            return self
                .bulk
                .run(self.options.printer(), &self.options.client()?, "delete", "{}".to_owned(), Consent::default())
                .await;
        }
        delete::by_ids(&self.options, &self.ids).await
    }
}

impl Retry {
    pub(crate) async fn run(mut self) -> Result<u8, Failure> {
        self.bulk.failure = self.failure.take();
        let waits = self.follow || self.wait;
        if waits || self.ids.iter().any(|id| matches!(id, JobRef::Step(..))) {
            self.resolve_single().await?;
        }

        let mut body = json!({});
        if self.from_start {
            body["from_start"] = true.into();
        } else if self.from.is_some() || self.latest {
            body = json!({ "from": self.from, "latest": self.latest });
        }
        if self.keep_succeeded && self.latest {
            body["keep_succeeded"] = true.into();
        }

        let consent = Consent {
            is_dry_run: self.bulk.dry_run,
            accepts_warnings: self.bulk.yes || self.despite_warnings,
            accepts_original: self.original,
        };
        let has_only_ids = !self.ids.is_empty() && !self.bulk.all && self.bulk.filter.is_empty();
        if !has_only_ids && self.bulk.is_selected(&self.ids)? {
            return self
                .bulk
                .run(self.options.printer(), &self.options.client()?, "retry", body.to_string(), consent)
                .await;
        }
        let code = for_each_id(&self.options, &self.ids, "retry", &body, consent, |_, job| {
            format!("{} is {}{}", job.id, job.state, with_dependents(job.retried_dependents))
        })
        .await?;
        if self.ids.len() > 1 {
            LastSubmit::several(format!("retried {} jobs", self.ids.len())).remember(&self.options.client()?);
        }
        if waits && code == 0 { self.await_end().await } else { Ok(code) }
    }

    /// Replaces the only reference by an id. A step stands for its run, which goes on from that step.
    async fn resolve_single(&mut self) -> Result<(), Failure> {
        let [reference] = &self.ids[..] else {
            return Err(Failure::Usage("--wait, --follow and RUN/STEP accept only one job or run".to_owned()));
        };
        let client = self.options.client()?;

        let id = if let JobRef::Step(_, name) = reference {
            let (run, _) = reference.run_and_step(&client, Owner::User).await?;
            let state = read_step(&client, &run, name).await?.state;
            // To name a failed step would repeat its items that have succeeded, too.
            if state == "succeeded" && self.from.is_none() {
                self.from = Some(name.clone());
            }
            run
        } else {
            reference.find(&client, Owner::User).await?.group_or_job()
        };
        self.ids = vec![JobRef::Prefix(id)];
        Ok(())
    }

    async fn await_end(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let id = self.ids[0].resolve(&client).await?;
        if group::is_group_id(&id) {
            return group::wait(&client, printer, &id, self.follow).await;
        }

        let job: types::Job = client.send(&Request::get(format!("/v1/jobs/{id}"))).await?.json()?;
        if job.run.as_ref() == Some(&job.id) {
            return steps::until_ended(&client, printer, &job.id, self.follow).await;
        }

        if self.follow {
            let mut follower = LogFollower::new(&job.id, &Selection::default(), printer);
            let Some(followed) = unless_interrupted(follower.run(&client)).await else {
                return Ok(wait::interrupted(&id));
            };
            followed?;
        }
        let (_, job) = wait::until_ended(&client, &job.id).await?;
        wait::print_error(&job);
        Ok(wait::exit_code(&job))
    }
}

/// Posts `/v1/jobs/ID:action` for each job and prints each result. A refused job does not stop the others; the exit
/// code is that of the first refusal.
async fn for_each_id(
    options: &ClientOptions,
    ids: &[JobRef],
    action: &str,
    body: &Value,
    consent: Consent,
    describe: impl Fn(&Response, &types::Job) -> String,
) -> Result<u8, Failure> {
    let printer = options.printer();
    let client = options.client()?;

    // A retry changes what `last` means, so that has to come first.
    let mut ids: Vec<&JobRef> = ids.iter().collect();
    ids.sort_by_key(|id| **id != JobRef::Last);

    let mut code = 0;
    for id in &ids {
        let own = match post_action(printer, &client, id, action, body, consent, &describe).await {
            Ok(own) => own,
            Err(failure) if ids.len() == 1 || matches!(failure, Failure::Unreachable(_) | Failure::OutputClosed) => {
                return Err(failure);
            }
            Err(failure) => {
                failure.print();
                failure.exit_code()
            }
        };
        code = if code == 0 { own } else { code };
    }
    Ok(code)
}

async fn post_action(
    printer: Printer,
    client: &Client,
    id: &JobRef,
    action: &str,
    body: &Value,
    consent: Consent,
    describe: &impl Fn(&Response, &types::Job) -> String,
) -> Result<u8, Failure> {
    let id = id.find(client, Owner::User).await?.group_or_job();
    if action == "cancel" && group::is_group_id(&id) {
        return group::cancel(client, printer, &id, body).await.map(|()| 0);
    }
    if group::find(client, &id).await?.is_some() {
        let members = BulkSelection {
            filter: Filter::of_group(id),
            failure: None,
            all: false,
            dry_run: consent.is_dry_run,
            yes: true,
        };
        return members.run(printer, client, action, body.to_string(), consent).await;
    }

    let mut body = body.clone();
    if action == "retry" {
        match continue_run::review(printer, client, &id, &body, consent).await? {
            Review::NoPreview => {}
            Review::GoOn(reviewed) => body = reviewed,
            Review::Stop(code) => return Ok(code),
        }
    }
    if consent.is_dry_run {
        let why = format!("{id} is not a workflow run; for jobs, --dry-run requires a filter");
        return Err(Failure::Usage(why));
    }

    let of = if body.get("latest").or(body.get("version")).is_some() { "runs" } else { "jobs" };
    let mut response = client.send(&Request::post(format!("/v1/{of}/{id}:{action}"), body.to_string())).await?;
    if of == "runs" {
        response =
            client.send(&Request::get(format!("/v1/jobs/{}", response.json::<types::WorkflowRun>()?.id))).await?;
    }
    if action == "retry" {
        LastSubmit::job(&response.json::<types::Job>()?.id).remember(client);
    }
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(&response),
        Format::Quiet => printer.line(&response.json::<types::Job>()?.id),
        Format::Table => printer.line(&describe(&response, &response.json()?)),
    }
    .map(|()| 0)
}

impl BulkSelection {
    /// Returns true if the jobs are selected by a filter, and false if they are given by `ids`.
    ///
    /// # Errors
    /// If there is neither a filter nor an id, or both.
    fn is_selected(&self, ids: &[JobRef]) -> Result<bool, Failure> {
        let has_filter = self.all || self.dry_run || self.failure.is_some() || !self.filter.is_empty();
        match (ids.is_empty(), has_filter) {
            (false, false) => Ok(false),
            (true, true) => Ok(true),
            (true, false) => {
                Err(Failure::Usage("no jobs specified; pass job ids, or a filter such as --state failed".to_owned()))
            }
            (false, true) if self.dry_run => Err(Failure::Usage(
                "--dry-run counts the jobs that match a filter, so it doesn't accept ids".to_owned(),
            )),
            (false, true) => Err(Failure::Usage("ids and filters can't be combined; use one or the other".to_owned())),
        }
    }

    /// Sends the request. Names must match exactly, so that jobs with longer names are left alone.
    async fn send(&self, client: &Client, action: &str, body: String, dry_run: bool) -> Result<Response, Failure> {
        let mut query = Query::default();
        self.filter.append_exact(&mut query);
        if let Some(failure) = &self.failure {
            query.append_pair("failure", failure);
        }
        for (name, on) in [("all", self.all), ("dry_run", dry_run)] {
            if on {
                query.append_pair(name, "true");
            }
        }
        Ok(client.send(&Request::post(query.path(&format!("/v1/jobs:{action}")), body)).await?)
    }

    /// Posts `/v1/jobs:action` for all selected jobs. At a terminal, asks before.
    async fn run(
        &self,
        printer: Printer,
        client: &Client,
        action: &str,
        body: String,
        consent: Consent,
    ) -> Result<u8, Failure> {
        self.filter.warn_of_unknown_names(client).await?;
        let asks = !self.dry_run && !self.yes && printer.can_ask();
        if asks {
            let result: BulkResult = self.send(client, action, "{}".to_owned(), true).await?.json()?;
            continue_run::print_warnings(&result.warnings);
            let question = format!("{action} {}?", plural(result.matched, "job"));
            if result.matched > 0 && !printer.confirm(&question)? {
                tell!("relais: nothing was changed");
                return Ok(1);
            }
        } else if action == "retry" && !self.dry_run && !(consent.accepts_warnings && consent.accepts_original) {
            let result: BulkResult = self.send(client, action, "{}".to_owned(), true).await?.json()?;
            if let Some(flag) = consent.missing_flag(&result.warnings) {
                continue_run::print_warnings(&result.warnings);
                return Err(continue_run::refusal(flag));
            }
        }
        let response = self.send(client, action, body, self.dry_run).await?;
        let result: BulkResult = response.json()?;
        if !asks {
            continue_run::print_warnings(&result.warnings);
        }
        if action == "retry" && !self.dry_run && result.changed > 0 {
            self.filter.as_last(result.changed).remember(client);
        }
        let left_out = result.left_out.as_slice();
        match printer.format {
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Quiet => printer.line(&result.changed.to_string())?,
            Format::Table => {
                printer.line(&summary(action, self.dry_run, &result))?;
                for part in left_out {
                    printer.line(&format!("skipped {}: {}", plural(part.count, &part.role), part.reason))?;
                }
            }
        }

        // A job that has ended by itself needs no cancel. But one that was not retried or deleted is work left undone, and so is
        // a group that was asked for by its id.
        let is_undone = result.refused > 0 || self.filter.names_group() && !left_out.is_empty();
        Ok(u8::from(action != "cancel" && is_undone))
    }
}

fn with_dependents(count: Option<u64>) -> String {
    count.map_or_else(String::new, |count| format!(", along with {} downstream", plural(count, "cancelled job")))
}

fn summary(action: &str, dry_run: bool, result: &BulkResult) -> String {
    let done = match action {
        "cancel" => "cancelled or being stopped",
        "delete" => "deleted",
        _ => "queued again",
    };
    let done = format!("{done}{}", with_dependents(result.dependents));
    if dry_run {
        return format!("{} would be {done}; nothing was changed", plural(result.matched, "job"));
    }
    match result.refused {
        0 => format!("{} {done}", plural(result.changed, "job")),
        refused => format!(
            "{} {done}, {refused} rejected; run `relais {action} ID` on a single job to see why",
            plural(result.changed, "job")
        ),
    }
}
