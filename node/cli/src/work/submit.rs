//! `relais submit`: submits jobs and, if asked to, waits for them.
//!
//! Every submit has an idempotency key, either the user's or a random one. So it is safe to send it to one node after
//! another until one acknowledges it.

mod batch;
pub(crate) mod files;
pub(crate) mod input;
mod spec;
mod warnings;
pub(crate) mod work;

use crate::alerting::alerts::Follower;
use crate::shared::args::ClientOptions;
use crate::shared::failure::{EXIT_INTERRUPTED, Failure, one_line};
use crate::shared::job_files::transfer::send_as_set;
use crate::shared::output::{Format, Printer};
use crate::shared::piped_input;
use crate::shared::signals::unless_interrupted;
use crate::work::jobs::group;
use crate::work::jobs::job_ref::{JobRef, Owner};
use crate::work::jobs::last_submit::LastSubmit;
use crate::work::jobs::show::print_job;
use crate::work::jobs::wait;
use crate::work::logs::Selection;
use crate::work::logs::follow::LogFollower;
use input::Input;
use rand::TryRng;
use relais_client::{Client, Request, Response, types};
use serde_json::{Value, json};
use std::str::FromStr;
use warnings::Warnings;
use work::Work;

/// Submit a command or script as a job, or submit jobs from a file
#[derive(clap::Args)]
#[command(
    override_usage = "\
relais submit [OPTIONS] -- COMMAND [ARGUMENTS]
       relais submit [OPTIONS] SCRIPT [ARGUMENTS]
       relais submit [OPTIONS] --file JOB_FILE",
    after_help = "\
If standard output is not a terminal, only job ids are printed, one per line.

Examples:
  relais submit -- sha256sum /etc/hosts
  relais submit --follow backup.sh /srv
  zcat access.log.gz | relais submit --follow --stdin - -- sort -u
  relais submit --wait --timeout 1h --retries 3 --file report.py -- python3 report.py
  relais submit --follow --env TZ=UTC -- date
  relais submit --array 1-100 --progress -- sh -c 'convert page-$RELAIS_ARRAY_INDEX.tif'
  relais submit -f job.yaml
  find . -type f | jq -Rc '{kind: \"exec\", payload: {command: [\"sha256sum\", .]}}' | relais submit -f -"
)]
pub(crate) struct Submit {
    #[command(flatten)]
    work: Work,
    /// Set an idempotency key, so that submitting again with the same key doesn't create a second job [default: a random key]
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    key: Option<String>,
    /// Start only after this job or group has finished. Pass an id, a short id or `last`. CONDITION is succeeded,
    /// finished or failed [default: succeeded]. Can be repeated
    #[arg(long, value_name = "ID[=CONDITION]")]
    depends_on: Vec<Dependency>,
    /// Validate the jobs without submitting them
    #[arg(long, conflicts_with = "until_end")]
    dry_run: bool,
    /// Submit the valid jobs in a file even if others are invalid [default: submit none]
    #[arg(long, conflicts_with = "dry_run")]
    partial: bool,
    /// Wait for the job to finish, and return its exit code
    #[arg(long, group = "until_end")]
    wait: bool,
    /// Like --wait, but also stream the job's output
    #[arg(long, group = "until_end", conflicts_with = "members")]
    follow: bool,
    /// Like --wait, but also show progress
    #[arg(long, group = "until_end")]
    progress: bool,
    #[command(flatten)]
    options: ClientOptions,
}

impl Submit {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let key = match &self.key {
            Some(key) => key.clone(),
            None => random_key()?,
        };
        let job = match self.work.read()? {
            Input::One(job) if self.depends_on.is_empty() => job,
            Input::One(job) => self.with_dependencies(&job).await?,
            Input::Many(_) if !self.depends_on.is_empty() => {
                let text = "--depends-on only works with a single job; set `depends_on` in the job file instead";
                return Err(Failure::Usage(text.to_owned()));
            }
            Input::Many(_) if self.follow => {
                let text = "--follow only works with a single job; use --wait or --progress for several";
                return Err(Failure::Usage(text.to_owned()));
            }
            Input::Many(jobs) => {
                let batch = batch::Batch { jobs, key, wait: self.waits(), progress: self.progress };
                let client = self.options.client()?;
                if self.dry_run {
                    return batch.dry_run(&client, printer).await;
                }
                if !self.partial && !batch.is_valid(&client, printer).await? {
                    return Ok(1);
                }
                return batch.run(&client, printer).await;
            }
        };
        if let Some(time) = self.work.start_time().filter(|_| printer.format == Format::Table) {
            tell!("relais: {time}");
        }
        let client = self.options.client()?;
        let job = self.with_files_sent(&client, job).await?;
        let path = if self.dry_run { "/v1/jobs?dry_run=true" } else { "/v1/jobs" };
        let follower = Follower::new(printer, self.waits());
        let request = follower.announce(Request::post(path, job).idempotency_key(key));
        let response = client.send(&request).await.map_err(files_unknown)?;
        if printer.format == Format::Table {
            Warnings::of(&response.body).print(None);
        }
        match printer.format {
            _ if !self.dry_run => {}
            Format::Json | Format::Jsonl => return printer.json(&response).map(|()| 0),
            Format::Table => return printer.line("the job is valid; nothing was submitted").map(|()| 0),
            Format::Quiet => return Ok(0),
        }

        let code = self.print_and_wait(&client, printer, &response).await?;
        if code != 0 && code != EXIT_INTERRUPTED {
            follower.acknowledge(&client, &response).await;
        }
        Ok(code)
    }

    /// Prints what was submitted, and waits for it if that was asked for. Returns the exit code.
    async fn print_and_wait(&self, client: &Client, printer: Printer, response: &Response) -> Result<u8, Failure> {
        if let Some(group) = group::submitted(response) {
            LastSubmit::group(&group.group, &group.first_id).remember(client);
            if !self.waits() || printer.format == Format::Table {
                group::print_submitted(&group, printer, response)?;
            }
            return if self.waits() { group::wait(client, printer, &group.group, self.progress).await } else { Ok(0) };
        }
        let id = job_id(response)?;
        LastSubmit::job(&id).remember(client);
        if !self.waits() {
            return print_submitted(printer, response, &id).map(|()| 0);
        }
        let hinted = self.hint_at_unread_input();
        let code = self.wait_for(client, printer, &id).await;
        if !hinted {
            // A slow program may have written to the pipe only after the submit.
            self.hint_at_unread_input();
        }
        code
    }

    /// Sends many files ahead of their job. A job file stays as it is written.
    async fn with_files_sent(&self, client: &Client, job: String) -> Result<String, Failure> {
        if !self.work.has_command() || !self.work.has_files() {
            return Ok(job);
        }
        let mut job: Value = serde_json::from_str(&job).map_err(|error| Failure::Usage(error.to_string()))?;
        send_as_set(client, self.options.printer(), &mut job, self.dry_run).await?;
        Ok(job.to_string())
    }

    /// Adds the jobs that this one waits for.
    async fn with_dependencies(&self, job: &str) -> Result<String, Failure> {
        let client = self.options.client()?;
        let mut parents = Vec::new();
        for Dependency { job, on } in &self.depends_on {
            let mut id = job.find(&client, Owner::User).await?.group_or_job();
            if !group::is_group_id(&id) {
                id = job_id(&client.send(&Request::get(format!("/v1/jobs/{id}"))).await?)?;
            }
            parents.push(json!({ "id": id, "on": on }));
        }
        let mut job: Value = serde_json::from_str(job).map_err(|error| Failure::Usage(error.to_string()))?;
        match &mut job["depends_on"] {
            Value::Array(listed) => listed.extend(parents),
            field => *field = Value::Array(parents),
        }
        Ok(job.to_string())
    }

    /// If there is data on standard input that the job does not get, says so and returns true.
    fn hint_at_unread_input(&self) -> bool {
        let is_unread = !self.work.reads_stdin() && piped_input::has_data();
        if is_unread {
            tell!("relais: the data piped into this command was ignored; add `--stdin -` to pass it to the job");
        }
        is_unread
    }

    fn waits(&self) -> bool {
        self.wait || self.follow || self.progress
    }

    async fn wait_for(&self, client: &Client, printer: Printer, id: &str) -> Result<u8, Failure> {
        if self.follow {
            printer.note(&format!("job {id}"));
        } else if printer.format == Format::Quiet || (printer.format == Format::Table && !printer.terminal) {
            printer.line(id)?;
        }
        let result = unless_interrupted(async {
            if self.follow {
                LogFollower::new(id, &Selection::default(), printer).run(client).await?;
            }
            if self.progress && printer.error_terminal {
                return wait::until_ended_with_progress(client, printer, id).await;
            }
            wait::until_ended(client, id).await
        });
        let Some(result) = result.await else {
            return Ok(wait::interrupted(id));
        };
        let (response, job) = result.inspect_err(|failure| print_job_accepted(failure, id))?;
        match printer.format {
            Format::Json | Format::Jsonl if !self.follow => print_job(printer, &response)?,
            Format::Table if printer.terminal && !self.follow => wait::print_result(printer, &response, &job)?,
            _ => wait::print_error(&job),
        }
        Ok(wait::exit_code(&job))
    }
}

/// Submits a job or a group, and prints its warnings. Returns the response and the ids of the jobs.
pub(crate) async fn submit_spec(
    client: &Client,
    spec: &Value,
    follower: Follower,
) -> Result<(Response, Vec<String>), Failure> {
    let request = Request::post("/v1/jobs", spec.to_string()).idempotency_key(random_key()?);
    let response = client.send(&follower.announce(request)).await?;
    Warnings::of(&response.body).print(None);
    let Some(group) = group::submitted(&response) else {
        let job = job_id(&response)?;
        LastSubmit::job(&job).remember(client);
        return Ok((response, vec![job]));
    };
    LastSubmit::group(&group.group, &group.first_id).remember(client);
    let members = client.send(&Request::get(format!("/v1/jobs?group={}&limit=500", group.group))).await?;
    Ok((response, members.rows::<types::Job>("jobs")?.into_iter().rev().map(|job| job.id).collect()))
}

/// A job that must end first.
#[derive(Clone, Debug)]
struct Dependency {
    job: JobRef,
    /// How it must end.
    on: Option<String>,
}

impl FromStr for Dependency {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (job, on) = text.split_once('=').map_or((text, None), |(job, on)| (job, Some(on.to_owned())));
        Ok(Self { job: job.parse()?, on })
    }
}

/// Explains the error of a node whose version does not know files.
fn files_unknown(error: relais_client::Error) -> Failure {
    match error.into() {
        Failure::Refused(problem) if problem.status == 400 && problem.to_string().contains("unknown field `files`") => {
            Failure::Local(
                "this node's version is too old to accept files with a job; upgrade the nodes, or put the files where the job \
                 can read them"
                .to_owned(),
            )
        }
        failure => failure,
    }
}

/// Tells the user the id of a job that was accepted although waiting for it failed.
fn print_job_accepted(failure: &Failure, id: &str) {
    if !matches!(failure, Failure::OutputClosed) {
        tell!(
            "relais: job {id} was accepted, but an error occurred while waiting for it; resume waiting with `relais \
            wait {id}`"
        );
    }
}

fn job_id(response: &Response) -> Result<String, Failure> {
    let body: Value = response.json()?;
    let id = body.get("id").and_then(Value::as_str);
    id.map(str::to_owned).ok_or_else(|| {
        Failure::Local(
            "the response contains no job id; check that the address points to a Relais node \
            of the same version"
                .to_owned(),
        )
    })
}

fn print_submitted(printer: Printer, response: &Response, id: &str) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Table if printer.terminal => {}
        Format::Quiet | Format::Table => return printer.line(id),
    }
    let job: types::Job = response.json()?;
    let verb = if job.deduplicated { "was already submitted" } else { "submitted" };
    let state = if job.state.is_empty() { String::new() } else { format!(", {}", job.state) };
    printer.line(&one_line(&format!("{id} {verb}{state}")))?;
    printer.note(&format!("relais logs -f {id}"));
    Ok(())
}

pub(crate) fn random_key() -> Result<String, Failure> {
    let mut bytes = [0u8; 16];
    rand::rngs::SysRng.try_fill_bytes(&mut bytes).map_err(|error| {
        Failure::Local(format!("can't create a random idempotency key: {error}; set one with --key"))
    })?;
    Ok(format!("cli-{:032x}", u128::from_be_bytes(bytes)))
}

fn idempotency_key(text: &str) -> Result<String, String> {
    let printable = text.bytes().all(|byte| byte.is_ascii_graphic());
    if text.is_empty() || text.len() > 200 || !printable {
        return Err("not a valid key; use 1 to 200 printable ASCII characters without spaces".to_owned());
    }
    Ok(text.to_owned())
}
