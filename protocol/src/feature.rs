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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// An entry moves a limited number of jobs whose time has come, and the next entry continues.
    LimitedEntries,
    /// A wrong ledger time is corrected.
    ClockCorrection,
    /// The number of an attempt counts all attempts of its job.
    AllAttemptsNumbered,
    /// Jobs have files.
    Files,
    /// Nodes can be removed.
    NodeRemoval,
    /// There is an audit trail.
    AuditTrail,
    /// Tokens can be limited to queues.
    LimitedTokens,
    /// There are secrets, sealed values, connections and copy jobs.
    Documents,
    /// Jobs have checkpoints.
    JobCheckpoints,
    /// Placement passes over a whole class of jobs that fit nowhere.
    PlacementByClass,
    /// Values can have [added fields](crate::fields).
    AddedFields,
    /// A merge keeps the change that is later by the clock, and lists its conflicts.
    MergeByTime,
    /// A checkpoint that contains a secret is stored sealed.
    SealedCheckpoints,
    /// A secret can stand for a URL.
    SecretUrls,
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
    /// There are workflows, projects and the role `run`.
    Workflows,
    /// There are services, counted resources, images, health commands of nodes, and deadlines for drains.
    Services,
    /// External jobs can be tasks, have output, and end with a delay. The dispatcher lists their workers.
    Tasks,
    /// A queue can be deleted.
    DeletedQueues,
    /// A history that began with a takeover keeps its odd or even epochs after the merge.
    EpochsKeepTheirSide,
    /// A node can be worker-only: it never votes, and gets neither the journal nor the cluster's keys.
    WorkerOnlyNodes,
    /// Nodes tell each other their addresses and their links, and leases grow with the round trips.
    NetworkReports,
    /// Workflows have `shell`, `overlap`, `without_approval`, `recursive`, the condition `ran`, and webhooks with `if` and headers.
    WorkflowOptions,
    /// A container can have mounts and a size of `/dev/shm`, and can run the command of its image.
    ContainerOptions,
    /// A rejection has its own type of error, a purge leaves instances and scans alone, and the marks of copies hold nothing else.
    JobRoles,
    /// A step notes the executions that it builds on, and does not count if a merge replaces one of them.
    StepBases,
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
    /// Workflows call, follow and wait for each other. They have variables, dates, SQL, messages, incremental copies and large
    /// kept files.
    Pipelines,
    /// Tokens have grants, and people sign on. Queues have users and fair shares, and jobs can be debounced.
    Teams,
    /// One record ends many leases.
    JointLeaseEnds,
    /// A failure that an external worker reports at the timeout of its attempt counts as that timeout.
    ReportedTimeouts,
    /// The dispatcher keeps the leases of a request with an idempotency key for its repetition.
    RepeatedLeaseRequests,
    /// A retry waits for a node on which its job has not failed. Nodes can be suspended for a queue, and unfit ones have alerts.
    Fitness,
    /// The lease of an attempt grows with its age.
    GrownLeases,
    /// In a merge, successes and open work beat failures, and the state of a run or a group follows from its merged parts.
    MergeKeepsWork,
    /// The token of a request and the times of a backfill are checked again where they are committed.
    ChecksAtCommit,
    /// The receipt of a commit in a database belongs to the step of a run.
    StepReceipts,
    /// Nodes can be ephemeral, and the nodes that are lost together share one message.
    EphemeralNodes,
    /// An instance leaves the load balancer before it stops, and waits for the other instances to be ready.
    StopSequence,
    /// A job for every node has an outcome and an alert for each matching node.
    NodeOutcomes,
    /// An attempt records its CPU time and its peak memory.
    Usage,
    /// Incremental copies have named cursors, which can move with their run, and a lookback.
    Cursors,
    /// Followers and waits tell runs apart by period and parameters, and can be shifted and late.
    FollowedWork,
    /// A schedule can move a skipped date to a working day.
    MovedDates,
    /// Connections and SQL have a time zone.
    SqlTimeZones,
    /// Connections can have the type `mssql`.
    SqlServer,
    /// Loads read Excel workbooks.
    Workbooks,
    /// A job can name its files by the hash of their list.
    FileSets,
    /// A trial has its own children, and can go on from another run.
    Trials,
    /// Steps can take lists as parameters, read errors, choose tables, keep files when they fail, and list or delete files.
    StepData,
    /// The failure that an external worker reports can have a result.
    FailureResults,
    /// The role `admin` can be limited to queues, and the audit trail names the queues of a change.
    QueueAdmins,
    /// A run that waits for another team's workflow stays its own team's, and a new workflow inherits nothing from other queues.
    TeamsApart,
    /// A unique key can hold in one queue. A scheduled time whose key another job holds is skipped.
    KeyScopes,
    /// Each share has its own alerts, and the jobs of a debounce key are one piece of work.
    WorkByKey,
    /// Each person who signs in has one record, and a token names its creator.
    People,
    /// Idempotency keys are stored as hashes, in the order of their jobs. Their lifetime is a setting.
    HashedKeys,
    /// A waiting job can be started at once, or get another priority.
    JobChanges,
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
    /// A run locks the tables that it loads, and a cursor can move after a named step.
    TableLocks,
    /// Other nodes no longer trust a worker-only node, and its join token can limit the work that it receives.
    UntrustedWorkers,
    /// Several queues can have a cursor with the same name, and artifacts are marked if they contain a secret.
    Ownership,
    /// Short output is stored whole in its job's row, with its streams and times.
    InlineOutput,
    /// The names of steps can contain hyphens.
    HyphenatedSteps,
    /// Stored reasons and alert details use clearer wording.
    RewordedReasons,
}

impl Feature {
    /// Returns the first rules that have it.
    #[must_use]
    pub const fn rules(self) -> u16 {
        match self {
            Self::LimitedEntries
            | Self::ClockCorrection
            | Self::AllAttemptsNumbered
            | Self::Files
            | Self::NodeRemoval
            | Self::AuditTrail
            | Self::LimitedTokens
            | Self::Documents
            | Self::JobCheckpoints
            | Self::PlacementByClass => 5,
            Self::AddedFields
            | Self::MergeByTime
            | Self::SealedCheckpoints
            | Self::SecretUrls
            | Self::OwnDocuments
            | Self::StateRows
            | Self::ScheduleRuns
            | Self::Alerts
            | Self::GroupParents
            | Self::NodesKeptFree
            | Self::LossReasons
            | Self::Workflows
            | Self::Services
            | Self::Tasks
            | Self::DeletedQueues
            | Self::EpochsKeepTheirSide => 6,
            Self::WorkerOnlyNodes
            | Self::NetworkReports
            | Self::WorkflowOptions
            | Self::ContainerOptions
            | Self::JobRoles
            | Self::StepBases
            | Self::OrderedRuns
            | Self::Deploys
            | Self::AlertsByWork
            | Self::History
            | Self::Pipelines
            | Self::Teams
            | Self::JointLeaseEnds => 7,
            Self::ReportedTimeouts
            | Self::RepeatedLeaseRequests
            | Self::Fitness
            | Self::GrownLeases
            | Self::MergeKeepsWork
            | Self::ChecksAtCommit
            | Self::StepReceipts
            | Self::EphemeralNodes
            | Self::StopSequence
            | Self::NodeOutcomes
            | Self::Usage
            | Self::Cursors
            | Self::FollowedWork
            | Self::MovedDates
            | Self::SqlTimeZones
            | Self::SqlServer
            | Self::Workbooks
            | Self::FileSets
            | Self::Trials
            | Self::StepData
            | Self::FailureResults
            | Self::QueueAdmins
            | Self::TeamsApart
            | Self::KeyScopes
            | Self::WorkByKey
            | Self::People
            | Self::HashedKeys
            | Self::JobChanges => 8,
            Self::PausedAttempts
            | Self::BoundedDelays
            | Self::AtMostOnce
            | Self::MissingWork
            | Self::TableLocks
            | Self::UntrustedWorkers
            | Self::Ownership
            | Self::InlineOutput
            | Self::HyphenatedSteps
            | Self::RewordedReasons => 9,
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
