//! Applies records: the dispatch to one method for each kind of record, and the records about the cluster, tokens,
//! settings and failovers.

use super::tables;
use super::{Event, Ledger};
use crate::planted::is_planted;
use relais_protocol::codec;
use relais_protocol::failover::{Failover, FailoverReport};
use relais_protocol::ids::{ClusterId, Incarnation, NodeId};
use relais_protocol::job::JobPosition;
use relais_protocol::merge::TombstoneId;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::settings::{SettingRow, Settings};
use relais_protocol::token::{Token, TokenRow};

/// The maximum number of failovers that are kept.
const FAILOVERS_MAX: usize = 200;
/// The maximum number of failovers that are kept with a full report.
const FAILOVER_REPORTS_MAX: usize = 50;

impl Ledger {
    /// Applies a record. `before` has the outcomes of the records before it in the same entry.
    pub(super) fn apply_record(&mut self, position: JobPosition, record: Record, before: &[Outcome]) -> Outcome {
        match record {
            Record::Tick => Outcome::Done,
            Record::Bootstrap { cluster, name } => self.create_cluster(cluster, name),
            Record::Promote { node, incarnation } => self.promote(node, incarnation),
            Record::Submit(submit) => self.submit(position, *submit),
            Record::Finish(finish) => self.finish_attempt(*finish),
            Record::Cancel { job, reason } => self.cancel(job, reason),
            Record::Retry { job, fields } if fields.from_start().is_some() => self.retry_from_start(job),
            Record::Retry { job, .. } => self.retry(job),
            Record::Delete { job } => self.delete(job),
            Record::Join(join) => self.join(*join),
            Record::JoinWorkerOnly(join) => self.join_worker_only(*join),
            Record::NodeUp { node, incarnation, facts } => self.node_up(node, incarnation, *facts),
            Record::NodeStateChanged { node, incarnation, node_state } => {
                self.set_node_state(node, incarnation, node_state)
            }
            Record::Drain { node, on } => self.drain_node(node, on, None),
            Record::DrainWithin(node, ms) => self.drain_node(node, true, Some(ms)),
            Record::TokenCreated(token) => self.create_token(*token),
            Record::TokenRevoked { id } => self.revoke_token(id),
            Record::Setting { key, value } => self.set_setting(key, value),
            Record::Failover(failover) => self.store_failover(*failover),
            Record::HashRows => self.remove_expired(),
            Record::Takeover(takeover) => self.apply_takeover(*takeover),
            Record::Merge(merge) => self.merge(*merge),
            Record::Forget { from, before, surplus } => self.remove_ended_jobs(from, before, surplus),
            Record::FailoverReported(report) => self.add_failover_report(*report),
            Record::Queue(change) => self.change_queue(position, *change),
            Record::ScheduleSet(change) => self.set_schedule(*change),
            Record::ScheduleRemoved(name) => self.remove_schedule(&name),
            Record::SchedulePaused { name, on } => self.pause_schedule(&name, on),
            Record::ScheduleTriggered { name, job, by, fields } => {
                self.trigger_schedule(position, &name, job, by, &fields)
            }
            Record::ScheduleFired(fire) => self.fire_schedule(position, *fire),
            Record::ScheduleMissed(fire, count) => self.record_missed(*fire, count),
            Record::NodeSet(change) => self.set_node(*change),
            Record::Delivered(delivery) => self.apply_delivery(*delivery),
            Record::Lease(ask) => self.grant_leases(&ask),
            Record::LeaseEnd(end) => self.end_lease(*end, Default::default()),
            Record::LeaseEndWith(end, details) => self.end_lease(*end, *details),
            Record::LeaseOutputAt(job, fence, node) => self.note_output_node(job, fence, node),
            Record::SubmitGroup(submit) => self.submit_group(position, *submit),
            Record::CancelGroup { group, reason } => self.cancel_group(group, reason),
            Record::CorrectClock { to, since } => self.correct_clock(to, since),
            Record::FilePiece(piece) => self.store_file_piece(*piece),
            Record::NodeRemoved(node) => self.remove_node(node),
            Record::AuditEntry(record) => self.add_audit_entry(*record, before),
            Record::LimitedTokenCreated(limited) => self.create_token((*limited).into()),
            Record::DocumentChanged(change) => self.change_document(*change),
            Record::DocumentUsed(id, job) => self.note_document_use(&id, job),
            Record::SecretResealed(reseal) => self.reseal_secret(*reseal),
            Record::JobCheckpoint(checkpoint) => self.set_job_checkpoint(*checkpoint),
            Record::JobResumed(job, fence) => self.resume_job(job, fence),
            Record::RetryFromStart { job } => self.retry_from_start(job),
            Record::BackupOverdue(why) => self.note_backups(why),
            Record::MajorityWasLost(ms) => self.note_lost_majority(ms),
            Record::Run(record) => self.change_run(position, *record),
            Record::Approval(answer) => self.answer_approval(*answer),
            Record::FilesKept(job, fence, files) => self.keep_files(job, fence, files),
            Record::ServiceRestarted(name) => self.restart_service(&name),
            Record::InstanceHealthy(job, fence) => self.note_healthy(job, fence),
        }
    }

    fn create_cluster(&mut self, cluster: ClusterId, name: String) -> Outcome {
        if self.head.cluster.is_none() {
            self.head.cluster = Some(cluster);
            self.head.next_node = 2;
            self.admit(NodeId(1), name, [0; 32]);
        }
        Outcome::Done
    }

    fn promote(&mut self, node: NodeId, incarnation: Incarnation) -> Outcome {
        let before = self.head.dispatcher.map(|(node, _)| node);
        if !is_planted("epoch-not-raised") {
            self.head.dispatcher_term.epoch = self.head.dispatcher_term.epoch.next(self.side_of_epochs());
        }
        self.head.dispatcher = Some((node, incarnation));
        self.events.push(Event::Promoted { dispatcher_term: self.head.dispatcher_term, node, incarnation, before });
        Outcome::Done
    }

    fn create_token(&mut self, token: Token) -> Outcome {
        // Token ids are never reused, so this is a repeated record of a token that was revoked since.
        if self.tombstones.has_token(token.id) {
            return Outcome::Refused(Refusal::TokenUnknown);
        }
        let changed = self.stamp();
        self.store_token(TokenRow { token, changed });
        Outcome::Done
    }

    pub(super) fn store_token(&mut self, row: TokenRow) {
        self.remove_token(row.token.id);
        let (table, bytes) =
            self.old_token_row(&row).unwrap_or_else(|| (tables::TOKEN, codec::encode(codec::FORMAT, &row)));
        self.overlay.write(tables::key(table, &row.token.id.to_be_bytes()), Some(bytes));
        self.tokens.insert(row.token.id, row);
    }

    fn revoke_token(&mut self, id: u64) -> Outcome {
        if !self.remove_token(id) {
            return Outcome::Refused(Refusal::TokenUnknown);
        }
        self.add_tombstone(TombstoneId::Token(id));
        Outcome::Done
    }

    pub(super) fn remove_token(&mut self, id: u64) -> bool {
        for table in [tables::TOKEN, tables::LIMITED_TOKEN] {
            self.overlay.write(tables::key(table, &id.to_be_bytes()), None);
        }
        self.tokens.remove(&id).is_some()
    }

    fn set_setting(&mut self, key: String, value: String) -> Outcome {
        let (changed, fields) = (self.stamp(), self.set_now(self.settings.get(&key).map(|row| &row.fields)));
        let changes_late = key == "alert_late";
        self.store_setting(SettingRow { key, value, changed, fields });
        if changes_late {
            self.update_late_times();
        }
        Outcome::Done
    }

    pub(super) fn store_setting(&mut self, row: SettingRow) {
        let key = tables::key(tables::SETTING, row.key.as_bytes());
        self.overlay.write(key, Some(codec::encode(codec::FORMAT, &row)));
        self.settings.insert(row.key.clone(), row);
        self.update_typed_settings();
    }

    /// Parses the settings again. Settings that this release does not know are stored, but have no effect.
    pub(super) fn update_typed_settings(&mut self) {
        let stored = self.settings.values().map(|row| (row.key.as_str(), row.value.as_str()));
        self.typed_settings = Settings::of(stored);
        self.ready_queues.set_aging(self.typed_settings.priority_aging_ms);
        self.nodes.units.pools.clone_from(&self.typed_settings.resources);
        self.services.review_all();
    }

    pub(super) fn store_failover(&mut self, failover: Failover) -> Outcome {
        let row_key = |epoch: u64| tables::key(tables::FAILOVER, &epoch.to_be_bytes());
        self.overlay.write(row_key(failover.epoch.0), Some(codec::encode(codec::FORMAT, &failover)));
        self.failovers.insert(failover.epoch, failover);
        while self.failovers.len() > FAILOVERS_MAX
            && let Some((oldest, _)) = self.failovers.pop_first()
        {
            self.overlay.write(row_key(oldest.0), None);
        }
        Outcome::Done
    }

    fn add_failover_report(&mut self, report: FailoverReport) -> Outcome {
        let row_key = |epoch: u64| tables::key(tables::FAILOVER_REPORT, &epoch.to_be_bytes());
        let short = report.failover.clone();
        self.overlay.write(row_key(short.epoch.0), Some(codec::encode(codec::FORMAT, &report)));
        self.failover_reports.insert(short.epoch, report);
        while self.failover_reports.len() > FAILOVER_REPORTS_MAX
            && let Some((oldest, _)) = self.failover_reports.pop_first()
        {
            self.overlay.write(row_key(oldest.0), None);
        }
        self.store_failover(short)
    }
}
