//! The table of all optional fields. Each one is a type, so the compiler knows which structs can have it.
//!
//! A line names the field, its value and the method that reads it. A field that the previous release lacks also needs
//! `since FEATURE`, which holds it back until an upgrade is finished. The rest of the line lists the field's structs:
//!
//! - `of`: any code can read and set the field there.
//! - `hidden in`: the field is stored there, but only this package can touch it. Such fields say [what a job is](crate::jobs::role) or
//!   [what a schedule defines](crate::schedules::definition), or they are [notes of the ledger](crate::jobs::job_notes).
//!
//! The position of a line is the stored tag of its field, so new lines go at the end.

use super::{Field, FieldOf, Fields, Holder, StoredField, of, owner};
use crate::alerts::alert_rule::AlertRule;
use crate::cluster::history::Stamp;
use crate::feature::Feature;
use crate::ids::{JobId, NodeId};
use crate::jobs::file::JobFile;
use crate::jobs::inline_output::OutputPart;
use crate::nodes::fitness::Unfitness;
use crate::queues::confinement::Confinement;
use crate::queues::queue_name::QueuePattern;
use crate::reason::StoredReason;
use crate::schedules::date_move::DateMove;
use crate::time::UnixMs;
use crate::{
    access::grant, jobs::limits, jobs::usage, nodes::failure_streak, nodes::probation, nodes::units,
    nodes::worker_limits, queues::pace, schedules::run, services::deploy, services::service, workflows::link,
    workflows::step, workflows::trial, workflows::watch,
};
use serde::{Deserialize, Serialize};
use std::any::TypeId;
use std::collections::BTreeMap;

macro_rules! fields {
    ($(
        $(#[$doc:meta])*
        $visibility:vis $field:ident($value:ty) as $name:ident $(, since $feature:ident)?
        $(, of [$($holder:ident)+])? $(, hidden in [$($hider:ident)+])?;
    )*) => {
        /// A field as it is written: its tag and its value.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub(super) enum Tagged {
            $($field($value),)*
        }

        impl StoredField {
            /// Returns the feature that a node needs to read it, or `None` if the previous release can read it.
            #[must_use]
            pub fn feature(&self) -> Option<Feature> {
                match self.0 {
                    $(Tagged::$field(_) => None$(.or(Some(Feature::$feature)))?,)*
                }
            }

            /// Returns its name, which is also its name in the API if it has one there.
            #[must_use]
            pub fn name(&self) -> &'static str {
                match self.0 {
                    $(Tagged::$field(_) => stringify!($name),)*
                }
            }

            pub(super) fn belongs_to<H: Holder>(&self) -> bool {
                match self.0 {
                    $(Tagged::$field(_) => {
                        [$($(TypeId::of::<of::$holder>(),)+)? $($(TypeId::of::<of::$hider>(),)+)?].contains(&TypeId::of::<H>())
                    })*
                }
            }
        }

        $(
            $(#[$doc])*
            $visibility struct $field($visibility $value);

            impl Field for $field {
                type Value = $value;

                fn into_stored(self) -> StoredField {
                    StoredField(Tagged::$field(self.0))
                }

                #[inline]
                fn value_in(stored: &StoredField) -> Option<&$value> {
                    if let Tagged::$field(value) = &stored.0 { Some(value) } else { None }
                }
            }

            $(
                $(impl FieldOf<of::$holder> for $field {})+

                impl<H: Holder> Fields<H> where $field: FieldOf<H> {
                    #[doc = concat!("Returns the value of [`", stringify!($field), "`].")]
                    #[must_use]
                    pub fn $name(&self) -> Option<&$value> {
                        self.hidden::<$field>()
                    }
                }
            )?
        )*
    };
}

fields! {
    /// Of a setting, queue, schedule or document: when it was last set, by the ledger's clock.
    pub SetAt(UnixMs) as set_at, of [SettingRow QueueRow ScheduleRow DocumentRow];
    /// Of a document: the change that last set it. A use of it changes its row, but not this.
    pub SetStamp(Stamp) as set_stamp, of [DocumentRow];
    /// Of a document: when its name was first used.
    pub CreatedAt(UnixMs) as created_at, of [DocumentRow];
    /// Of a job: `{"secret": …}` in its payload was accepted as the name of a secret.
    pub NamesSecrets(()) as names_secrets, of [JobOptions];
    /// Of a webhook: the name of the secret that has its URL.
    pub UrlSecret(String) as url_secret, of [Webhook];
    /// Of a checkpoint: its true text, sealed. The text beside it is masked.
    pub SealedText(String) as sealed_text, of [JobCheckpoint];
    /// Of a job or an order: the files that travel with it.
    pub Files(Vec<JobFile>) as files, of [JobSpec StartOrder], hidden in [NextRound AttemptInput];
    /// Of a job or an order: the private values of its payload, sealed. Of a webhook: its secret, sealed.
    pub Sealed(String) as sealed, of [JobSpec StartOrder Webhook];
    /// Of a webhook: the name of the secret that signs it.
    pub SecretName(String) as secret_name, of [Webhook];
    /// Of an order or the input of an attempt: the resources that its processes may use.
    pub Limits(limits::Limits) as limits, of [StartOrder AttemptInput];
    /// Of a job: it is written in the [old form](crate::old_form). This field itself is never written.
    pub OldForm(()) as old_form, of [JobSpec];
    /// Of a job or an order: the time between SIGTERM and SIGKILL, in ms.
    pub Grace(u64) as grace, of [JobSpec StartOrder];
    /// Of a document: the object with which it is deleted.
    pub Owner(owner::Owner) as owner, of [DocumentChange DocumentRow];
    /// Of a token: the queues that it may use, at least one. Of a run: the queues of its steps.
    pub Queues(Vec<QueuePattern>) as queues, of [Token], hidden in [JobSpec NextRound];
    /// Of a retry: the job forgets its checkpoint.
    pub FromStart(()) as from_start, of [Retry];
    /// Of a schedule, a job or a queue: who hears of its trouble.
    pub Alert(AlertRule) as alert, of [Schedule JobSpec QueueConfig];
    /// Of a job: when it becomes late. The field is removed then.
    pub(crate) LateAt(UnixMs) as late_at, hidden in [JobSpec];
    /// Of a schedule: the interval that stands in place of its cron expression, in ms.
    pub Every(u64) as every, of [Schedule];
    /// Of a schedule: so long after its time, a run that has not started expires, in ms.
    pub StartDeadline(u64) as start_deadline, of [Schedule];
    /// Of a schedule: the longest random delay of a run, in ms.
    pub RandomDelay(u64) as random_delay, of [Schedule];
    /// Of a schedule: the dates on which it does not run, like `2026-12-31`, or `12-31` for each year.
    pub SkipDates(Vec<String>) as skip_dates, of [Schedule];
    /// Of a schedule: the group that each run is.
    pub Array(run::RunArray) as array, of [Schedule];
    /// Of a job or an order: the run that it belongs to.
    pub(crate) Run(run::Run) as run, hidden in [JobSpec StartOrder];
    /// Of a trigger and its firing: the time for which it runs. Of missed times: the first of them.
    pub Time(UnixMs) as time, of [Trigger Firing], hidden in [JobSpec];
    /// Of a firing: how its run has ended.
    pub Ended(run::RunEnd) as ended, of [Firing];
    /// Of a schedule's log: how its runs fare.
    pub Health(run::Health) as health, of [FiringLog];
    /// Of a schedule's log: the runs that wait for their turn, in order.
    pub Waiting(Vec<JobId>) as waiting, of [FiringLog];
    /// Of an order: the jobs and groups that its job depends on.
    pub Parents(Vec<JobId>) as parents, of [StartOrder];
    /// Of a run, and of the job of a schedule that is a workflow: the version of the workflow.
    pub(crate) Workflow(Box<step::Version>) as workflow, hidden in [JobSpec NextRound];
    /// Of a run or a trigger: the parameters, as a JSON object.
    pub Params(String) as params, of [Trigger], hidden in [JobSpec NextRound];
    /// Of a run that was continued: the rounds of the steps that stay.
    pub Rounds(step::Rounds) as rounds, of [NextRound], hidden in [JobSpec];
    /// Of a run: it was cancelled twice.
    pub(crate) Aborted(()) as aborted, hidden in [JobSpec];
    /// Of a job, a group or an order: the step that it is.
    pub(crate) Step(Box<step::Step>) as step, hidden in [JobSpec StartOrder];
    /// Of a group: the pieces of its members' payloads. See [`crate::workflows::workflow::fill`].
    pub Pieces(Vec<String>) as pieces, of [JobSpec];
    /// Of a step's job: the files that its last attempt has kept.
    pub(crate) Kept(Vec<JobFile>) as kept, hidden in [JobSpec];
    /// Of a trigger: its idempotency key, and the hash of its request.
    pub Key((String, u64)) as key, of [Trigger];
    /// Of a trigger and its run: it is part of a backfill, and waits for this run.
    pub Backfill(Option<JobId>) as backfill, of [Trigger], hidden in [JobSpec];
    /// Of a schedule, a queue or a document: the project whose files define it.
    pub Project(String) as project, of [Schedule QueueConfig DocumentChange DocumentRow];
    /// Of a workflow's schedule and of its scans: the folder whose files start runs.
    pub(crate) Watch(Box<watch::Watch>) as watch, hidden in [Schedule JobSpec StartOrder];
    /// Of a schedule: the service that it is.
    pub(crate) Service(Box<service::Service>) as service, hidden in [Schedule];
    /// Of a job or an order: the instance of a service that it is.
    pub(crate) Instance(Box<service::Instance>) as instance, hidden in [JobSpec StartOrder];
    /// Of an instance: when it became healthy.
    pub(crate) HealthyAt(UnixMs) as healthy_at, hidden in [JobSpec];
    /// Of requirements: the counted resources.
    pub Resources(units::Amounts) as resources, of [Requires];
    /// Of a node's facts: all its units. Of an attempt or an order: the units that it has got.
    pub Units(units::Units) as units, of [NodeFacts Attempt StartOrder];
    /// Of requirements: the image that the node must allow.
    pub Image(String) as image, of [Requires];
    /// Of a node's facts: the images that it allows, each a name, or its beginning and a star.
    pub Images(Vec<String>) as images, of [NodeFacts];
    /// Of a node's facts: why it takes no jobs. Without [`Unfit`], its health command has failed.
    pub Unhealthy(String) as unhealthy, of [NodeFacts];
    /// Of a node that drains: when the attempts that still run there are stopped.
    pub Deadline(UnixMs) as deadline, of [NodeRow];
    /// Of requirements: the task that the external worker must offer.
    pub Task(String) as task, of [Requires];
    /// Of an external attempt: the node that stores its output.
    pub OutputAt(NodeId) as output_at, of [Attempt];
    /// Of a queue's configuration: the queue was deleted. The row stays, so that the merge of a split pair does not bring it back.
    pub Deleted(()) as deleted, of [QueueConfig];
    /// Of a node: it is worker-only. Of a join request: it asks for that. Of a join token: it admits only such nodes.
    pub WorkerOnly(()) as worker_only, of [NodeRow JoinRequest Token];
    /// Of a step: the executions of earlier steps that it builds on.
    pub Basis(step::Basis) as basis, of [JobSpec];
    /// Of requirements: the payload has `mounts` or `shm_size`, or has no command.
    pub Container(()) as container, of [Requires];
    /// Of a service, an instance or its order: for so many ms an instance must stay healthy to be proven.
    pub HealthyFor(u64) as healthy_for, of [Schedule JobSpec StartOrder];
    /// Of an instance: it has stayed healthy for that time.
    pub(crate) Proven(()) as proven, hidden in [JobSpec];
    /// Of a stored service: its last deploys, oldest first.
    pub Deploys(Vec<deploy::Deploy>) as deploys, of [ScheduleRow];
    /// Of a run that was continued: the steps that end without work in this round, because a person has done them.
    pub Marks(step::Marks) as marks, of [NextRound], hidden in [JobSpec];
    /// Of such a step: its mark.
    pub Mark(Box<step::Mark>) as mark, of [JobSpec];
    /// Of a job of kind `sql`: Relais runs it. Without this, the job is for a handler with that name.
    pub Sql(()) as sql, of [JobSpec];
    /// Of the input of an attempt: this job runs the same incremental copy, so the node must ask again later.
    pub WaitsFor(JobId) as waits_for, of [AttemptInput];
    /// Of a run, and of the job of a workflow's schedule: the other workflows that it names.
    pub Links(Box<link::Links>) as links, of [JobSpec NextRound];
    /// Of a child, or of the run of a follower: its origin.
    pub StartedBy(Box<link::StartedBy>) as started_by, of [JobSpec NextRound];
    /// Of a step: it is a wait.
    pub(crate) WaitFor(link::WaitFor) as wait_for, hidden in [JobSpec];
    /// Of a run or a wait: for so many ms it may be running in one round.
    pub Timeout(u64) as timeout, of [JobSpec NextRound];
    /// Of a run or a wait: that time has passed.
    pub(crate) TimedOut(()) as timed_out, hidden in [JobSpec];
    /// Of a run: the children that its current round has asked for, with their own children.
    pub(crate) Descendants(u32) as descendants, hidden in [JobSpec];
    /// Of a run that was continued: its children get their newest versions. If true, their steps that have succeeded stay.
    pub Latest(bool) as latest, of [JobSpec NextRound];
    /// Of a token: its rights, if one role on queues can't say them.
    pub Grants(Vec<grant::Grant>) as grants, of [Token];
    /// Of a token that is a login: who has signed on.
    pub Person(Box<grant::Person>) as person, of [Token];
    /// Of a job: the share with which it takes turns in its queue.
    pub Share(String) as share, of [JobSpec];
    /// Of a queue: the limits of each share.
    pub PerShare(pace::ShareLimits) as per_share, of [QueueConfig];
    /// Of a job: it replaces an earlier one that has not begun.
    pub Debounce(Box<pace::Debounce>) as debounce, of [JobSpec];
    /// Of a queue: the user that its jobs run as, and that only queues with this same field can use.
    pub User(String) as user, of [QueueConfig];
    /// Of a queue: its jobs need no isolated node, although limited tokens can use it.
    pub Trusted(()) as trusted, of [QueueConfig];
    /// Of a queue: the most slots that the instances of its services take together.
    pub ServiceSlots(u32) as service_slots, of [QueueConfig];
    /// Of an order, the input of a copy, or requirements during a placement: what the job's queue demands.
    pub Confined(Box<Confinement>) as confinement, of [Requires StartOrder AttemptInput];
    /// Of a run: the token or the person that has last continued it.
    pub ContinuedBy(String) as continued_by, of [JobSpec NextRound];
    /// Of the last attempt of a queued job, and of the job's class in its queue: the job waits for a node other than these. The list
    /// becomes empty when the wait is over.
    pub FailedOn(Vec<NodeId>) as failed_on, of [Attempt Requires];
    /// Of requirements during a placement: the nodes that must not get the job now.
    pub ExcludedNodes(Vec<NodeId>) as excluded_nodes, of [Requires];
    /// Of a node: the queues whose last attempts have failed there.
    pub FailureStreaks(failure_streak::FailureStreaks) as failure_streaks, of [NodeRow];
    /// Of an attempt: the length to which its lease has grown, in ms.
    pub GrownLease(u64) as grown_lease, of [Attempt];
    /// Of a node's facts: why the node judges itself unfit.
    pub Unfit(Unfitness) as unfit, of [NodeFacts];
    /// Of a run that was continued: the receipts that its steps leave in databases.
    pub Receipts(step::Receipts) as receipts, of [NextRound], hidden in [JobSpec];
    /// Of an item: no two items of its list are equal, so its value identifies its receipt.
    pub DistinctItems(()) as distinct_items, of [JobSpec];
    /// Of a worker-only node: it is ephemeral. Of a join request: it asks for that. Of a join token: it admits only such nodes.
    pub Ephemeral(()) as ephemeral, of [NodeRow JoinRequest Token];
    /// Of an attempt that has ended: what its processes have used.
    pub Usage(usage::Usage) as usage, of [Attempt Finish];
    /// Of a group for every node, and of its members: it fails if a matching node takes no jobs.
    pub NeedsEveryNode(()) as needs_every_node, of [JobSpec];
    /// Of a group for every node: the matching nodes that have got no member, each with the reason.
    pub LeftOutNodes(Vec<(NodeId, StoredReason)>) as left_out_nodes, of [JobSpec];
    /// Of a group for every node: those of its nodes that are ephemeral. Their rows may be gone before it ends.
    pub EphemeralNodes(Vec<NodeId>) as ephemeral_nodes, of [JobSpec];
    /// Of a step for every node whose run was continued: the nodes without a success, each with the index of its first member.
    pub RemainingNodes(Vec<(u32, NodeId)>) as remaining_nodes, of [JobSpec];
    /// Of a schedule: where the times of its skipped dates go.
    pub MoveSkipped(DateMove) as move_skipped, of [Schedule];
    /// Of a workflow's log: the last success with each set of parameters.
    pub LastSuccesses(run::LastSuccesses) as last_successes, of [FiringLog];
    /// Of a run, its steps and their orders: the time of the last success with its parameters, when the run began.
    pub LastSuccessTime(UnixMs) as last_success_time, of [JobSpec StartOrder];
    /// Of a run that was continued: the data that its copies have staged before this round may be gone, and moves no cursor.
    pub TurnSince(u16) as turn_since, of [JobSpec NextRound];
    /// Of a run that is a trial: its children, and the work that it borrows.
    pub Trial(Box<trial::Trial>) as trial, of [JobSpec];
    /// Of a step: its run is a trial.
    pub InTrial(()) as in_trial, of [JobSpec];
    /// Of a queue that its own admin has changed: the limits that the cluster's admin has set.
    pub Ceiling(Box<pace::QueueLimits>) as ceiling, of [QueueConfig];
    /// Of a paused queue: its own admin has paused it, and may resume it.
    pub PausedByQueueAdmin(()) as paused_by_queue_admin, of [QueueRow];
    /// Of an entry of the audit trail: the queues that it is about. Of a deleted channel: the queues that it was limited to.
    pub Scope(Vec<QueuePattern>) as scope, of [AuditEntry DocumentRow];
    /// Of a run, and of the job of a workflow's schedule: the workflows of other teams that it may go on waiting for or following,
    /// because an earlier version was allowed to.
    pub GrantedLinks(Vec<String>) as granted_links, of [JobSpec NextRound];
    /// Of a job: its unique key holds only in its queue.
    pub UniqueInQueue(()) as unique_in_queue, of [JobSpec];
    /// Of a skipped time: the job that has prevented it holds its unique key. If true, that job is in another queue.
    pub KeyHeld(bool) as key_held, of [Firing];
    /// Of a debounced job: for so many ms before its creation, the jobs that it has replaced were due.
    pub DueFor(u64) as due_for, of [JobSpec];
    /// Of a token: the name of the token or the person that has created it.
    pub Creator(String) as creator, of [Token];
    /// Of a node: it hasn't reported to the current dispatcher yet, so it may be dead.
    pub Unheard(()) as unheard, of [NodeRow];
    /// Of an attempt: how much longer its job's retries may wait for another node without evidence, in ms.
    pub Allowance(u64) as allowance, of [Attempt];
    /// Of a node: how long its failure streaks keep jobs away from it.
    pub Probations(probation::Probations) as probations, of [NodeRow];
    /// Of a run: the steps of its current round whose results arrived after they had been given up.
    pub(crate) LateSteps(Vec<String>) as late_steps, hidden in [JobSpec];
    /// Of a queued job: it is set aside until the other side of a split is merged or given up.
    pub(crate) HeldForPeer(()) as held_for_peer, hidden in [JobSpec];
    /// Of a drained node: when the drain began.
    pub DrainingSince(UnixMs) as draining_since, of [NodeRow];
    /// Of a job: somebody is following it, so its alert waits briefly to let the client dismiss it.
    pub Followed(()) as followed, of [JobSpec];
    /// Of missed times: those that need an alert. The schedule's log doesn't store this.
    pub MissedRuns(run::MissedRuns) as missed_runs, of [Firing];
    /// Of a worker-only node: the work that it may receive. Of a join token: the same for the nodes that it admits.
    pub WorkerLimits(worker_limits::WorkerLimits) as worker_limits, of [NodeRow Token];
    /// Of a reserved node: the labels of its first start. They replace those that it reports later.
    pub JoinedLabels(BTreeMap<String, String>) as joined_labels, of [NodeRow];
    /// Of requirements during placement: the nodes that are limited to other queues.
    pub ClosedNodes(Vec<NodeId>) as closed_nodes, of [Requires];
    /// Of an order: the worker may report the attempt's output with [`OutputParts`], and then needs no file for it.
    pub AcceptsInlineOutput(()) as accepts_inline_output, of [StartOrder];
    /// Of a finished attempt whose `output_tail` is its whole output: the stream and the time of each part.
    pub OutputParts(Vec<OutputPart>) as output_parts, of [Attempt Finish];
    /// Of an attempt: nothing could start in its place, so it isn't killed when its lease ends.
    pub KeepsRunning(()) as keeps_running, since UndisturbedAttempts, of [Attempt];
    /// Of an instance's attempt: no other node had the labels that it requires, so a short lease would gain nothing.
    pub CannotMove(()) as cannot_move, since UndisturbedAttempts, of [Attempt StartOrder];
    /// Of an external attempt with a timeout: only its worker's report or heartbeat shows that it has timed out.
    pub TimedByWorker(()) as timed_by_worker, since UndisturbedAttempts, of [Attempt];
    /// Of a stopping node: it is still waiting for jobs, and meanwhile starts work that can run nowhere else.
    pub StartsExclusiveWork(()) as starts_exclusive_work, since UndisturbedAttempts, of [NodeFacts];
    /// Of such a node: its stop timeout in ms, unless it waits for jobs without a limit.
    pub StopTimeout(u64) as stop_timeout, since UndisturbedAttempts, of [NodeFacts];
    /// Of a queued job and its class: a stopping node might have to kill it, so it waits for a node that stays.
    pub NeedsStayingNode(()) as needs_staying_node, since UndisturbedAttempts, of [Requires], hidden in [JobSpec];
    /// Of an external job: the stored secret for each name under which its worker receives a value.
    pub Secrets(BTreeMap<String, String>) as secrets, since ClosedAccess, of [JobSpec];
    /// Of a job's requirements: it uses a secret, connection or channel that no reserved node may receive.
    pub Unreserved(()) as unreserved, since ClosedAccess, of [Requires];
    /// Of a node: the id of the token that admitted it.
    pub JoinToken(u64) as join_token, since ClosedAccess, of [NodeRow];
    /// Of a run that a file trigger started: the version of that file.
    pub TriggerFile(watch::FileVersion) as trigger_file, since FileVersions, of [Trigger JobSpec];
    /// Of a step: the node that holds most of the large artifacts that it receives.
    pub PreferredNode(NodeId) as preferred_node, since NodeArtifacts, of [JobSpec];
    /// Of a workflow or a schedule that was renamed: the names that it has given up, oldest first.
    pub FormerNames(Vec<String>) as former_names, since SafeDeploys, of [ScheduleRow];
    /// Of a schedule's log: how long its slower successful runs have taken lately, in ms.
    pub UsualDuration(u64) as usual_duration, since Checkups, of [FiringLog];
    /// Of an external job's requirements: the namespace of its workers, unless that is the default one.
    pub Namespace(String) as namespace, since IsolatedTasks, of [Requires];
    /// Of an external attempt, and of its job's class in the queue: workers with any of these labels can't run the job.
    pub AvoidedLabels(Vec<(String, String)>) as avoided_labels, since IsolatedTasks, of [Attempt Requires];
    /// Of an external attempt: its worker needs longer than the timeout allows to stop it, and will report when it has.
    pub OutlastsTimeout(()) as outlasts_timeout, since IsolatedTasks, of [Attempt];
    /// Of an `on_complete` job: it is submitted only if the other job fails or expires.
    pub OnlyOnFailure(()) as only_on_failure, since IsolatedTasks, of [JobSpec];
    /// Of such a job, once it is submitted: the other job's error.
    pub EndedWith(StoredReason) as ended_with, since IsolatedTasks, of [JobSpec];
    /// Of an external job: its payload is deleted when it succeeds.
    pub DropsPayload(()) as drops_payload, since IsolatedTasks, of [JobSpec];
    /// Of a stopping instance: it only finishes its work, and its replacement doesn't wait for it.
    pub(crate) Draining(()) as draining, since IsolatedTasks, hidden in [JobSpec];
}
