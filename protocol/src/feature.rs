//! The features that earlier versions lack. A cluster uses one only when all its nodes know it, and when it can't go back
//! to a version that does not.
//!
//! Each release has a number for its *rules*: version 0.10.0 has the rules 10. Every journal entry names the rules by which
//! it is applied, so replicas of different versions stay equal.

/// The rules of this version.
pub const RULES: u16 = 10;
/// The rules of the oldest version that works in one cluster with this one. The data of all versions opens.
pub const OLDEST_PEER_RULES: u16 = 9;

/// Something that an earlier version can't read, or does in another way.
///
/// A feature that only holds back new data can be deleted once [`OLDEST_PEER_RULES`] includes it. A feature that changes how an
/// entry is applied stays for good, because old entries are still replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// An entry moves a limited number of jobs whose time has come, and the next entry continues.
    LimitedEntries,
    /// A wrong ledger time is corrected.
    ClockCorrection,
    /// The number of an attempt counts all attempts of its job.
    AllAttemptsNumbered,
    /// Placement passes over a whole class of jobs that fit nowhere.
    PlacementByClass,
    /// Values can have [added fields](crate::fields).
    AddedFields,
    /// A merge keeps the change that is later by the clock, and lists its conflicts.
    MergeByTime,
    /// The cluster keeps its own state and the marks of copies in documents.
    OwnDocuments,
    /// The state of a job that has waited is a row of its own.
    StateRows,
    /// A schedule knows how its runs end. It can have an interval, hold a group, and let its runs wait for each other.
    ScheduleRuns,
    /// There are channels and alerts, and a cluster can be paused.
    Alerts,
    /// A job can depend on a group, and learns the ids of its parents.
    GroupParents,
    /// A node is kept free for a job that smaller ones would always overtake.
    NodesKeptFree,
    /// A lost attempt says whether its node has stopped, has restarted or was silent.
    LossReasons,
    /// External jobs can be tasks, have output, and end with a delay. The dispatcher lists their workers.
    Tasks,
    /// A history that began with a takeover keeps its odd or even epochs after the merge.
    EpochsKeepTheirSide,
    /// A rejection has its own type of error, a purge leaves instances and scans alone, and the marks of copies hold nothing else.
    JobRoles,
    /// A continued run obeys `overlap`, a backfill keeps its width after a cancel, and the runs of a deleted workflow are
    /// cancelled or still alert.
    OrderedRuns,
    /// A service has deploys, which are rolled back if they fail. It can report that it is ready, and go on while cut off.
    Deploys,
    /// An alert is about one piece of work, and its messages are grouped. There are dismissals, silences and PagerDuty.
    AlertsByWork,
    /// The dispatcher chooses what retention deletes. A run is deleted with its steps and leaves a summary, a step can be marked
    /// as done, and nodes search their output.
    History,
    /// Tokens have grants, and people sign on. Queues have users and fair shares, and jobs can be debounced.
    Teams,
    /// A failure that an external worker reports at the timeout of its attempt counts as that timeout.
    ReportedTimeouts,
    /// A retry waits for a node on which its job has not failed. Nodes can be suspended for a queue, and unfit ones have alerts.
    Fitness,
    /// In a merge, successes and open work beat failures, and the state of a run or a group follows from its merged parts.
    MergeKeepsWork,
    /// Nodes can be ephemeral, and the nodes that are lost together share one message.
    EphemeralNodes,
    /// An instance leaves the load balancer before it stops, and waits for the other instances to be ready.
    StopSequence,
    /// A job for every node has an outcome and an alert for each matching node.
    NodeOutcomes,
    /// Followers and waits tell runs apart by period and parameters, and can be shifted and late.
    FollowedWork,
    /// A job can name its files by the hash of their list.
    FileSets,
    /// The role `admin` can be limited to queues, and the audit trail names the queues of a change.
    QueueAdmins,
    /// A run that waits for another team's workflow stays its own team's, and a new workflow inherits nothing from other queues.
    TeamsApart,
    /// A unique key can hold in one queue. A scheduled time whose key another job holds is skipped.
    KeyScopes,
    /// Each share has its own alerts, and the jobs of a debounce key are one piece of work.
    WorkByKey,
    /// Idempotency keys are stored as hashes, in the order of their jobs. Their lifetime is a setting.
    HashedKeys,
    /// A node that goes offline keeps its attempts until the dispatcher reassigns them one by one. After a failover, a node gets
    /// jobs only once it has reported to the new dispatcher.
    PausedAttempts,
    /// Without evidence against a node, probation and the wait for another node delay a job by 30 seconds at most. A poll for a
    /// file is no failure.
    BoundedDelays,
    /// A job that failed because its attempt was lost still accepts that attempt's result. At-most-once work doesn't start
    /// while the other side of a split may start it too, or if the cluster before a restore may have run it.
    AtMostOnce,
    /// Alerts cover missed runs, every late run, each call of a task, absent nodes and broken channels. A reinstalled node keeps
    /// its overrides, and a scheduled job may take no slot.
    MissingWork,
    /// Other nodes no longer trust a worker-only node, and its join token can limit the work that it receives.
    UntrustedWorkers,
    /// Stored reasons and alert details use clearer wording.
    RewordedReasons,
    /// Reasons are stored as [codes](crate::reason) instead of sentences.
    ReasonCodes,
    /// An attempt that nothing could replace outlives its lease. A split pair holds back all shared work, silence doesn't time an
    /// external attempt out, and a stopping node starts work that can run nowhere else.
    UndisturbedAttempts,
    /// A failure inside a pipe fails its script, values are escaped in the text of a form or an XML body, a cursor
    /// waits for the steps that use its data, and a new database connection uses the server's time zone.
    SafeSteps,
    /// Revoking the last API token doesn't turn authentication off.
    StaysClosed,
    /// A grant can have the role `operate`.
    OperateRole,
    /// An external job names its secrets beside its payload. A secret or connection reaches a reserved node only through its
    /// own labels, a node remembers its join token, and a cluster with teams has no definition without a scope.
    ClosedAccess,
    /// A run knows the version of the file that started it, and its copies record the versions that they read.
    FileVersions,
    /// Without an artifact store, a large artifact stays on the node that made it.
    NodeArtifacts,
    /// A workflow or a schedule can be renamed, and the alert about a rollback stays open until a deploy succeeds.
    SafeDeploys,
    /// Schedules without a success, expiring credentials and stuck queues have alerts. The definitions of a queue share their
    /// messages, and only the cluster's channels hear about a broken channel.
    Checkups,
    /// External jobs have namespaces, and a task's keys apply to that task alone. A worker can outlast a timeout, report a lost
    /// attempt or decline a job. A draining instance gives up its place, a share can be paused, and a job can be rescheduled.
    IsolatedTasks,
    /// A database connection can have an outbox table.
    Outboxes,
    /// The idempotency key of a trigger applies to a schedule's job, as it does to a workflow's run.
    KeyedTriggers,
}

impl Feature {
    /// Returns the first rules that have it.
    #[must_use]
    pub const fn rules(self) -> u16 {
        match self {
            Self::LimitedEntries | Self::ClockCorrection | Self::AllAttemptsNumbered | Self::PlacementByClass => 5,
            Self::AddedFields
            | Self::MergeByTime
            | Self::OwnDocuments
            | Self::StateRows
            | Self::ScheduleRuns
            | Self::Alerts
            | Self::GroupParents
            | Self::NodesKeptFree
            | Self::LossReasons
            | Self::Tasks
            | Self::EpochsKeepTheirSide => 6,
            Self::JobRoles | Self::OrderedRuns | Self::Deploys | Self::AlertsByWork | Self::History | Self::Teams => 7,
            Self::ReportedTimeouts
            | Self::Fitness
            | Self::MergeKeepsWork
            | Self::EphemeralNodes
            | Self::StopSequence
            | Self::NodeOutcomes
            | Self::FollowedWork
            | Self::FileSets
            | Self::QueueAdmins
            | Self::TeamsApart
            | Self::KeyScopes
            | Self::WorkByKey
            | Self::HashedKeys => 8,
            Self::PausedAttempts
            | Self::BoundedDelays
            | Self::AtMostOnce
            | Self::MissingWork
            | Self::UntrustedWorkers
            | Self::RewordedReasons => 9,
            Self::ReasonCodes
            | Self::UndisturbedAttempts
            | Self::SafeSteps
            | Self::StaysClosed
            | Self::OperateRole
            | Self::ClosedAccess
            | Self::FileVersions
            | Self::NodeArtifacts
            | Self::SafeDeploys
            | Self::Checkups
            | Self::IsolatedTasks
            | Self::Outboxes
            | Self::KeyedTriggers => 10,
        }
    }

    /// Returns whether these rules have it.
    #[must_use]
    pub const fn is_in(self, rules: u16) -> bool {
        rules >= self.rules()
    }

    /// Returns the newer of two features.
    pub(crate) fn newer(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter().chain(other).max_by_key(|feature| feature.rules())
    }
}

/// Returns the newest rules that a version of the software shares with this one. A node that has not reported its version
/// yet has an empty one.
#[must_use]
pub fn rules_of(version: &str) -> u16 {
    let minor = version.strip_prefix("0.").and_then(|rest| rest.split('.').next()?.parse().ok());
    minor.map_or(RULES, |minor: u16| minor.min(RULES))
}

/// Returns the first version of the software that has these rules.
#[must_use]
pub fn version_of(rules: u16) -> String {
    format!("0.{rules}.0")
}

/// Says why a node of this version can't be part of a cluster that uses these rules. The text follows the node's name.
#[must_use]
pub fn too_old(version: &str, rules: u16) -> Option<String> {
    let rules = rules.max(OLDEST_PEER_RULES);
    (rules_of(version) < rules).then(|| {
        let needed = version_of(rules);
        format!(
            "runs relais {version}, which can't read this cluster's data; install relais {needed} or later, and restart the \
             node"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_follow_from_the_version() {
        assert_eq!(version_of(RULES), env!("CARGO_PKG_VERSION"));
        assert_eq!(["0.1.0", "0.5.0", "0.5.3", "0.99.0", "1.0.0", ""].map(rules_of), [1, 5, 5, RULES, RULES, RULES]);
    }
}
