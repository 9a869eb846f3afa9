//! Scheduled backups: one voter at a time writes them to a folder, and deletes the oldest ones.
//!
//! The ledger has the time of the last backup and the last error. So a backup is due at the same time whichever voter
//! writes it, and every node can tell how old it is.

use super::Backups;
use crate::base::election::ElectionView;
use relais_core::ledger::{Ledger, NodeRow};
use relais_host::encryption::{encrypt_file, read_passphrase};
use relais_host::new_file::NewFile;
use relais_protocol::access::document::BACKUP_STATE;
use relais_protocol::cluster::backup::BackupState;
use relais_protocol::cluster::settings::Settings;
use relais_protocol::ids::{ClusterId, NodeId};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::record::Record;
use relais_protocol::time::{Mono, UnixMs, duration_text};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How often to check whether a backup is due.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed backup, in ms, unless backups are more frequent.
const RETRY_MS: u64 = 60_000;
/// The ending of a backup's name.
const ENDING: &str = ".backup";

/// The settings of scheduled backups, if they are on.
struct Plan {
    folder: String,
    passphrase_file: String,
    every_ms: u64,
    keep: usize,
}

impl Plan {
    fn of(settings: &Settings) -> Option<Self> {
        Some(Self {
            folder: settings.backup_folder.clone()?,
            passphrase_file: settings.backup_passphrase_file.clone().unwrap_or_default(),
            every_ms: settings.backup_every_ms,
            keep: settings.backup_keep,
        })
    }
}

/// Returns whether scheduled backups are on, but the last one has failed or is too old.
pub(crate) fn is_overdue(settings: &Settings, state: &BackupState, now: UnixMs) -> bool {
    let is_old = state.written_at.is_none_or(|at| now.since(at) > 2 * settings.backup_every_ms);
    settings.backup_folder.is_some() && (is_old || !state.error.is_empty())
}

/// Describes what is wrong with the scheduled backups, if anything.
pub(crate) fn warning(settings: &Settings, state: &BackupState, now: UnixMs) -> Option<String> {
    if !is_overdue(settings, state, now) {
        return None;
    }
    let last = match state.written_at {
        Some(at) => format!("the last scheduled backup is {} old", duration_text(now.since(at) / 1_000 * 1_000)),
        None => "no scheduled backup has been written yet".to_owned(),
    };
    if state.error.is_empty() {
        return Some(format!("{last}; see the voters' logs"));
    }
    Some(format!("{last}, because the latest attempt failed: {}", state.error))
}

/// Returns the voter that writes the scheduled backups: any one but the dispatcher, if possible.
fn writer<'r>(rows: impl Iterator<Item = &'r NodeRow>, view: &ElectionView) -> Option<NodeId> {
    let can_write =
        |row: &&NodeRow| view.voters.contains(&row.id) && row.node_state == NodeState::Online && !row.facts.witness;
    rows.filter(can_write).map(|row| (view.dispatcher == Some(row.id), row.id)).min().map(|(_, id)| id)
}

/// Returns the beginning of the names of this cluster's backups. The rest is the time.
fn prefix(cluster: ClusterId) -> String {
    format!("relais-{:.8}-", cluster.to_string())
}

/// Returns the name of a backup. Names are ordered by time.
fn file_name(cluster: ClusterId, at: UnixMs) -> String {
    let time = at.rfc3339().replace(':', "-");
    format!("{}{}{ENDING}", prefix(cluster), time.trim_end_matches('Z'))
}

/// Deletes the oldest backups of this cluster, except `keep`.
fn delete_old(folder: &Path, cluster: ClusterId, keep: usize) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    names.retain(|name| name.starts_with(&prefix(cluster)) && name.ends_with(ENDING));
    names.sort_unstable();
    let surplus = names.len().saturating_sub(keep);
    names[..surplus].iter().try_for_each(|name| fs::remove_file(folder.join(name)))
}

fn copy_to_folder(mut backup: File, plan: &Plan, cluster: ClusterId, at: UnixMs) -> io::Result<()> {
    let folder = Path::new(&plan.folder);
    let mut new = NewFile::create(&folder.join(file_name(cluster, at)), 0o600)?;
    io::copy(&mut backup, &mut new)?;
    new.publish_on_share()?;
    delete_old(folder, cluster, plan.keep)
}

impl Backups {
    /// Writes the scheduled backups, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut failed_at: Option<Mono> = None;
        loop {
            self.node.next_check(INTERVAL).await;
            let Some((plan, state)) = self.due(failed_at) else { continue };
            let at = self.node.clock.unix();
            let error = self.clone().write_scheduled(plan, at).await.err();
            failed_at = error.is_some().then(|| self.node.clock.mono());
            let state = match error {
                None => BackupState { written_at: Some(at), error: String::new() },
                Some(error) => {
                    tracing::error!(error, "could not write the scheduled backup; trying again");
                    BackupState { error: format!("node `{}`: {error}", self.node.name), ..state }
                }
            };
            let record = Record::put_state(BACKUP_STATE, state.to_string());
            if let Err(error) = self.client.clone().propose(vec![record]).await {
                tracing::warn!(%error, "could not store the state of the scheduled backups");
            }
        }
    }

    /// Returns the settings and the last state, if it is time for this node to write a backup.
    fn due(&self, failed_at: Option<Mono>) -> Option<(Plan, BackupState)> {
        let ledger = self.node.ledger.read();
        let plan = Plan::of(ledger.settings()).filter(|_| !ledger.settings().paused)?;
        let state = ledger.backup_state();
        let is_due = state.written_at.is_none_or(|at| self.node.clock.unix().since(at) >= plan.every_ms);
        let may_try = failed_at.is_none_or(|at| self.node.clock.mono().since(at) >= plan.every_ms.min(RETRY_MS));
        (is_due && may_try && self.is_writer(&ledger)).then_some((plan, state))
    }

    fn is_writer(&self, ledger: &Ledger) -> bool {
        writer(ledger.nodes(), &self.node.election.view()) == Some(self.node.id)
    }

    async fn write_scheduled(self: Arc<Self>, plan: Plan, at: UnixMs) -> Result<(), String> {
        let file = plan.passphrase_file.clone();
        let passphrase = tokio::task::spawn_blocking(move || read_passphrase(Path::new(&file)));
        let passphrase = passphrase.await.map_err(|error| error.to_string())?.map_err(|error| {
            format!("can't read the passphrase file {}: {error}; create it on every voter", plan.passphrase_file)
        })?;
        let written = self.clone().write(move |spool| encrypt_file(spool, &passphrase)).await;
        let backup = written.map_err(|error| error.to_string())?;
        let (folder, cluster) = (plan.folder.clone(), self.node.identity.read().cluster);
        let copied = tokio::task::spawn_blocking(move || copy_to_folder(backup, &plan, cluster, at)).await;
        copied.map_err(|error| error.to_string())?.map_err(|error| {
            format!("can't write to the backup directory {folder}: {error}; it must be writable by every voter")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::ids::Incarnation;
    use relais_protocol::nodes::node::{NodeFacts, NodeSet};

    const DAY_MS: u64 = 86_400_000;
    const NOW: UnixMs = UnixMs(1_800_000_000_000);

    fn row(id: u32, node_state: NodeState) -> NodeRow {
        NodeRow {
            fields: Default::default(),
            id: NodeId(id),
            name: format!("n{id}"),
            facts: NodeFacts { witness: id == 1, ..NodeFacts::default() },
            set: NodeSet::default(),
            incarnation: Incarnation(1),
            node_state,
            draining: false,
            key_hash: [0; 32],
            since: UnixMs(0),
            changed: Default::default(),
        }
    }

    #[test]
    fn one_voter_writes_the_backups_and_the_dispatcher_only_if_no_other_can() {
        let (online, offline) = (NodeState::Online, NodeState::Offline);
        let writer_of = |rows: &[NodeRow], voters: &[u32], dispatcher: u32| {
            let voters = voters.iter().map(|id| NodeId(*id)).collect();
            let view = ElectionView { voters, dispatcher: Some(NodeId(dispatcher)), ..ElectionView::default() };
            writer(rows.iter(), &view).map(|id| id.0)
        };
        let rows = [row(1, online), row(2, online), row(3, online), row(4, online)];
        assert_eq!(writer_of(&rows, &[1, 2, 3], 2), Some(3), "not the witness, the dispatcher or the non-voter");
        assert_eq!(writer_of(&rows, &[1, 2, 3], 3), Some(2));
        assert_eq!(writer_of(&rows, &[2], 2), Some(2));
        let rows = [row(2, online), row(4, offline)];
        assert_eq!(writer_of(&rows, &[2, 3, 4], 2), Some(2), "not a lost one");
    }

    #[test]
    fn old_and_failed_backups_are_a_warning() {
        let off = Settings::default();
        let on = Settings { backup_folder: Some("/b".to_owned()), ..Settings::default() };
        let state = |age_ms: u64, error: &str| BackupState {
            written_at: Some(UnixMs(NOW.0 - age_ms)),
            error: error.to_owned(),
        };
        for (settings, state, expected) in [
            (&off, BackupState::default(), None),
            (&on, state(DAY_MS, ""), None),
            (&on, BackupState::default(), Some("no scheduled backup has been written yet")),
            (&on, state(3 * DAY_MS, ""), Some("is 3d old")),
            (
                &on,
                state(DAY_MS, "node `n1`: no space"),
                Some("is 1d old, because the latest attempt failed: node `n1`: no"),
            ),
        ] {
            let warning = warning(settings, &state, NOW);
            assert_eq!(warning.is_some(), expected.is_some(), "{state:?}");
            assert!(expected.is_none_or(|text| warning.as_ref().unwrap().contains(text)), "{warning:?}");
        }
    }

    #[test]
    fn only_the_oldest_backups_of_this_cluster_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let (own, other) = (ClusterId(0x1234_5678 << 96), ClusterId(7));
        let own: Vec<String> = (0..5).map(|day| file_name(own, UnixMs(NOW.0 + day * DAY_MS))).collect();
        assert_eq!(own[0], "relais-12345678-2027-01-15T08-00-00.000.backup");
        let foreign = [file_name(other, UnixMs(0)), "notes.backup".to_owned()];
        own.iter().chain(&foreign).for_each(|name| fs::write(dir.path().join(name), "x").unwrap());
        delete_old(dir.path(), ClusterId(0x1234_5678 << 96), 2).unwrap();
        let mut left: Vec<String> =
            fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        left.sort_unstable();
        let mut expected = [&own[3..], &foreign[..]].concat();
        expected.sort_unstable();
        assert_eq!(left, expected);
    }
}
