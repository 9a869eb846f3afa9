//! Reports the problems that no journal entry reveals: overdue backups, absent and unfit nodes, broken channels, late downstream
//! workflows, schedules that are unreadable or have no success, and missing workers and files.
//!
//! It also calls the `heartbeat_url`, so that an external monitor notices when the cluster can't report anything.

use super::missing_files::MissingFiles;
use super::missing_workers::MissingWorkers;
use super::unfit_nodes::UnfitNodes;
use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::operations::backup;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::record::Record;
use relais_protocol::time::Mono;
use relais_worker::http_client::{HttpClient, error_text};
use relais_workflow::PeriodAlerts;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// A backup gets so long to finish before it counts as overdue, in ms, unless backups are more frequent.
const BACKUP_GRACE_MS: u64 = 600_000;
/// After a restart of the whole cluster, the other nodes get this long to start before they count as absent, in ms.
const STARTUP_MS: u64 = 15_000;
/// Parsing every schedule is too much work for each tick.
const SCHEDULE_REVIEW_MS: u64 = 30_000;
const HEARTBEAT_MS: u64 = 60_000;
const HEARTBEAT_LIMIT: Duration = Duration::from_secs(15);

struct Watch {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    http: Arc<HttpClient>,
    term_started_at: Mono,
    overdue_since: Option<Mono>,
    schedules_reviewed_at: Option<Mono>,
    /// The last heartbeat, and where it went.
    heartbeat: Option<(Mono, String)>,
    workers: MissingWorkers,
    files: MissingFiles,
    unfit: UnfitNodes,
    periods: PeriodAlerts,
}

pub(crate) async fn run(node: Arc<Node>, client: Arc<DispatcherClient>) {
    let http = Arc::new(HttpClient::new(Some(HEARTBEAT_LIMIT)));
    let mut watch = Watch {
        term_started_at: node.clock.mono(),
        node,
        client,
        http,
        overdue_since: None,
        schedules_reviewed_at: None,
        heartbeat: None,
        workers: MissingWorkers::default(),
        files: MissingFiles::default(),
        unfit: UnfitNodes::default(),
        periods: PeriodAlerts::default(),
    };
    loop {
        watch.node.next_tick(INTERVAL).await;
        if watch.node.ledger.read().settings().paused {
            // Time spent paused mustn't count towards an alert.
            watch.workers = MissingWorkers::default();
            watch.unfit = UnfitNodes::default();
            continue;
        }
        watch.check_backups().await;
        watch.check_conditions().await;
        watch.send_heartbeat();
    }
}

impl Watch {
    async fn check_backups(&mut self) {
        let (record, now) = (|why| vec![Record::BackupOverdue(why)], self.node.clock.mono());
        let records = {
            let ledger = self.node.ledger.read();
            let (settings, state) = (ledger.settings(), ledger.backup_state());
            let why = backup::warning(settings, &state, self.node.clock.unix());
            self.overdue_since = why.as_ref().map(|_| self.overdue_since.unwrap_or(now));
            let grace_ms = if state.error.is_empty() { BACKUP_GRACE_MS.min(2 * settings.backup_every_ms) } else { 0 };
            let is_overdue = self.overdue_since.is_some_and(|since| now.since(since) >= grace_ms);
            match ledger.has_condition(&Subject::Backup, WorkKind::Subject) {
                true if why.is_none() => record(None),
                false if is_overdue && !settings.alert_to.is_empty() => record(why),
                _ => return,
            }
        };
        // If this fails, the next check finds the same.
        drop(self.node.commit_here(records).await);
    }

    async fn check_conditions(&mut self) {
        let workers = self.client.live_workers();
        let mut records = self.workers.check(&self.node.ledger.read(), &workers, self.node.clock.mono());
        records.extend(self.files.check(&self.node));
        records.extend(self.unfit.check(&self.node.ledger.read()));
        if self.node.clock.mono().since(self.term_started_at) >= STARTUP_MS {
            records.extend(self.node.ledger.read().review_nodes(self.node.clock.unix()));
        }
        records.extend(self.node.ledger.read().review_channels(self.node.clock.unix()));
        records.extend(self.periods.check(&|| self.node.ledger.read(), self.node.clock.unix()));
        records.extend(self.review_schedules());
        records.extend(self.node.ledger.read().review_successes(self.node.clock.unix()));
        if !records.is_empty() {
            // If this fails, the next check finds the same.
            drop(self.node.commit_here(records).await);
        }
    }

    fn review_schedules(&mut self) -> Vec<Record> {
        let now = self.node.clock.mono();
        if self.schedules_reviewed_at.is_some_and(|at| now.since(at) < SCHEDULE_REVIEW_MS) {
            return Vec::new();
        }
        self.schedules_reviewed_at = Some(now);
        self.node.ledger.read().review_schedules()
    }

    fn send_heartbeat(&mut self) {
        let Some(url) = self.node.ledger.read().settings().heartbeat_url.clone() else { return };
        let now = self.node.clock.mono();
        if self.heartbeat.as_ref().is_some_and(|(at, to)| *to == url && now.since(*at) < HEARTBEAT_MS) {
            return;
        }
        self.heartbeat = Some((now, url.clone()));
        if self.node.ledger.read().are_all_channels_broken() {
            tracing::warn!("skipping the heartbeat because no channel in `alert_to` can deliver; see `relais alerts`");
            return;
        }
        let (node, http) = (self.node.clone(), self.http.clone());
        self.node.runtime.spawn(async move {
            // Only a cluster that can commit is alive.
            let sent = match node.commit_here(vec![Record::Tick]).await {
                Ok(()) => {
                    async { http.get().await?.get(url).send().await?.error_for_status() }.await.map_err(error_text)
                }
                Err(why) => Err(why),
            };
            if let Err(reason) = sent {
                tracing::warn!(reason, "could not call the heartbeat URL");
            }
        });
    }
}
