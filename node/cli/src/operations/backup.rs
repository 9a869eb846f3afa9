//! `relais backup`: saves a running cluster to an encrypted file.
//!
//! The node encrypts the backup for a key of this process, see [`relais_host::encryption`]. This command encrypts it
//! again with the passphrase, which never leaves this machine.

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::Format;
use crate::shared::output::humanize::format_bytes;
use bytes::Bytes;
use relais_client::Request;
use relais_host::encryption::{TransferKey, decrypt_file, encrypt_file, is_encrypted_file, read_passphrase};
use relais_host::new_file::NewFile;
use relais_journal::backup::{BackupReader, Manifest};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;

/// Time until the response begins. The node collects the whole backup first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The number of received parts that may wait to be written.
const QUEUED_PARTS: usize = 4;

/// Save the whole cluster to an encrypted file
#[derive(clap::Args)]
#[command(after_help = "\
The backup contains all jobs, schedules, queues, settings and tokens, plus the cluster's
certificates and keys. It doesn't include job output. The cluster keeps running during the backup.
The backup can't be read without the passphrase, so keep a copy of the passphrase somewhere else.

Examples:
  relais backup cluster.backup --passphrase-file /etc/relais/passphrase
  relais backup /mnt/backup/relais.backup --passphrase-file passphrase --addr 10.0.0.5:7700")]
pub(crate) struct Backup {
    /// The file to write; an existing backup is overwritten
    file: PathBuf,
    /// Read the passphrase from this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: PathBuf,
    #[command(flatten)]
    options: ClientOptions,
}

impl Backup {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        let passphrase = passphrase(&self.passphrase_file)?;
        check_target(&self.file)?;
        let key = TransferKey::generate().map_err(|error| Failure::Local(error.to_string()))?;
        let public_key = hex::encode(key.public());
        let request =
            Request::download("/v1/backup", json!({ "public_key": public_key }).to_string(), RESPONSE_TIMEOUT);
        let mut response = client.download(&request).await?;
        let (parts, received) = mpsc::channel(QUEUED_PARTS);
        let file = self.file.clone();
        let saving = tokio::task::spawn_blocking(move || {
            save(&file, &passphrase, key, Download { parts: received, part: Bytes::new() })
        });
        loop {
            let part = response.chunk().await.map_err(io::Error::other).transpose();
            let Some(part) = part else { break };
            let is_last = part.is_err();
            if parts.send(part).await.is_err() || is_last {
                break;
            }
        }
        drop(parts);
        let saved = saving.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let (manifest, bytes) = saved.map_err(|error| {
            Failure::Local(format!("no backup was saved to {}: {error}; try again", self.file.display()))
        })?;
        let (path, at) = (self.file.display().to_string(), manifest.written_at.rfc3339());
        match printer.format {
            Format::Quiet => printer.line(&path)?,
            Format::Json | Format::Jsonl => {
                let ledger = &manifest.ledger;
                let shown = json!({ "file": path, "bytes": bytes, "written_at": at, "cluster": manifest.cluster,
                    "node": manifest.node, "version": manifest.version, "index": ledger.index, "rows": ledger.rows });
                printer.line(&shown.to_string())?;
            }
            Format::Table => {
                let size = format_bytes(bytes as f64);
                printer.line(&one_line(&format!("saved the cluster `{}` to {path} ({size})", manifest.cluster)))?;
            }
        }
        Ok(0)
    }
}

/// Reads the passphrase from its file.
pub(crate) fn passphrase(file: &Path) -> Result<Vec<u8>, Failure> {
    read_passphrase(file).map_err(|error| {
        let next =
            "point --passphrase-file at a file that contains a passphrase; you can generate one with `openssl rand -base64 24`";
        Failure::Usage(format!("can't read a passphrase from {}: {error}; {next}", file.display()))
    })
}

/// Refuses to replace a file that is not a backup.
fn check_target(file: &Path) -> Result<(), Failure> {
    let is_backup = match File::open(file) {
        Ok(existing) => is_encrypted_file(existing),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => Err(error),
    };
    match is_backup {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::Usage(format!("{} exists and is not a backup; choose another name", file.display()))),
        Err(error) => Err(Failure::Usage(format!("can't replace {}: {error}; choose another name", file.display()))),
    }
}

/// The body of a response, for a thread that may block.
struct Download {
    parts: mpsc::Receiver<io::Result<Bytes>>,
    part: Bytes,
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match self.parts.blocking_recv() {
                Some(part) => self.part = part?,
                None => return Ok(0),
            }
        }
        let read = self.part.split_to(self.part.len().min(into.len()));
        into[..read.len()].copy_from_slice(&read);
        Ok(read.len())
    }
}

/// Saves a backup, and reads it again. Returns its description and its size.
fn save(file: &Path, passphrase: &[u8], key: TransferKey, download: Download) -> io::Result<(Manifest, u64)> {
    let mut content = key.decrypt(download)?;
    let mut out = encrypt_file(NewFile::create(file, 0o600)?, passphrase)?;
    io::copy(&mut content, &mut out)?;
    let new = out.finish()?;
    let mut written = new.file();
    written.rewind()?;
    let mut backup = BackupReader::open(decrypt_file(written, passphrase)?)?;
    backup.skip_rows()?;
    let described = (backup.manifest().clone(), written.metadata()?.len());
    new.publish_on_share()?;
    Ok(described)
}
