//! The part of `relais run` that tries a file: it shows what the trial would do, and then starts it.

use crate::automation::project::trial_files::TrialFiles;
use crate::automation::project::{cluster, documents, writer};
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::job_ref::JobRef;
use crate::work::submit::input::yaml;
use relais_client::types::{TrialPreview, TrialStep};
use relais_client::{Client, Request, Response};
use serde_json::{Value, json};
use std::path::Path;

/// The options that only a file takes.
#[derive(clap::Args)]
pub(super) struct TrialOptions {
    /// Use this environment's variables from relais.yaml (trial runs only)
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
    /// Reuse this run's scheduled time, parameters and successful steps; the original run isn't modified (trial runs only)
    #[arg(long = "continue", value_name = "RUN", conflicts_with = "time")]
    continues: Option<JobRef>,
    /// Run only this step (trial runs only)
    #[arg(long, value_name = "NAME")]
    step: Option<String>,
    /// Advance the same cursors that real runs use. Real runs will then skip any data that the trial loads (trial runs
    /// only)
    #[arg(long)]
    move_cursors: bool,
    /// Show each step, with the values that are known in advance, without starting anything (trial runs only)
    #[arg(long, conflicts_with_all = ["wait", "follow"])]
    dry_run: bool,
}

impl TrialOptions {
    /// Refuses these options for a stored workflow, which would do all of its real work.
    pub(super) fn refuse_any(&self) -> Result<(), Failure> {
        let why = if self.env.is_some() {
            "--env only works with a file, because a stored workflow keeps the variables it was applied with; use -p to set \
             parameters"
        } else if self.needs_preview() {
            "--continue, --step and --dry-run only work with a file, so pass the workflow's YAML file instead of its name. To \
             retry a real run, use `relais retry RUN`"
        } else if self.move_cursors {
            "--move-cursors only works with a file; runs of a stored workflow always advance their cursors"
        } else {
            return Ok(());
        };
        Err(Failure::Usage(why.to_owned()))
    }

    fn needs_preview(&self) -> bool {
        self.continues.is_some() || self.step.is_some() || self.dry_run
    }

    /// Reads the workflows, and stores the files of their steps that the cluster lacks.
    pub(super) async fn read(&self, path: &Path, options: &ClientOptions) -> Result<TrialFiles, Failure> {
        cluster::check(path, self.env.as_deref(), options).await?;
        let files = TrialFiles::read(path, self.env.as_deref())?;
        documents::send_files(&options.client()?, options.printer(), &files.documents.all, self.dry_run).await?;
        Ok(files)
    }

    /// Returns the new run, or `None` after a dry run. `values` has the parameters and the time.
    pub(super) async fn start(
        &self,
        printer: Printer,
        client: &Client,
        files: &TrialFiles,
        values: &Value,
        key: String,
    ) -> Result<Option<Response>, Failure> {
        let mut options = values.clone();
        options["environment"] = json!(self.env);
        options["step"] = json!(self.step);
        options["move_cursors"] = json!(self.move_cursors);
        if let Some(run) = &self.continues {
            options["continues"] = json!(run.resolve(client).await?);
        }

        // The definitions stay text, which keeps the order of their steps.
        let texts: Vec<&str> = files.documents.all.iter().map(|document| document.json.as_str()).collect();
        let definitions = format!(r#""definition":{},"children":[{}]"#, texts[0], texts[1..].join(","));
        let body = with_members(&options, &definitions);
        let refused = |error: relais_client::Error| documents::refused(error, |pointer| files.place(pointer));

        let preview = Request::post("/v1/runs:preview", body.clone()).harmless();
        let preview = client.send(&preview).await.map_err(refused)?;
        if self.dry_run {
            return show(printer, &preview).map(|()| None);
        }
        announce(&preview.json::<TrialPreview>()?);

        let request = Request::post("/v1/runs", body).idempotency_key(key);
        client.send(&request).await.map(Some).map_err(refused)
    }
}

/// Returns the text of an object that has members already, with further ones.
fn with_members(object: &Value, members: &str) -> String {
    format!("{{{members},{}", &object.to_string()[1..])
}

fn announce(preview: &TrialPreview) {
    for warning in &preview.warnings {
        tell!("relais: warning: {warning}");
    }
    for cursor in &preview.cursors {
        tell!(
            "relais: warning: this trial advances the cursor {cursor}. If real runs use the same destination, they will \
             skip the data that the trial loads"
        );
    }
}

fn show(printer: Printer, response: &Response) -> Result<(), Failure> {
    let preview: TrialPreview = response.json()?;
    announce(&preview);

    let mut running = preview.steps.iter().filter(|step| step.action == "run");
    match printer.format {
        Format::Json => printer.json(response)?,
        Format::Jsonl => printer.json_rows(response, "steps")?,
        Format::Quiet => running.try_for_each(|step| printer.line(&step.name))?,
        Format::Table => preview.steps.iter().try_for_each(|step| show_step(printer, step))?,
    }
    printer.note("relais: nothing was started");
    Ok(())
}

fn show_step(printer: Printer, step: &TrialStep) -> Result<(), Failure> {
    let name = &step.name;
    match step.action.as_str() {
        "keep" => return printer.line(&format!("{name} is reused from the earlier run")),
        "skip" => return printer.line(&format!("{name} would not run")),
        _ => printer.line(&format!("{name} would run"))?,
    }

    for values in yaml::read(&step.values.to_string()).map_err(Failure::Local)? {
        writer::write(&values).lines().try_for_each(|line| printer.line(&format!("  {line}")))?;
    }
    step.errors.iter().try_for_each(|error| printer.line(&format!("  would fail: {error}")))
}
