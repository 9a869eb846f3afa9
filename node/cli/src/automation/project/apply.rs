//! `relais apply` and `relais diff`: make the cluster match the files of a project, or say where it does not.

use super::documents::{self, Documents, PROJECT_FILE, Project};
use super::file_changes::FileChanges;
use super::sent::Lookalike;
use super::{changes, cluster, leftovers};
use crate::automation::last_deploy;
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
    /// Wait until all services in the files are fully healthy, including the unchanged ones
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    /// Don't wait for the deploys of changed services. By default, the command fails if one is rolled back
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Prune definitions that are in use, replace an entire project, or change objects that belong to another project
    #[arg(long)]
    force: bool,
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
    #[arg(skip)]
    is_forced: bool,
    /// The project's revision in the plan. It is empty for a node that doesn't record deploys.
    #[arg(skip)]
    revision: String,
    #[command(flatten)]
    options: ClientOptions,
}

impl Apply {
    pub(crate) async fn run(mut self) -> Result<u8, Failure> {
        self.files.check_cluster().await?;
        let documents = self.files.read()?;
        self.files.send_files(&documents, self.dry_run).await?;
        self.files.is_forced = self.force;
        let mut plan = self.files.plan(&documents).await?;
        if !self.may_change_environment(&plan)? {
            tell!("relais: nothing was changed");
            return Ok(1);
        }
        if self.files.switches_environment {
            plan = self.files.plan(&documents).await?;
        }
        self.files.check_plan(&documents, &plan).await?;

        let waiters = self.waiters(&plan).await?;
        self.files.revision = plan.revision;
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
    fn may_change_environment(&mut self, plan: &Applied) -> Result<bool, Failure> {
        let printer = self.files.options.printer();
        let may_ask = printer.can_ask() && !self.files.strict;
        if self.dry_run || self.files.env.is_none() || !(self.yes || may_ask) {
            return Ok(true);
        }

        let Some(warning) = plan.warnings.iter().find(|warning| warning.pointer == "/environment") else {
            return Ok(true);
        };
        let fact = warning.detail.split(';').next().unwrap_or_default();
        self.files.switches_environment =
            self.yes || printer.confirm(&format!("{fact}. Is this the right cluster?"))?;
        Ok(self.files.switches_environment)
    }

    async fn waiters(&self, plan: &Applied) -> Result<Vec<Waiter>, Failure> {
        let client = self.files.options.client()?;
        let is_awaited = |object: &&AppliedObject| match object.action.as_str() {
            _ if object.kind != "service" || self.no_wait || self.dry_run => false,
            "unchanged" => self.wait,
            action => action != "delete",
        };

        let mut waiters = Vec::new();
        for service in plan.objects.iter().filter(is_awaited) {
            let waiter = Waiter::before_change(&client, &service.name).await?;
            waiters.extend(if self.wait { Some(waiter) } else { waiter.for_deploy() });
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
            if self.files.strict || self.files.prune && !documents.lookalikes.is_empty() {
                self.files.check_plan(&documents, &self.files.plan(&documents).await?).await?;
            }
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

    async fn plan(&self, documents: &Documents) -> Result<Applied, Failure> {
        Ok(self.post(documents, true).await?.json()?)
    }

    async fn post(&self, documents: &Documents, dry_run: bool) -> Result<Response, Failure> {
        // The server catches a warning that has come up since the dry run.
        let request = self.request(documents, dry_run, self.strict && !dry_run);
        let response = self.options.client()?.send(&request).await;
        response.map_err(|error| documents::refused(error, |pointer| documents.place(pointer)))
    }

    fn request(&self, documents: &Documents, dry_run: bool, is_strict: bool) -> Request {
        let project = documents.project.as_ref();
        let mut fields = json!({"project": project.map(|project| &project.name), "prune": self.prune});
        let is_recorded = !self.revision.is_empty();
        let optional = [
            ("queues", json!(project.and_then(|project| project.queues.as_ref()))),
            ("environment", json!(self.env)),
            ("switch_environment", json!(self.switches_environment)),
            ("strict", json!(is_strict)),
            ("force", json!(self.is_forced)),
            ("files_unsent", json!(self.has_unsent_files)),
            ("revision", json!(is_recorded.then_some(&self.revision))),
            (
                "commit",
                json!(project.filter(|_| is_recorded).and_then(|project| last_deploy::commit_of(&project.root))),
            ),
        ];
        // The previous release rejects the fields that it doesn't know.
        for (name, value) in optional.into_iter().filter(|(_, value)| !value.is_null() && *value != false) {
            fields[name] = value;
        }

        // The documents stay text, which keeps their numbers exact.
        let list = documents.all.iter().map(|document| document.json.as_str()).collect::<Vec<_>>().join(",");
        let body = format!(r#"{{"documents":[{list}],{}"#, &fields.to_string()[1..]);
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
        let response = self.post(documents, dry_run).await?;
        let applied: Applied = response.json()?;
        print_warnings(documents, &applied);

        let printer = self.options.printer();
        if let Some(deploy) = applied.project_deploy.as_ref().filter(|_| dry_run) {
            printer.note(&format!("the project was last deployed {}", last_deploy::in_words(deploy)));
        }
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
    lines.extend(object.renamed_from.as_ref().map(|former| format!("  renamed from {former}")));
    let is_in_list = |pointer: &str| {
        object
            .file_lists
            .iter()
            .any(|list| pointer == list.pointer || pointer.starts_with(&format!("{}/", list.pointer)))
    };
    let is_shown = |pointer: &str| !is_in_list(pointer) && pointer != "/workflow";
    for difference in object.differences.iter().filter(|difference| is_shown(&difference.pointer)) {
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
    if object.action == "update" && object.differences.is_empty() && object.renamed_from.is_none() {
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
