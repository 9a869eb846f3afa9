//! `relais files`: lists, prints and downloads the files that the steps of a run have kept.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use crate::shared::output::humanize::format_bytes;
use crate::shared::output::table::Table;
use crate::work::jobs::job_ref::{JobRef, Owner};
use crate::work::logs::printer::OutputPrinter;
use aws_lc_rs::digest::{Context, SHA256};
use relais_client::types::{KeptFile, KeptFilePage};
use relais_client::url::Query;
use relais_client::{Client, Request};
use relais_protocol::jobs::file::FileHash;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

/// A node fetches a large file from its store before it answers.
const FETCH_LIMIT: Duration = Duration::from_secs(3_600);

/// List or download a run's artifacts
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais files last
  relais files last/prepare payments.csv
  relais files last/test --to reports")]
pub(crate) struct Files {
    /// A run, or one of its steps
    #[arg(value_name = "RUN[/STEP]")]
    id: JobRef,
    /// The file to print. With --to, download only this file or directory
    path: Option<String>,
    /// Download the artifacts to this directory, with a subdirectory for each step and `for_each` item
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    #[command(flatten)]
    options: ClientOptions,
}

impl Files {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let (run, step) = self.id.run_and_step(&client, Owner::Anybody).await?;
        let mut query = Query::default();
        if let Some(step) = step {
            query.append_pair("step", step);
        }

        let response = client.send(&Request::get(query.path(&format!("/v1/runs/{run}/files")))).await?;
        let KeptFilePage { mut files, has_more, .. } = response.json()?;
        if let Some(path) = &self.path {
            files.retain(|file| Path::new(&file.path).starts_with(path));
        }

        match (&self.to, &self.path) {
            (None, None) => {
                printer.list(&response, "files", |file: &KeptFile| file.path.clone(), |all| list(printer, all))?
            }
            _ if files.is_empty() => {
                return Err(Failure::Local(format!("no matching artifact; `relais files {run}` lists them all")));
            }
            (None, Some(_)) => print(printer, &client, &files).await?,
            (Some(folder), _) => {
                for file in &files {
                    let target = place_of(file, folder, step.is_some())?;
                    save(&client, file, &target).await?;
                    printer.line(&target.display().to_string())?;
                }
            }
        }

        if has_more {
            return Err(Failure::Local(
                "only the first 10,000 files were read; select a single step with RUN/STEP".to_owned(),
            ));
        }
        Ok(0)
    }
}

fn origin(file: &KeptFile) -> String {
    file.item.map_or_else(|| file.step.clone(), |index| format!("{}[{index}]", file.step))
}

fn list(printer: Printer, files: &[KeptFile]) -> Result<(), Failure> {
    if files.is_empty() {
        printer.note("no artifacts; a step declares its artifacts with `keep`");
        return Ok(());
    }

    let mut table = Table::new(printer, &["STEP", "PATH", "SIZE", "NOTE"]);
    for file in files {
        let note = if file.from_failure { "from a failed attempt" } else { "" };
        table.row([origin(file), file.path.clone(), format_bytes(file.size as f64), note.to_owned()]);
    }
    table.print()
}

async fn print(printer: Printer, client: &Client, files: &[KeptFile]) -> Result<(), Failure> {
    let file = &files[0];
    if let Some(other) = files.iter().find(|other| other.sha256 != file.sha256 || other.path != file.path) {
        return Err(Failure::Local(format!(
            "more than one file matches, including `{}` from {} and `{}` from {}; specify a single file and select its \
             step with RUN/STEP, or download them all with --to",
            file.path,
            origin(file),
            other.path,
            origin(other)
        )));
    }

    let mut output = OutputPrinter::new(printer);
    read(client, file, |bytes| output.output("stdout", bytes)).await
}

fn place_of(file: &KeptFile, folder: &Path, is_one_step: bool) -> Result<PathBuf, Failure> {
    let mut below = if is_one_step { PathBuf::new() } else { PathBuf::from(&file.step) };
    below.extend(file.item.map(|index| index.to_string()));
    below.push(&file.path);

    if !below.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(Failure::Local(format!("the path `{}` is outside the target directory", below.display())));
    }
    Ok(folder.join(below))
}

/// The file gets its name only when it is whole.
async fn save(client: &Client, file: &KeptFile, target: &Path) -> Result<(), Failure> {
    let failed = |error| Failure::Local(format!("can't write {}: {error}", target.display()));
    fs::create_dir_all(target.parent().unwrap_or(target)).map_err(failed)?;

    let partial = target.with_file_name(format!(".relais-{}.partial", std::process::id()));
    let mut written = File::create(&partial).map_err(failed)?;
    match read(client, file, |bytes| written.write_all(bytes).map_err(failed)).await {
        Ok(()) => fs::rename(&partial, target).map_err(failed),
        Err(failure) => fs::remove_file(&partial).map_err(failed).and(Err(failure)),
    }
}

async fn read(
    client: &Client,
    file: &KeptFile,
    mut take: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if file.from_failure {
        tell!("relais: warning: `{}` is from a failed attempt, so it may be incomplete", file.path);
    }

    let mut query = Query::default();
    query.append_pair("path", &file.path);
    let request = Request::file(query.path(&format!("/v1/jobs/{}/file", file.job)), FETCH_LIMIT);
    let mut response = client.download(&request).await?;

    let broken =
        |why: String| Failure::Local(format!("the download of `{}` is incomplete ({why}); try again", file.path));
    let mut hash = Context::new(&SHA256);
    while let Some(bytes) = response.chunk().await.map_err(|error| broken(error.to_string()))? {
        hash.update(&bytes);
        take(&bytes)?;
    }

    let is_whole = file.sha256.parse().is_ok_and(|listed: FileHash| listed.0 == hash.finish().as_ref());
    if is_whole { Ok(()) } else { Err(broken("checksum mismatch".to_owned())) }
}
