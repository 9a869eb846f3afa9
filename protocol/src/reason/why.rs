//! Every reason's code, details and current wording. Each line also defines a function that builds the reason.
//!
//! Only the names of codes and details are stored, so the sentences can be reworded at any time. In a sentence, `{name}` inserts a
//! detail, and a part in square brackets is left out if its detail is missing.

use super::{Detail, Reason};
use serde::{Deserialize, Serialize};

macro_rules! codes {
    ($($code:ident as $name:ident($($detail:ident),*): $sentence:literal;)*) => {
        /// Identifies a reason regardless of its wording.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Code {
            $(#[doc = concat!("See [`", stringify!($name), "()`].")] $code,)*
        }

        impl Code {
            #[cfg(test)]
            pub(super) const ALL: &[(Self, &[&str])] = &[$((Self::$code, &[$(stringify!($detail)),*]),)*];

            /// Returns the name that is stored, and that the API shows.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => stringify!($name),)*
                }
            }

            pub(super) fn sentence(self) -> &'static str {
                match self {
                    $(Self::$code => $sentence,)*
                }
            }
        }

        $(
            #[doc = concat!("```text\n", $sentence, "\n```")]
            #[must_use]
            pub fn $name($($detail: impl Detail),*) -> Reason {
                Reason::coded(Code::$code, vec![$((stringify!($detail), $detail.into_detail())),*])
            }
        )*
    };
}

codes! {
    // Cancellations
    Cancelled as cancelled(reason): "cancelled[: {reason}]";
    CancelUndelivered as cancel_undelivered(node, reason):
        "cancelled while node {node} was unreachable; until it returns, the job may still be running[; reason: {reason}]";
    Requested as requested(note): "{note}";
    HandedOver as handed_over(job): "its retry is the job {job}";
    Debounced as debounced(job): "replaced by job {job}, which has the same debounce key";
    Replaced as replaced(job): "replaced by job {job}, which has the same unique key";
    ReplacedByNewerRun as replaced_by_newer_run(schedule): "replaced by a newer run of schedule {schedule}";
    QueuePurged as queue_purged(queue): "queue `{queue}` was purged";
    ScheduleDeleted as schedule_deleted(): "its schedule was deleted";
    WorkflowDeleted as workflow_deleted(): "its workflow was deleted";
    DependencyUnmet as dependency_unmet(job, required, actual):
        "its dependency on job {job} wasn't met (required: {required}; actual: {actual})";

    // Failures
    Failed as failed(): "it failed";
    WorkerFailed as worker_failed(class, message): "[{class}: ]{message}";
    Expired as expired(): "it was not started before its `expires_at`";
    Overtaken as overtaken(): "no suitable node was available before the next run was due";
    TimedOut as timed_out(timeout, reported): "exceeded its timeout of {timeout}[; its worker reported: {reported}]";
    OutOfAttempts as out_of_attempts(limit): "it reached the limit of {limit} attempts; submit it as a new job";
    OnlyNodeRemoved as only_node_removed(node): "it could only run on node {node}, which was removed from the cluster";

    // Lost attempts
    OutcomeUnknown as outcome_unknown(reason): "outcome unknown: {reason}";
    LostWithoutRetry as lost_without_retry(): "its attempt was lost, and `on_lost` is `fail`";
    LostTooOften as lost_too_often(losses, max_lost, last):
        "too many attempts were lost ({losses}, but `max_lost` is {max_lost})[; last error: {last}]";
    NodeRestarted as node_restarted(): "its node restarted";
    NodeShutDown as node_shut_down(): "its node shut down before the attempt finished";
    NodeSilent as node_silent(): "its node died or was unreachable for too long";
    DrainDeadline as drain_deadline(): "stopped because its node was drained with a deadline";
    Released as released(): "released by its worker";
    LeaseExpired as lease_expired(): "its lease expired because the worker didn't send a heartbeat in time";
    MaybeRunBeforeRestore as maybe_run_before_restore():
        "the old cluster may have run it after the backup, so it wasn't started again";

    // Merges after a split
    DuplicateIdempotencyKey as duplicate_idempotency_key(job):
        "job {job} was submitted with the same idempotency key during a network split";
    DuplicateUniqueKey as duplicate_unique_key(job):
        "job {job} was submitted with the same unique key during a network split";
    Superseded as superseded(): "the attempt was superseded when the cluster merged after a network split";
    DeletedDuringSplit as deleted_during_split(): "deleted on the other side of a split";
    DifferentItems as different_items(): "the two sides of a split have given it different items";
    RunEndedDuringSplit as run_ended_during_split(): "its run has ended on the other side of a split";
    EarlierStepChanged as earlier_step_changed():
        "an earlier step's outcome changed, because of a late result or a merge after a network split";

    // Groups
    GroupAborted as group_aborted(reason): "its group was aborted[: {reason}]";
    GroupCancelled as group_cancelled(reason): "its group was cancelled[: {reason}]";
    NotCreated as not_created(reason): "not created: {reason}";
    TooManyFailures as too_many_failures(failed, max_failures):
        "{failed} of its members failed, and `max_failures` is {max_failures}";
    TemplateMissing as template_missing(): "the template for its members is missing";
    GroupDependencyUnmet as group_dependency_unmet(job, state):
        "its dependency on job {job} wasn't met (final state: {state})";
    NodeWasOffline as node_was_offline(node): "node {node} was offline";
    NodeWasShutDown as node_was_shut_down(node): "node {node} was shut down";
    NodeWasDrained as node_was_drained(node): "node {node} was drained";
    NodeWasUnfit as node_was_unfit(node): "node {node} was unfit";
    NodeWasSilent as node_was_silent(node): "node {node} wasn't responding";
    NodeWasRemoved as node_was_removed(node): "node {node} was removed";
    NodeWasUnsuitable as node_was_unsuitable(node): "node {node} no longer met the requirements";

    // Runs and steps
    RunTimedOut as run_timed_out(): "the run exceeded its `timeout`";
    StoppedByRunTimeout as stopped_by_run_timeout(): "its run has timed out";
    StoppedByRunCancel as stopped_by_run_cancel(): "its run was cancelled";
    StepFailed as step_failed(step, node, error, failures):
        "step `{step}` failed[ on node {node}]: {error}[ ({failures} steps failed in total)]";
    StepResultTooLate as step_result_too_late(step, handler, failures):
        "step `{step}` succeeded, but its result arrived after the failure handler `{handler}` had already started; \
         check what the handler did before you retry the run[ ({failures} steps failed in total)]";
    StepConditionFalse as step_condition_false(step, failures):
        "step `{step}` didn't run, because its `if` is false[ ({failures} steps failed in total)]";
    StepSkippedDuringSplit as step_skipped_during_split(step, failures):
        "step `{step}` should have run, but was skipped on one side of a cluster split[ ({failures} steps failed in \
         total)]";
    StepsTimedOut as steps_timed_out(timeout, unfinished, step):
        "timed out after {timeout}; step `{unfinished}` had not finished[, and `{step}` failed]";
    Approved as approved(): "approved";
    Rejected as rejected(by, comment): "rejected[ by {by}][: {comment}]";
    Unanswered as unanswered(timeout): "not answered within its timeout of {timeout}";
    UniqueKeyHeldBy as unique_key_held_by(job): "job {job} holds the same unique key";
    StepFileMissing as step_file_missing(): "one of its files is missing";
    LinkedWorkflowDeleted as linked_workflow_deleted(workflow): "the workflow `{workflow}` was deleted";
    TooManyWaitingRuns as too_many_waiting_runs(limit, workflow):
        "{limit} runs of `{workflow}` are already waiting to start";
    TooManyChildren as too_many_children(run, limit):
        "run {run} would have more than {limit} child runs, including nested ones; give each child several items with \
         `| batch(100)`";
    ChildNotRetried as child_not_retried(child):
        "its child run could not be retried; run `relais retry {child}` to see why";
    ChildFilesMissing as child_files_missing(): "the sub-workflow's files are missing; start a new trial";

    // Scheduled runs
    JobRejected as job_rejected(reason): "its job was rejected: {reason}";
    UniqueKeyHeld as unique_key_held(): "another job holds the same unique key";
    IdTaken as id_taken(): "another job has the same id";
    NoOnlineNodeMatches as no_online_node_matches(): "no online node meets its requirements";
    UnknownKind as unknown_kind(): "no node supports its job kind";
    ScheduleFileMissing as schedule_file_missing(): "one of its files is missing; set the schedule again";
    RunNotStarted as run_not_started(time, reason): "the run for {time} could not start: {reason}";
    RunSkipped as run_skipped(time, reason): "the run for {time} was skipped, because {reason}";
    RunOverdue as run_overdue(time, status): "the run for {time} is overdue[; {status}]";
    JobInState as job_in_state(state): "its job is {state}";
    Skipped as skipped(reason): "it was skipped, because {reason}";
    Missed as missed(): "it was missed, because no node could submit its job";
    EarlierRunOpen as earlier_run_open(): "an earlier run hadn't finished";
    UniqueKeyWasHeld as unique_key_was_held(): "another job held the same unique key";
    UniqueKeyWasHeldElsewhere as unique_key_was_held_elsewhere():
        "a job in another queue held the same unique key; add `scope: queue` to `unique`, or choose another key";

    // Why a service instance was stopped
    ServiceDeleted as service_deleted(): "its service was deleted";
    ServiceStopped as service_stopped(): "its service was stopped";
    ServiceChanged as service_changed(): "its service was changed or restarted";
    InstanceNotNeeded as instance_not_needed(): "its service no longer needs this instance";
    DuplicateInstance as duplicate_instance(): "the other side of a network split also started this instance";
    NodeStopping as node_stopping(): "its node is stopping";
    NodeDrained as node_drained(): "its node is drained";
    NodeUnhealthy as node_unhealthy(): "its node's health command is failing";
    NodeUnsuitable as node_unsuitable(): "its node no longer meets its requirements";
    NodeNotIsolated as node_not_isolated(): "its node lacks the isolation or the user that its queue needs";
    UsersChanged as users_changed(): "its queue's allowed users changed";
    ServiceSlotsExceeded as service_slots_exceeded(): "the services in its queue exceed the `service_slots` limit";
    CompanionMoved as companion_moved(): "the service that it runs alongside moved to another node";
    CompanionFailing as companion_failing(): "a service that runs alongside it keeps failing on this node";

    // Why a service is down
    InstanceExited as instance_exited(): "it exited with code 0";
    InstanceStopping as instance_stopping(reason): "it is stopping because {reason}";
    InstanceNodeSilent as instance_node_silent(node): "its node {node} isn't responding";
    HealthUnstable as health_unstable():
        "its health check fails intermittently, so it hasn't stayed healthy for `healthy_for`";
    NotHealthyYet as not_healthy_yet(): "it has started, but isn't healthy yet";
    CrashLoop as crash_loop(time): "it keeps failing; the next restart is at {time}";
    ClusterPaused as cluster_paused(): "the cluster is paused";
    ServiceSlotsReached as service_slots_reached(limit, queue):
        "starting it would exceed the `service_slots` limit of {limit} in queue `{queue}`; stop another service, or \
         ask an admin to raise the limit";
    CompanionDown as companion_down(service): "it must run alongside service `{service}`, which isn't running";
    CompanionNodeUnsuitable as companion_node_unsuitable(service):
        "it must run alongside service `{service}`, whose node is unsuitable or full";
    PortTakenEverywhere as port_taken_everywhere(port):
        "port {port} is already used by another instance on every suitable node";
    PortOrResourceTaken as port_or_resource_taken():
        "its port or a resource that it requires is already in use on its node";
    DeployFailed as deploy_failed(deploy, reason, rollback):
        "deploy {deploy} failed: {reason}[; rolling back to deploy {rollback}]";
    InstanceTooLarge as instance_too_large(): "a single instance would exceed its queue's `service_slots` limit";
    NoNodeMatches as no_node_matches(): "no node meets its requirements";

    // Why no node could run a job
    NoNodeAcceptsJobs as no_node_accepts_jobs(): "no online node is accepting jobs";
    SuitableNodeUnavailable as suitable_node_unavailable(reason, node, obstacle):
        "{reason}; {node} could run it, but {obstacle}";
    IsDraining as is_draining(): "is draining";
    IsUnfit as is_unfit(reason): "is unfit: {reason}";
    FailsHealthCommand as fails_health_command(): "its health command fails";
    IsUnreachable as is_unreachable(): "is unreachable";
    IsLeaving as is_leaving(): "is leaving the cluster";
    IsOffline as is_offline(): "is offline";
    OnlyNodeUnavailable as only_node_unavailable(node):
        "it can only run on node {node}, which isn't accepting jobs or no longer meets its requirements";
    KindUnsupported as kind_unsupported(kind): "no online node supports the job kind `{kind}`";
    ImageNotAllowed as image_not_allowed(image):
        "no online node allows the image {image}; see `relais start --images`. If a node's container engine isn't \
         working, the node rejects all images and logs the reason";
    ImageNotAllowedWithLabels as image_not_allowed_with_labels(labels): "no online node with {labels} allows its image";
    LabelMissing as label_missing(key, value): "no online node has label {key}={value}";
    LabelsMissing as labels_missing(labels): "no online node has all of the labels {labels}";
    HandlerNotIsolated as handler_not_isolated():
        "its queue needs isolation (`isolation=required`), but handlers run with their node's privileges; use a queue \
         with `trusted=true`";
    NoIsolatedNode as no_isolated_node():
        "its queue needs an isolated node (`isolation=required`), and no suitable one is online; start a node as root \
         with `--job-users`, or give the queue `trusted=true`";
    NoIsolatedNodeHasUser as no_isolated_node_has_user(user):
        "no suitable isolated node has {user}; see `relais start --job-users`";
    NoNodeHasUser as no_node_has_user(user): "no suitable online node has {user}; see `relais start --job-users`";
    TiedUser as tied_user(user): "the user `{user}`, which its queue is tied to";
    UntiedUser as untied_user(): "a user that is not tied to another queue";
    NodeLimitedToOtherQueues as node_limited_to_other_queues(node):
        "node {node} would be suitable, but its join token limits it to other queues";
    NodeReserved as node_reserved(node, label):
        "node {node} would be suitable, but it is reserved for work that requires the label {label}={node} or another \
         of its labels";
    NodesTooSmall as nodes_too_small(labels, required, largest):
        "no online node[ with {labels}] has {required}; the largest has {largest}";
    NoSingleNodeIsLargeEnough as no_single_node_is_large_enough(labels, required):
        "no single online node[ with {labels}] has {required}";
    ResourceMissing as resource_missing(labels, resource):
        "no online node[ with {labels}] has the resource `{resource}`; see `relais start --resource`";
    TooFewUnits as too_few_units(labels, required, largest):
        "no online node[ with {labels}] has {required}; the largest has {largest}";
    PoolTooSmall as pool_too_small(required, size): "it needs {required}, but the cluster's pool has {size}";
    OneUnit as one_unit(resource): "1 unit of resource `{resource}`";
    Units as units(amount, resource): "{amount} units of resource `{resource}`";
    Both as both(first, second): "{first} and {second}";

    // Why no node is free
    NoSlots as no_slots(): "no suitable node has any slots";
    SlotsInUse as slots_in_use(): "all suitable slots are in use";
    UnitsInUse as units_in_use(required, available): "it is waiting for {required} ({available} available now)";
    TooLittleFree as too_little_free(required, available):
        "no suitable node has {required} free; the most available on any node is {available}";
    NoSingleNodeIsFree as no_single_node_is_free(required): "no single suitable node has {required} free";
    CapacityReserved as capacity_reserved(required):
        "no suitable node has {required} free, apart from capacity reserved for waiting jobs";
    NodeKeptFree as node_kept_free(reason, node): "{reason}; node {node} is kept free for it";
    NodeKeptFreeForOther as node_kept_free_for_other(node):
        "node {node} is kept free for a larger job that is ahead of it";
    NodeHasRoom as node_has_room(): "a suitable node has room for it";

    // Alerts
    Late as late(state): "it should have succeeded by now, but is still {state}";
    MembersFailed as members_failed(failed, count, example, halt):
        "{failed} of {count} jobs failed[; example error: {example}][; {halt}]";
    EarlierJobsUnresolved as earlier_jobs_unresolved():
        "the most recent jobs have succeeded, but earlier ones still haven't";
    DuplicateJobs as duplicate_jobs(jobs): "check whether these jobs did their work twice: {jobs}";
    AndMore as and_more(list): "{list}, and more";
    RunsMissed as runs_missed(runs): "{runs} couldn't start on time, because the cluster was down or had no dispatcher";
    RunsMissedByRestore as runs_missed_by_restore(runs):
        "{runs} didn't start in the restored cluster; check whether the old cluster did this work after the backup \
         was taken";
    OneRun as one_run(time): "the run for {time}";
    RunsBetween as runs_between(count, first, last): "{count} runs between {first} and {last}";
    RunsUpTo as runs_up_to(count, last): "{count} runs up to {last}";
    EarlierRuns as earlier_runs(count): "{count} earlier runs";
    NoDispatcher as no_dispatcher(duration): "it had no dispatcher for {duration}, so no jobs were accepted or started";
    NodeDown as node_down(): "it is down or unreachable; its jobs are reassigned to other nodes where possible";
    NodeNotBack as node_not_back(time, node):
        "it shut down at {time} and hasn't come back. Start it, or run `relais node delete {node}` if it is \
         permanently gone";
    NodeNeverStarted as node_never_started(time, node):
        "it joined the cluster at {time} but never started. Start it, or run `relais node delete {node}` if it is \
         permanently gone";
    MergePending as merge_pending(reason):
        "{reason}. A merge is pending: any jobs that it accepted on its own won't appear here until it is back";

    // The shared alert of a group that has too many
    LatestFailure as latest_failure(work, event, reason): "most recently, {work} has {event}: {reason}";
    LatestDelay as latest_delay(work, reason): "most recently, {work} is late: {reason}";
    LatestApproval as latest_approval(work, params, reason):
        "most recently, {work} waits for an approval[, with {params}]: {reason}";
    RunOf as run_of(owner, time, params): "the run of {owner}[ for {time}][ with {params}]";
    NamedJob as named_job(name, queue): "job {name}[ of queue {queue}]";
    OnNode as on_node(work, node): "{work} on node {node}";
    StepOf as step_of(step, work): "step {step} of {work}";

    // Why an alert was closed
    Deleted as deleted(): "it was deleted";
    Removed as removed(): "it was removed";
    Paused as paused(): "it was paused";
    CancelledOrRejected as cancelled_or_rejected(): "it was cancelled or rejected";
    NodeRemoved as node_removed(): "its node was removed";
    ApprovalRejected as approval_rejected(): "its approval was rejected";
    ApprovalEnded as approval_ended(): "the approval is no longer pending";
    FailureOverridden as failure_overridden():
        "the failure was overridden by a result that arrived late, or by a merge after a network split";
    LateRunCancelled as late_run_cancelled(unresolved): "the late run was cancelled[; {unresolved}]";
    LaterRunSucceeded as later_run_succeeded(reason): "a later run succeeded, but {reason}";
    TimesWithoutSuccess as times_without_success(times, earlier, earlier_at_least):
        "these times still have no successful run: {times}[, and {earlier} earlier ones][, and at least \
         {earlier_at_least} earlier ones]";
    AlertExpired as alert_expired(jobs): "no new failures for three days; these jobs never succeeded: {jobs}";
    AlertExpiredWithUnlisted as alert_expired_with_unlisted(jobs):
        "no new failures for three days; these jobs never succeeded: [{jobs}, ]earlier jobs";
}
