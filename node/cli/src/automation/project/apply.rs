//! `relais apply` and `relais diff`: make the cluster match the files of a project, or say where it does not.

use super::documents::{self, Documents, PROJECT_FILE, Project};
use super::file_changes::FileChanges;
use super::sent::Lookalike;
use super::{changes, cluster, leftovers};
use crate::automation::services::Waiter;
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::job_files::transfer::Stock;
use crate::shared::output::Format;
use crate::shared::output::humanize::plural;
use relais_client::types::Service;
use relais_client::types::{Applied, AppliedObject};
use relais_client::{Request, Response};
use serde_json::json;
use std::path::PathBuf;

/// Create or update workflows, schedules, services, queues, connections and channels from YAML files
#[derive(clap::Args)]
#[command(after_help = "\
All files are validated first, and then either all changes are applied or none are.

Examples:
  relais apply orders.yaml
  relais apply . --prune --dry-run
  relais apply . --env prod --strict")]
pub(crate) struct Apply {
    #[command(flatten)]
    files: Files,
    /// Show what would change without applying it
    #[arg(long)]
    dry_run: bool,
    /// Wait until every service in the files is deployed and stays healthy; fail if a deploy fails
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    /// Switch the project to a different environment without asking. A script must pass this to switch
    #[arg(short, long)]
    yes: bool,
}

/// Show the differences between the cluster and YAML files
#[derive(clap::Args)]
#[command(after_help = "\
The exit code is 0 if there are no differences and 1 if there are. Any other code indicates an
error.

Example:
  relais diff . --prune")]
pub(crate) struct Diff {
    #[command(flatten)]
    files: Files,
}

#[derive(clap::Args)]
struct Files {
    /// A YAML file, or a directory of YAML files
    path: PathBuf,
    /// Use this environment's variables from relais.yaml
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
    /// Also delete objects that are no longer defined in this project's files
    #[arg(long)]
    prune: bool,
    /// Fail without changing anything if there are warnings, or if an object would keep running after being removed
    /// from the project's files
    #[arg(long)]
    strict: bool,
    /// Whether a dry run refers to files that haven't been uploaded to the cluster.
    #[arg(skip)]
    has_unsent_files: bool,
    #[arg(skip)]
    switches_environment: bool,
    #[command(flatten)]
    options: ClientOptions,
}

impl Apply {
    pub(crate) async fn run(mut self) -> Result<u8, Failure> {
        self.files.check_cluster().await?;
        let documents = self.files.read()?;
        self.files.send_files(&documents, self.dry_run).await?;
        if !self.may_change_environment(&documents).await? {
            tell!("relais: nothing was changed");
            return Ok(1);
        }

        let waiters = if self.wait { self.waiters(&documents).await? } else { Vec::new() };
        self.files.send(&documents, self.dry_run, true).await?;

        let printer = self.files.options.printer();
        let client = self.files.options.client()?;
        let wait_for = async |waiter: &Waiter| {
            let service: Service = waiter.wait(printer, &client).await?.json()?;
            printer.note(&format!("service {} is {}", service.name, service.status));
            Ok::<(), Failure>(())
        };
        // The first failure ends the wait, since another service may wait for the failed one.
        futures::future::try_join_all(waiters.iter().map(wait_for)).await?;
        Ok(0)
    }

    /// Asks a person at a terminal before the values of one environment replace those of another. Without an answer or
    /// `--yes`, the cluster rejects that.
    async fn may_change_environment(&mut self, documents: &Documents) -> Result<bool, Failure> {
        let printer = self.files.options.printer();
        let may_ask = printer.can_ask() && !self.files.strict;
        if self.dry_run || self.files.env.is_none() || !(self.yes || may_ask) {
            return Ok(true);
        }

        let plan: Applied = self.files.post(documents, true).await?.json()?;
        let Some(warning) = plan.warnings.iter().find(|warning| warning.pointer == "/environment") else {
            return Ok(true);
        };
        let fact = warning.detail.split(';').next().unwrap_or_default();
        self.files.switches_environment =
            self.yes || printer.confirm(&format!("{fact}. Is this the right cluster?"))?;
        Ok(self.files.switches_environment)
    }

    async fn waiters(&self, documents: &Documents) -> Result<Vec<Waiter>, Failure> {
        let client = self.files.options.client()?;
        let plan: Applied = self.files.post(documents, true).await?.json()?;

        let mut waiters = Vec::new();
        for service in plan.objects.iter().filter(|object| object.kind == "service" && object.action != "delete") {
            waiters.push(Waiter::before_change(&client, &service.name).await?);
        }
        Ok(waiters)
    }
}

impl Diff {
    pub(crate) async fn run(mut self) -> Result<u8, Failure> {
        let compared = async {
            self.files.check_cluster().await?;
            let documents = self.files.read()?;
            self.files.send_files(&documents, true).await?;
            self.files.send(&documents, true, false).await
        };
        match compared.await {
            Ok(differs) => Ok(differs.into()),
            Err(failure) if failure.exit_code() == 1 => Err(Failure::Usage(failure.to_string())),
            Err(failure) => Err(failure),
        }
    }
}

fn print_warnings(documents: &Documents, applied: &Applied) {
    for warning in &applied.warnings {
        tell!("{}", documents.message(&warning.pointer, &format!("warning: {}", warning.detail)));
    }
}

impl Files {
    async fn send_files(&mut self, documents: &Documents, dry_run: bool) -> Result<(), Failure> {
        // `--strict` is going to refuse these documents, perhaps because of a file that must not leave this machine.
        let dry_run = dry_run || self.strict && !documents.warnings.is_empty();
        let stock =
            documents::send_files(&self.options.client()?, self.options.printer(), &documents.all, dry_run).await?;
        self.has_unsent_files = stock == Stock::Incomplete;
        Ok(())
    }

    async fn check_cluster(&self) -> Result<(), Failure> {
        cluster::check(&self.path, self.env.as_deref(), &self.options).await
    }

    async fn post(&self, documents: &Documents, dry_run: bool) -> Result<Response, Failure> {
        // The server catches a warning that has come up since the dry run.
        let request = self.request(documents, dry_run, self.strict && !dry_run);
        let response = self.options.client()?.send(&request).await;
        response.map_err(|error| documents::refused(error, |pointer| documents.place(pointer)))
    }

    fn request(&self, documents: &Documents, dry_run: bool, is_strict: bool) -> Request {
        let project = json!(documents.project.as_ref().map(|project| &project.name));
        let list = documents.all.iter().map(|document| document.json.as_str()).collect::<Vec<_>>().join(",");
        let strict = if is_strict { r#""strict":true,"# } else { "" };
        let owner = documents.project.as_ref().and_then(|project| project.queues.as_ref());
        let queues = owner.map(|queues| format!(r#""queues":{},"#, json!(queues))).unwrap_or_default();
        let environment =
            self.env.as_ref().map(|name| format!(r#""environment":{},"#, json!(name))).unwrap_or_default();
        let switch = if self.switches_environment { r#""switch_environment":true,"# } else { "" };
        let unsent = if self.has_unsent_files { r#""files_unsent":true,"# } else { "" };
        let body = format!(
            r#"{{"project":{project},{queues}{environment}{switch}"prune":{},{strict}{unsent}"documents":[{list}]}}"#,
            self.prune
        );

        Request::post(if dry_run { "/v1/apply?dry_run=true" } else { "/v1/apply" }, body)
    }

    /// Some warnings are about the cluster rather than the files, such as a queue's ceiling. The server knows which ones, and
    /// lets them pass.
    async fn breaks_strict(&self, documents: &Documents, plan: &Applied) -> Result<bool, Failure> {
        if !documents.warnings.is_empty() || plan.warnings.is_empty() {
            return Ok(!documents.warnings.is_empty());
        }
        match self.options.client()?.send(&self.request(documents, true, true)).await {
            Ok(_) => Ok(false),
            Err(relais_client::Error::Refused(problem)) if problem.status == 400 => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Refuses what a dry run has planned if it prunes an object that still has a document, or breaks `--strict`.
    async fn check_plan(&self, documents: &Documents, plan: &Applied) -> Result<(), Failure> {
        for Lookalike { path, kind, name } in &documents.lookalikes {
            if plan.objects.iter().any(|one| one.action == "delete" && one.kind == *kind && one.name == *name) {
                return Err(Failure::Usage(format!(
                    "--prune would delete the {kind} `{name}`, although it is still defined in {}; nothing was changed",
                    path.display()
                )));
            }
        }

        if self.strict && self.breaks_strict(documents, plan).await? {
            print_warnings(documents, plan);
            let count = plural(documents.warnings.len() + plan.warnings.len(), "warning");
            return Err(Failure::Usage(format!("found {count}, which --strict doesn't allow; nothing was changed")));
        }

        let leftovers = if self.strict { leftovers::find(documents, self.env.as_deref(), plan) } else { Vec::new() };
        if leftovers.iter().any(|leftover| leftover.is_active) {
            leftovers::print(&leftovers);
            return Err(Failure::Usage(
                "objects that were removed from the project are still running, which --strict doesn't allow; \
                nothing was changed"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    fn read(&self) -> Result<Documents, Failure> {
        let documents = Documents::read(&self.path, self.env.as_deref())?;
        if self.prune && !documents.project.as_ref().is_some_and(Project::is_whole) {
            return Err(Failure::Usage(format!(
                "--prune only works on a whole project; pass the project's directory, which must contain a {PROJECT_FILE} \
                 with `project: NAME`"
            )));
        }
        Ok(documents)
    }

    /// Returns whether anything differs.
    async fn send(&self, documents: &Documents, dry_run: bool, shows_unchanged: bool) -> Result<bool, Failure> {
        if self.strict || self.prune && !documents.lookalikes.is_empty() {
            let plan: Applied = self.post(documents, true).await?.json()?;
            self.check_plan(documents, &plan).await?;
        }

        let response = self.post(documents, dry_run).await?;
        let applied: Applied = response.json()?;
        print_warnings(documents, &applied);

        let printer = self.options.printer();
        let is_changed = |object: &&AppliedObject| object.action != "unchanged";
        let mut shown = applied
            .objects
            .iter()
            .filter(|object| is_changed(object) || shows_unchanged && printer.format == Format::Table);
        match printer.format {
            Format::Json => printer.json(&response)?,
            Format::Jsonl => printer.json_rows(&response, "objects")?,
            Format::Quiet => shown.try_for_each(|object| printer.line(&format!("{} {}", object.kind, object.name)))?,
            Format::Table => {
                let client = self.options.client()?;
                let mut files = FileChanges::new(&client, &documents::bundles_of(&documents.all), dry_run);
                for object in shown {
                    lines(object, dry_run, &mut files).await?.iter().try_for_each(|line| printer.line(line))?;
                }
            }
        }

        let leftovers = leftovers::find(documents, self.env.as_deref(), &applied);
        leftovers::print(&leftovers);
        Ok(applied.objects.iter().any(|object| is_changed(&object)) || !leftovers.is_empty())
    }
}

fn field_at(pointer: &str) -> String {
    pointer.trim_start_matches('/').replace('/', ".").replace("~1", "/")
}

async fn lines(object: &AppliedObject, dry_run: bool, files: &mut FileChanges<'_>) -> Result<Vec<String>, Failure> {
    let what = match (object.action.as_str(), dry_run) {
        ("unchanged", _) => "unchanged".to_owned(),
        (action, true) => format!("would be {action}d"),
        (action, false) => format!("{action}d"),
    };
    let mut lines = vec![format!("{} {} {what}", object.kind, object.name)];
    let is_in_list = |pointer: &str| {
        object
            .file_lists
            .iter()
            .any(|list| pointer == list.pointer || pointer.starts_with(&format!("{}/", list.pointer)))
    };
    for difference in object.differences.iter().filter(|difference| !is_in_list(&difference.pointer)) {
        lines.extend(changes::describe(&field_at(&difference.pointer), &difference.before, &difference.after));
    }
    for list in &object.file_lists {
        let field = field_at(&list.pointer);
        match files.describe(&object.name, &field, &list.before, &list.after).await {
            Ok(described) => lines.extend(described),
            Err(failure) if dry_run => return Err(failure),
            // The change is made, so the command has succeeded.
            Err(failure) => lines.push(format!("  {field}: the files changed, but can't be listed: {failure}")),
        }
    }
    if object.action == "update" && object.differences.is_empty() {
        lines.push(
            if object.kind == "workflow" {
                "  the order of its steps or parameters differs"
            } else {
                "  a hidden value differs"
            }
            .to_owned(),
        );
    }
    Ok(lines)
}
