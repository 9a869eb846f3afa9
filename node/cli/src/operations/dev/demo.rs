//! `relais dev --demo`: writes a small project, and starts its work with the commands that a user would type.

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use relais_host::clock::Clock;
use relais_protocol::time::UnixMs;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

const DAY_MS: u64 = 86_400_000;
/// The demo begins with the runs of so many past days.
const PAST_DAYS: u64 = 6;
const DATABASE: &str = "warehouse.db";

const FILES: [(&str, &str); 10] = [
    ("relais.yaml", include_str!("demo/project.yaml")),
    ("orders.yaml", include_str!("demo/orders.yaml")),
    ("fetch.sh", include_str!("demo/fetch.sh")),
    ("total.sh", include_str!("demo/total.sh")),
    ("payments.yaml", include_str!("demo/payments.yaml")),
    ("book.sh", include_str!("demo/book.sh")),
    ("stock.yaml", include_str!("demo/stock.yaml")),
    ("prices.yaml", include_str!("demo/prices.yaml")),
    ("background.yaml", include_str!("demo/background.yaml")),
    (DATABASE, ""),
];

pub(super) struct Demo {
    program: PathBuf,
    folder: PathBuf,
    /// The options with which a command reaches the cluster.
    access: Vec<OsString>,
}

impl Demo {
    /// Writes the files that are missing. The user may have edited the others.
    pub(super) fn new(program: &Path, data_dir: &Path, options: &ClientOptions) -> Result<Self, Failure> {
        let folder = write_files(&data_dir.join("demo")).map_err(|error| {
            Failure::Local(format!(
                "can't write the demo to {}: {error}; choose another --data-dir",
                data_dir.display()
            ))
        })?;

        let addresses = options.addr.iter().flat_map(|address| ["--addr".into(), address.to_string().into()]);
        let token = options.token_file.iter().flat_map(|file| ["--token-file".into(), file.into()]);
        Ok(Self { program: program.to_owned(), folder, access: addresses.chain(token).collect() })
    }

    /// Starts the work, and returns a short guide to it. At a later start of the same day, nothing runs twice.
    pub(super) async fn fill(self) -> Result<String, Failure> {
        let folder = self.folder.to_string_lossy();
        self.relais(&["connections", "set", "warehouse", "sqlite", &format!("path={folder}/{DATABASE}")]).await?;
        self.relais(&["apply", &folder]).await?;

        let now = Clock::from_env().unix();
        let days_ago = |days: u64| UnixMs(now.0.saturating_sub(days * DAY_MS)).in_zone("UTC").date().to_string();
        let today = days_ago(0);
        for workflow in ["payments", "prices", "stock"] {
            self.relais(&["run", workflow, "--key", &format!("demo-{workflow}-{today}")]).await?;
        }
        self.relais(&["backfill", "orders", "--from", &days_ago(PAST_DAYS), "--to", &today]).await?;

        Ok(format!(
            "\nThe demo is running. Its files are in {folder}.\n  \
             payments   fails on a bad line in a file. Open its alert, and see book.sh for the fix\n  \
             prices     waits for your approval\n  \
             orders     has a week of runs, with SQL rows, CSV files and a chart\n  \
             stock      starts a child run for each shop"
        ))
    }

    async fn relais(&self, words: &[&str]) -> Result<(), Failure> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(words).args(&self.access).stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await?;
        if output.status.success() {
            return Ok(());
        }

        let said = one_line(String::from_utf8_lossy(&output.stderr).trim());
        Err(Failure::Local(format!("demo setup is incomplete because `relais {}` failed: {said}", words.join(" "))))
    }
}

/// Returns the absolute path of the folder, which the nodes need to find the database.
fn write_files(folder: &Path) -> io::Result<PathBuf> {
    std::fs::create_dir_all(folder)?;
    for (name, content) in FILES {
        if !folder.join(name).exists() {
            std::fs::write(folder.join(name), content)?;
        }
    }
    folder.canonicalize()
}
