//! Who may use each route. This is written apart from the table of routes, so that a mistake there shows.

/// How the queues of a token count for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The route is about no queue.
    Cluster,
    /// It leaves out what belongs to other queues.
    Filtered,
    /// The token needs the queues of the object in the path or in the body.
    Object,
    /// A token that is limited to queues is refused.
    AllQueues,
}

/// The role of a request without a token.
pub(super) const NOBODY: &str = "nobody";
pub(super) const ANYBODY: &[&str] = &[NOBODY, "work", "read", "run", "operate", "submit", "admin"];
const ALL: &[&str] = &["work", "read", "run", "operate", "submit", "admin"];
const READERS: &[&str] = &["read", "run", "operate", "submit", "admin"];
const WORKERS: &[&str] = &["work", "submit", "admin"];
const RUNNERS: &[&str] = &["run", "operate", "submit", "admin"];
const OPERATORS: &[&str] = &["operate", "submit", "admin"];
const SUBMITTERS: &[&str] = &["submit", "admin"];
const ADMINS: &[&str] = &["admin"];

/// The roles, the scope, and the ids of the routes. The tests ask as the node's own user, who needs no token for the metrics.
pub(super) const EXPECTED: &[(&[&str], Scope, &str)] = &[
    (ANYBODY, Scope::Cluster, "showAuthority live ready page description docs problems serviceIsHere callHook"),
    (&[NOBODY, "read", "run", "operate", "submit", "admin"], Scope::AllQueues, "metrics"),
    (ANYBODY, Scope::Cluster, "showLoginOffer startLogin logIn startDeviceLogin logInDevice"),
    (ADMINS, Scope::AllQueues, "showSignOn setSignOn removeSignOn deleteNode"),
    (ALL, Scope::Cluster, "listNodes version showMe logOut"),
    (READERS, Scope::Cluster, "showNode showCluster showHistory showCertificates showJournal previewSchedule"),
    (READERS, Scope::Filtered, "listSecrets listConnections showConnection listChannels showChannel"),
    (
        READERS,
        Scope::Filtered,
        "listAlerts showAlert listSilences listFailovers listEvents listJobs searchLogs countJobs listCursors \
         listFailures listQueues listSchedules listWorkers listServices listWorkflows listRuns listRunHistory showWorkflowSource",
    ),
    (
        READERS,
        Scope::Object,
        "showJob showLogs listJobEvents showResult explainJob showGroup showQueue showSchedule listFirings \
         showService listDeploys showWorkflow showRun showRunSource showCursor",
    ),
    (WORKERS, Scope::Filtered, "batchLeases"),
    (WORKERS, Scope::Object, "leaseJobs beatLease completeLease failLease releaseLease"),
    (RUNNERS, Scope::Object, "listKeptFiles downloadKeptFile"),
    (RUNNERS, Scope::Filtered, "continueRuns"),
    (RUNNERS, Scope::Object, "runWorkflow backfillWorkflow approveStep rejectStep cancelRun continueRun previewRetry"),
    (SUBMITTERS, Scope::Filtered, "export"),
    (SUBMITTERS, Scope::Filtered, "findMissingFiles storeFiles readFiles"),
    (OPERATORS, Scope::Filtered, "retryJobs dismissAlerts setSilence liftSilence"),
    (
        OPERATORS,
        Scope::Object,
        "retryJob triggerSchedule pauseSchedule resumeSchedule restartService pauseWorkflow resumeWorkflow",
    ),
    (SUBMITTERS, Scope::Filtered, "submitBatch cancelJobs deleteJobs"),
    (
        SUBMITTERS,
        Scope::Object,
        "submitJob cloneJob startJob updateJob deleteJob cancelJob cancelGroup setSchedule changeSchedule removeSchedule \
         setService changeService removeService rollBackService startService stopService setWorkflow removeWorkflow \
         tryWorkflow previewTrial markStepsDone apply setCursor resetCursor deleteCursor",
    ),
    (
        ADMINS,
        Scope::AllQueues,
        "setNode drainNode undrainNode drillNode removeNode handOver rotateAuthority finishUpgrade \
         showSettings changeSettings recoverCluster backUp rotateSecretKey",
    ),
    (
        ADMINS,
        Scope::Filtered,
        "listTokens makeToken revokeToken listLogins revokeLogins listAudit setSecret limitSecret deleteSecret \
         setConnection deleteConnection setChannel deleteChannel testChannel",
    ),
    (ADMINS, Scope::Object, "setQueue changeQueue removeQueue pauseQueue resumeQueue purgeQueue"),
];

/// The routes of jobs that the roles `run` and `operate` may use if the job is a run.
pub(super) const FOR_RUNS: [&str; 2] = ["cancelJob", "retryJob"];
