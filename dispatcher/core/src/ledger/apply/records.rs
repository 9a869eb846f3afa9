//! Hands each kind of record to the subject that applies it.

use crate::ledger::Ledger;
use crate::ledger::cluster::reasons::client_reason;
use relais_protocol::jobs::job::JobPosition;
use relais_protocol::record::{Outcome, Record};

impl Ledger {
    /// Applies a record. `before` has the outcomes of the records before it in the same entry.
    pub(super) fn apply_record(&mut self, position: JobPosition, record: Record, before: &[Outcome]) -> Outcome {
        match record {
            Record::Tick => Outcome::Done,
            Record::Guard(guard, _) => self.check_guard(&guard).map_or_else(Outcome::Refused, |()| Outcome::Done),
            Record::Bootstrap { cluster, name } => self.create_cluster(cluster, name),
            Record::Promote { node, incarnation } => self.promote(node, incarnation),
            Record::Submit(submit) => self.submit(position, *submit),
            Record::Finish(finish) => self.finish_attempt(*finish),
            Record::Cancel { job, reason } => self.cancel(job, client_reason(reason)),
            Record::Retry { job, fields } if fields.from_start().is_some() => self.retry_from_start(job),
            Record::Retry { job, .. } => self.retry(job),
            Record::StartNow(job) => self.start_now(job),
            Record::Rescheduled(job, at) => self.reschedule(job, at),
            Record::LeaseNoted(job, fence, note) => self.note_on_lease(job, fence, note),
            Record::InstanceDraining(job, fence) => self.note_draining(job, fence),
            Record::SharePaused(queue, share, for_ms) => self.pause_share(&queue, &share, for_ms),
            Record::PrioritySet(job, priority) => self.set_priority(job, priority),
            Record::Delete { job } => self.delete(job),
            Record::Join(join) => self.join(*join),
            Record::JoinWorkerOnly(join) => self.join_worker_only(*join),
            Record::JoinEphemeral(join) => self.join_ephemeral(*join),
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
            Record::Wait(id, change) => self.change_wait(position, id, *change),
            Record::RunFollowed { run, round, starts } => self.start_followers(position, run, round, starts),
            Record::WorkRedone(failed, success) => self.note_redone_work(failed, success),
            Record::Cleanup(cleanup) => self.clean_up(&cleanup),
            Record::FailoverReported(report) => self.add_failover_report(*report),
            Record::Queue(change) => self.change_queue(position, *change),
            Record::ScheduleSet(change) => self.set_schedule(*change),
            Record::ScheduleRemoved(name) => self.remove_schedule(&name),
            Record::ScheduleRenamed { from, to } => self.rename_schedule(&from, &to),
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
            Record::LeaseEnds(ends) => self.end_leases(ends),
            Record::LeasesGrown(leases) => self.grow_leases(&leases),
            Record::LeasesExpired(attempts) => self.expire_leases(&attempts),
            Record::LeaseOutputAt(job, fence, node) => self.note_output_node(job, fence, node),
            Record::SubmitGroup(submit) => self.submit_group(position, *submit),
            Record::CancelGroup { group, reason } => self.cancel_group(group, client_reason(reason)),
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
            Record::AlertsDismissed { ids, by, note } => self.dismiss_alerts(&ids, &by, &note),
            Record::Silenced(silence) => self.set_silence(&silence),
            Record::AlertCondition(subject, kind, trouble) => {
                self.note_condition(*subject, kind, trouble.map(Into::into))
            }
            Record::MajorityWasLost(ms) => self.note_lost_majority(ms),
            Record::Run(record) => self.change_workflow_run(position, *record),
            Record::Approval(answer) => self.answer_approval(*answer),
            Record::FilesKept(job, fence, files) => self.keep_files(job, fence, files),
            Record::ServiceRestarted(name) => self.restart_service(&name),
            Record::InstanceHealthy(job, fence) => self.note_healthy(job, fence),
            Record::InstanceProven(job, fence) => self.note_proven(job, fence),
            Record::ServiceRolledBack(name, number) => self.roll_back_service(&name, number),
        }
    }
}
