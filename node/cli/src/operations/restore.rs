//! `relais restore`: prepares the first node of a new cluster from a backup.

use crate::operations::backup::passphrase;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::{Format, Printer};
use relais_host::clock::Clock;
use relais_host::config::NodeName;
use relais_host::data_dir::{NewDataDir, Owner};
use relais_host::encryption::{Decryptor, decrypt_file};
use relais_host::entropy::random_u128;
use relais_journal::backup::{BackupReader, Manifest, WorkInDoubt, restore};
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, JobId};
use relais_transport::identity::Identity;
use relais_workflow::remaining_at_most_once_steps;
use serde_json::json;
use std::fmt::Display;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The most jobs, steps or schedules that one warning names.
const NAMED_MAX: usize = 20;

/// Prepare the first node of a new cluster from a backup
#[derive(clap::Args)]
#[command(after_help = "\
The new cluster starts with everything in the backup. It keeps the old cluster's CA and tokens, but
the old nodes can't connect to the new cluster.

Jobs that were running count as lost and are restarted. Jobs with `on_lost: fail`, and scheduled
runs that came due after the backup, are marked as failed until you retry them.

If the old cluster is still running, stop it first, or both clusters will run the same jobs. To
rehearse a restore, use --paused.

Example:
  relais restore cluster.backup --passphrase-file passphrase --data-dir /var/lib/relais/data
  systemctl start relais")]
pub(crate) struct Restore {
    /// The backup file
    file: PathBuf,
    /// Read the backup's passphrase from this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: PathBuf,
    /// The data directory to restore into; it must be empty or not exist yet
    #[arg(long, value_name = "DIR", env = "RELAIS_DATA_DIR", default_value = "./relais-data")]
    data_dir: PathBuf,
    /// The name of the restored node. This node replaces any old node with the same name [default: the host name]
    #[arg(long, env = "RELAIS_NAME")]
    name: Option<NodeName>,
    /// Don't start jobs, trigger schedules or send messages until you run `relais cluster set paused=false`
    #[arg(long)]
    paused: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    output: Format,
}

fn local(error: impl Display) -> Failure {
    Failure::Local(error.to_string())
}

impl Restore {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let passphrase = passphrase(&self.passphrase_file)?;
        let name = self
            .name
            .clone()
            .unwrap_or_else(|| NodeName::from_host_name(&hostname::get().unwrap_or_default().to_string_lossy()));
        let refused = |error: io::Error| local(format!("{} can't be restored: {error}", self.file.display()));
        // The whole file is checked before anything is written.
        let manifest = check(&self.file, &passphrase).map_err(refused)?;
        let new = NewDataDir::create(&self.data_dir).map_err(local)?;
        let cluster = ClusterId(random_u128());
        let mut backup = open(&self.file, &passphrase).map_err(refused)?;
        let journal = new.folders().journal().join("current");
        let now = Clock::from_env().unix();
        let restored = restore(&journal, &mut backup, cluster, name.as_str(), now, self.paused, |ledger| {
            warnings(&ledger.work_in_doubt(now), &remaining_at_most_once_steps(ledger))
        });
        let (node, warnings) = restored.map_err(refused)?;
        Identity::restore(&new.folders().identity(), &manifest.authority, (cluster, node.id), now).map_err(local)?;
        let finished = new.finish(|file| {
            (file.cluster, file.node, file.name) = (Some(cluster), Some(node.id), name.to_string());
            file.incarnation = node.incarnation;
            file.require_rules(RULES);
        });
        finished.map_err(local)?;
        self.print(&manifest, &name)?;
        for warning in warnings {
            Printer::new(self.output).error_bytes(format!("warning: {}\n", one_line(&warning)).as_bytes())?;
        }
        Ok(0)
    }

    fn print(&self, manifest: &Manifest, name: &NodeName) -> Result<(), Failure> {
        let printer = Printer::new(self.output);
        let (dir, at) = (self.data_dir.display().to_string(), manifest.written_at.rfc3339());
        match printer.format {
            Format::Quiet => printer.line(&dir),
            Format::Json | Format::Jsonl => {
                let shown = json!({ "data_dir": dir, "name": name.as_str(), "cluster": manifest.cluster,
                    "written_at": at, "index": manifest.ledger.index, "rows": manifest.ledger.rows });
                printer.line(&shown.to_string())
            }
            Format::Table => {
                printer
                    .line(&one_line(&format!("restored the cluster `{}` to its state as of {at}", manifest.cluster)))?;
                let user = Owner::of(&self.data_dir).map(|owner| format!(", as the user {owner}, who owns the data"));
                let user = user.unwrap_or_default();
                printer.line(&format!("start its first node, `{name}`{user}:\n  relais start --data-dir {dir}"))?;
                printer.line("then create a token so that other machines can join:\n  relais token create")?;
                printer.line(match self.paused {
                    true => "the cluster stays paused until you run:\n  relais cluster set paused=false",
                    false => {
                        "jobs and schedules will run as soon as the node starts; to rehearse a restore, use --paused"
                    }
                })
            }
        }
    }
}

/// Joins the first few items, and counts the others.
fn some_of(items: impl ExactSizeIterator<Item = String>) -> String {
    let unnamed = items.len().saturating_sub(NAMED_MAX);
    let named = items.take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    if unnamed == 0 { named } else { format!("{named}, and {unnamed} more") }
}

/// The node has not started yet, so a person can still prevent each repetition. `steps` are names after the ids of their runs.
fn warnings(work: &WorkInDoubt, steps: &[(JobId, String)]) -> Vec<String> {
    let mut warnings = Vec::new();
    if work.repeated_jobs > 0 {
        warnings.push(format!(
            "the unfinished jobs in the backup ({}) will run, even if the old cluster has since finished them; to cancel them \
             first, restore with --paused",
            work.repeated_jobs
        ));
    }
    if !work.failed_jobs.is_empty() {
        warnings.push(format!(
            "the old cluster may have already run the unfinished jobs with `on_lost: fail`, so they were marked as failed \
             ({} in total: {}). List them with `relais jobs --state failed`, and retry any that are still needed",
            work.failed_jobs.len(),
            some_of(work.failed_jobs.iter().map(JobId::to_string))
        ));
    }
    if !steps.is_empty() {
        warnings.push(format!(
            "these steps have `on_lost: fail` and may have already run on the old cluster, so they will be marked as \
             failed instead of starting: {}. If a step already ran, use `relais runs mark-done RUN STEP --note WHY`; \
             otherwise use `relais retry RUN`",
            some_of(steps.iter().map(|(run, step)| format!("`{step}` of run {run}")))
        ));
    }
    if !work.schedules.is_empty() {
        warnings.push(format!(
            "these schedules came due after the backup: {}. The old cluster may have run them already, so their catch-up \
             runs will be marked as failed instead of starting. Find these runs with `relais jobs --state failed`, and \
             use `relais retry ID` for any that the old cluster didn't run",
            some_of(work.schedules.iter().map(|name| format!("`{name}`")))
        ));
    }
    for workflow in &work.watching_workflows {
        warnings.push(format!(
            "the workflow `{workflow}` will start a run for every file that arrived after the backup, so the same rows \
             could be loaded twice. Before you start the node, move any files that were already \
             processed out of the watched folder"
        ));
    }
    warnings
}

fn open(file: &Path, passphrase: &[u8]) -> io::Result<BackupReader<Decryptor<File>>> {
    BackupReader::open(decrypt_file(File::open(file)?, passphrase)?)
}

fn check(file: &Path, passphrase: &[u8]) -> io::Result<Manifest> {
    let mut backup = open(file, passphrase)?;
    backup.skip_rows()?;
    Ok(backup.manifest().clone())
}
