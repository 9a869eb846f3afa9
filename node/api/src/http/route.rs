//! The routes of the API: which route a method and a path select, and what each route requires.
//!
//! Verbs such as `:cancel` are part of the last path segment, so paths are matched here and not by actix patterns.

use crate::http::problem::{Problem, ProblemKind};
use std::borrow::Cow;

/// A route with the parameters from its path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    Page(PageFile),
    Live,
    Ready,
    Metrics,
    Version,
    OpenApi,
    Docs,
    Problems,
    Submit,
    SubmitBatch,
    Jobs,
    JobCount,
    JobsCancel,
    JobsRetry,
    Job(String),
    JobDelete(String),
    JobCancel(String),
    JobRetry(String),
    JobClone(String),
    JobLogs(String),
    JobExplain(String),
    JobEvents(String),
    JobResult(String),
    Events,
    AuditTrail,
    Group(String),
    GroupCancel(String),
    Nodes,
    Node(String),
    NodeUpdate(String),
    NodeDrain(String, bool),
    NodeDrill(String),
    NodeRemove(String),
    Cluster,
    Authority,
    Failovers,
    History,
    Handover,
    Certificates,
    CaRotation,
    UpgradeFinish,
    Settings,
    SettingsUpdate,
    Journal,
    Recover,
    Backup,
    Tokens,
    TokenCreate,
    TokenRevoke(String),
    Queues,
    Queue(String),
    QueueUpdate(String),
    QueuePause(String, bool),
    QueuePurge(String),
    Schedules,
    SchedulePreview,
    Schedule(String),
    SchedulePut(String),
    ScheduleDelete(String),
    ScheduleTrigger(String),
    SchedulePause(String, bool),
    ScheduleFirings(String),
    Lease,
    LeaseAction(String, LeaseAction),
    Secrets,
    SecretPut(String),
    SecretDelete(String),
    KeyRotation,
    Connections,
    Connection(String),
    ConnectionPut(String),
    ConnectionDelete(String),
}

/// An action on a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// The worker is still running the job.
    Heartbeat,
    /// The job succeeded.
    Complete,
    /// The job failed.
    Fail,
    /// The worker returns the job, so that another worker can run it.
    Release,
}

impl LeaseAction {
    /// Parses the action from the last path segment.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        match word {
            "heartbeat" => Some(Self::Heartbeat),
            "complete" => Some(Self::Complete),
            "fail" => Some(Self::Fail),
            "release" => Some(Self::Release),
            _ => None,
        }
    }
}

/// The views with their own address, besides the overview.
const VIEWS: [&str; 7] = ["nodes", "jobs", "queues", "schedules", "failovers", "audit", "submit"];

/// A part of the web page that a path selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PageFile {
    /// The document. Holds the number of folders between it and the root.
    Document(usize),
    /// A file, by its name in the document.
    Asset(String),
}

impl PageFile {
    /// Parses path segments. Returns `None` if they are not part of the page.
    pub(crate) fn of(parts: &[&str]) -> Option<Self> {
        match parts {
            [""] => Some(Self::Document(0)),
            [view] if VIEWS.contains(view) => Some(Self::Document(0)),
            ["jobs" | "nodes", name] if !name.is_empty() => Some(Self::Document(1)),
            ["assets", name] => Some(Self::Asset((*name).to_owned())),
            _ => None,
        }
    }
}

/// Why no route matches a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RouteError {
    /// No route has this path.
    NotFound,
    /// The path exists, but not with this method. Holds the methods that it has, for the `Allow` header.
    MethodNotAllowed(String),
}

impl RouteError {
    /// The problem document for a request with this method and path.
    pub(crate) fn problem(self, method: &str, path: &str) -> Problem {
        match self {
            Self::NotFound => Problem::new(
                ProblemKind::NoSuchRoute,
                format!("there is no route {path}; API paths begin with /v1, for example /v1/jobs"),
            ),
            Self::MethodNotAllowed(methods) => {
                let detail = format!("{path} does not support {method}; use {methods}");
                Problem::new(ProblemKind::MethodNotAllowed, detail).allow(methods)
            }
        }
    }
}

/// The permission that a caller needs for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Permission {
    /// None, not even a token.
    None,
    /// Read access; none for requests from this machine.
    Metrics,
    /// Read access.
    Read,
    /// Permission to submit and change jobs.
    Submit,
    /// Admin access.
    Admin,
}

/// What a token that is limited to queues may do with a route.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum QueueAccess<'a> {
    /// The same as any token: the route has nothing about single jobs.
    NoJobs,
    /// Use it for this job, group, schedule or queue, if it belongs to one of its queues.
    Job(&'a mut String),
    Group(&'a str),
    Schedule(&'a str),
    Queue(&'a str),
    /// Use it for its queues: the handler leaves out or refuses all others.
    Filtered,
    /// Nothing.
    Refused,
}

/// The number of routes; the size of tables with one row per route.
pub(crate) const ROUTES: usize = 72;

impl Route {
    /// Finds the route of a request. `HEAD` counts as `GET`.
    pub(crate) fn of(method: &str, path: &str) -> Result<Self, RouteError> {
        let method = if method == "HEAD" { "GET" } else { method };
        let path = path.strip_prefix('/').ok_or(RouteError::NotFound)?;
        let parts: Option<Vec<Cow<'_, str>>> = path.split('/').map(percent_decoded).collect();
        let parts = parts.ok_or(RouteError::NotFound)?;
        let parts: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
        match parts.as_slice() {
            ["livez"] => match_method(method, [("GET", Self::Live)]),
            ["readyz"] => match_method(method, [("GET", Self::Ready)]),
            ["metrics"] => match_method(method, [("GET", Self::Metrics)]),
            ["v1", rest @ ..] => Self::of_v1(method, rest),
            other => match_method(method, [("GET", Self::Page(PageFile::of(other).ok_or(RouteError::NotFound)?))]),
        }
    }

    fn of_v1(method: &str, parts: &[&str]) -> Result<Self, RouteError> {
        match parts {
            ["openapi.json"] => match_method(method, [("GET", Self::OpenApi)]),
            ["docs"] => match_method(method, [("GET", Self::Docs)]),
            ["problems"] => match_method(method, [("GET", Self::Problems)]),
            ["version"] => match_method(method, [("GET", Self::Version)]),
            ["jobs"] => match_method(method, [("GET", Self::Jobs), ("POST", Self::Submit)]),
            ["jobs:batch"] => match_method(method, [("POST", Self::SubmitBatch)]),
            ["jobs:cancel"] => match_method(method, [("POST", Self::JobsCancel)]),
            ["jobs:retry"] => match_method(method, [("POST", Self::JobsRetry)]),
            ["jobs:count"] => match_method(method, [("GET", Self::JobCount)]),
            ["jobs", name, rest @ ..] if !name.is_empty() => Self::of_job(method, name, rest),
            ["groups", id] if !id.is_empty() => match id.rsplit_once(':') {
                Some((id, "cancel")) => match_method(method, [("POST", Self::GroupCancel(id.to_owned()))]),
                Some(_) => Err(RouteError::NotFound),
                None => match_method(method, [("GET", Self::Group((*id).to_owned()))]),
            },
            ["nodes"] => match_method(method, [("GET", Self::Nodes)]),
            ["nodes", name] if !name.is_empty() => match name.rsplit_once(':') {
                Some((name, "drain")) => match_method(method, [("POST", Self::NodeDrain(name.to_owned(), true))]),
                Some((name, "undrain")) => match_method(method, [("POST", Self::NodeDrain(name.to_owned(), false))]),
                Some((name, "drill")) => match_method(method, [("POST", Self::NodeDrill(name.to_owned()))]),
                Some((name, "remove")) => match_method(method, [("POST", Self::NodeRemove(name.to_owned()))]),
                Some(_) => Err(RouteError::NotFound),
                None => {
                    let name = || (*name).to_owned();
                    let all = [
                        ("GET", Self::Node(name())),
                        ("PATCH", Self::NodeUpdate(name())),
                        ("DELETE", Self::NodeRemove(name())),
                    ];
                    match_method(method, all)
                }
            },
            ["queues"] => match_method(method, [("GET", Self::Queues)]),
            ["queues", name] if !name.is_empty() => match name.rsplit_once(':') {
                Some((name, "pause")) => match_method(method, [("POST", Self::QueuePause(name.to_owned(), true))]),
                Some((name, "resume")) => match_method(method, [("POST", Self::QueuePause(name.to_owned(), false))]),
                Some((name, "purge")) => match_method(method, [("POST", Self::QueuePurge(name.to_owned()))]),
                Some(_) => Err(RouteError::NotFound),
                None => {
                    let name = || (*name).to_owned();
                    match_method(method, [("GET", Self::Queue(name())), ("PUT", Self::QueueUpdate(name()))])
                }
            },
            ["events"] => match_method(method, [("GET", Self::Events)]),
            ["audit"] => match_method(method, [("GET", Self::AuditTrail)]),
            ["history"] => match_method(method, [("GET", Self::History)]),
            ["cluster"] => match_method(method, [("GET", Self::Cluster)]),
            ["cluster", "ca"] => match_method(method, [("GET", Self::Authority)]),
            ["cluster", "failovers"] => match_method(method, [("GET", Self::Failovers)]),
            ["cluster", "settings"] => match_method(method, [("GET", Self::Settings), ("PATCH", Self::SettingsUpdate)]),
            ["cluster", "journal"] => match_method(method, [("GET", Self::Journal)]),
            ["cluster", "certificates"] => match_method(method, [("GET", Self::Certificates)]),
            ["cluster:rotate-ca"] => match_method(method, [("POST", Self::CaRotation)]),
            ["cluster:finish-upgrade"] => match_method(method, [("POST", Self::UpgradeFinish)]),
            ["cluster:recover"] => match_method(method, [("POST", Self::Recover)]),
            ["cluster:handover"] => match_method(method, [("POST", Self::Handover)]),
            ["backup"] => match_method(method, [("POST", Self::Backup)]),
            ["tokens"] => match_method(method, [("GET", Self::Tokens), ("POST", Self::TokenCreate)]),
            ["tokens", id] if !id.is_empty() => match_method(method, [("DELETE", Self::TokenRevoke((*id).to_owned()))]),
            ["secrets"] => match_method(method, [("GET", Self::Secrets)]),
            ["secrets:rotate-key"] => match_method(method, [("POST", Self::KeyRotation)]),
            ["secrets", name] if !name.is_empty() => {
                let name = || (*name).to_owned();
                match_method(method, [("PUT", Self::SecretPut(name())), ("DELETE", Self::SecretDelete(name()))])
            }
            ["connections"] => match_method(method, [("GET", Self::Connections)]),
            ["connections", name] if !name.is_empty() => {
                let name = || (*name).to_owned();
                let all = [
                    ("GET", Self::Connection(name())),
                    ("PUT", Self::ConnectionPut(name())),
                    ("DELETE", Self::ConnectionDelete(name())),
                ];
                match_method(method, all)
            }
            ["leases"] => match_method(method, [("POST", Self::Lease)]),
            ["leases", name] => match name.rsplit_once(':').map(|(id, word)| (id, LeaseAction::parse(word))) {
                Some((id, Some(verb))) => match_method(method, [("POST", Self::LeaseAction(id.to_owned(), verb))]),
                _ => Err(RouteError::NotFound),
            },
            ["schedules"] => match_method(method, [("GET", Self::Schedules)]),
            ["schedules:preview"] => match_method(method, [("POST", Self::SchedulePreview)]),
            ["schedules", name, rest @ ..] if !name.is_empty() => Self::of_schedule(method, name, rest),
            _ => Err(RouteError::NotFound),
        }
    }

    fn of_schedule(method: &str, name: &str, rest: &[&str]) -> Result<Self, RouteError> {
        let own = || name.to_owned();
        match (name.rsplit_once(':'), rest) {
            (Some((name, "trigger")), []) => match_method(method, [("POST", Self::ScheduleTrigger(name.to_owned()))]),
            (Some((name, "pause")), []) => match_method(method, [("POST", Self::SchedulePause(name.to_owned(), true))]),
            (Some((name, "resume")), []) => {
                match_method(method, [("POST", Self::SchedulePause(name.to_owned(), false))])
            }
            (None, []) => {
                let all = [
                    ("GET", Self::Schedule(own())),
                    ("PUT", Self::SchedulePut(own())),
                    ("DELETE", Self::ScheduleDelete(own())),
                ];
                match_method(method, all)
            }
            (None, ["firings"]) => match_method(method, [("GET", Self::ScheduleFirings(own()))]),
            _ => Err(RouteError::NotFound),
        }
    }

    fn of_job(method: &str, name: &str, rest: &[&str]) -> Result<Self, RouteError> {
        let id = || name.to_owned();
        match (name.rsplit_once(':'), rest) {
            (Some((id, "cancel")), []) => match_method(method, [("POST", Self::JobCancel(id.to_owned()))]),
            (Some((id, "retry")), []) => match_method(method, [("POST", Self::JobRetry(id.to_owned()))]),
            (Some((id, "clone")), []) => match_method(method, [("POST", Self::JobClone(id.to_owned()))]),
            (None, []) => match_method(method, [("GET", Self::Job(id())), ("DELETE", Self::JobDelete(id()))]),
            (None, ["logs"]) => match_method(method, [("GET", Self::JobLogs(id()))]),
            (None, ["events"]) => match_method(method, [("GET", Self::JobEvents(id()))]),
            (None, ["result"]) => match_method(method, [("GET", Self::JobResult(id()))]),
            (None, ["explain"]) => match_method(method, [("GET", Self::JobExplain(id()))]),
            _ => Err(RouteError::NotFound),
        }
    }

    /// The permission that the route needs.
    pub(crate) fn permission(&self) -> Permission {
        match self {
            Self::Page(_) | Self::Live | Self::Ready | Self::Authority => Permission::None,
            Self::OpenApi | Self::Docs | Self::Problems => Permission::None,
            Self::Metrics => Permission::Metrics,
            Self::Secrets | Self::Connections | Self::Connection(_) => Permission::Read,
            Self::ConnectionPut(_) | Self::ConnectionDelete(_) => Permission::Admin,
            Self::SecretPut(_) | Self::SecretDelete(_) | Self::KeyRotation => Permission::Admin,
            Self::JobEvents(_) | Self::JobResult(_) | Self::Group(_) | Self::Events => Permission::Read,
            Self::Version | Self::Jobs | Self::JobCount | Self::Job(_) | Self::JobLogs(_) | Self::JobExplain(_) => {
                Permission::Read
            }
            Self::Queues | Self::Queue(_) => Permission::Read,
            Self::QueueUpdate(_) | Self::QueuePause(..) | Self::QueuePurge(_) => Permission::Admin,
            Self::Nodes | Self::Node(_) | Self::Cluster | Self::Failovers | Self::History | Self::Journal => {
                Permission::Read
            }
            Self::Certificates => Permission::Read,
            Self::JobsCancel | Self::JobsRetry | Self::JobClone(_) | Self::GroupCancel(_) => Permission::Submit,
            Self::Schedules | Self::SchedulePreview | Self::Schedule(_) | Self::ScheduleFirings(_) => Permission::Read,
            Self::SchedulePut(_) | Self::ScheduleDelete(_) | Self::ScheduleTrigger(_) => Permission::Submit,
            Self::SchedulePause(..) | Self::Lease | Self::LeaseAction(..) => Permission::Submit,
            Self::Submit | Self::SubmitBatch | Self::JobDelete(_) | Self::JobCancel(_) | Self::JobRetry(_) => {
                Permission::Submit
            }
            Self::NodeUpdate(_) | Self::NodeDrain(..) | Self::NodeDrill(_) | Self::NodeRemove(_) => Permission::Admin,
            Self::Handover | Self::CaRotation | Self::UpgradeFinish | Self::Backup => Permission::Admin,
            Self::Settings | Self::SettingsUpdate | Self::Recover => Permission::Admin,
            Self::Tokens | Self::TokenCreate | Self::TokenRevoke(_) | Self::AuditTrail => Permission::Admin,
        }
    }

    /// What a token that is limited to queues may do with the route. The id of a job may be replaced by the full one.
    pub(crate) fn queue_access(&mut self) -> QueueAccess<'_> {
        match self {
            Self::Page(_) | Self::Live | Self::Ready | Self::Version => QueueAccess::NoJobs,
            Self::OpenApi | Self::Docs | Self::Problems | Self::SchedulePreview => QueueAccess::NoJobs,
            Self::Cluster | Self::Nodes | Self::Node(_) | Self::History | Self::Journal => QueueAccess::NoJobs,
            Self::Authority | Self::Certificates => QueueAccess::NoJobs,
            Self::Job(id) | Self::JobDelete(id) | Self::JobCancel(id) | Self::JobRetry(id) => QueueAccess::Job(id),
            Self::JobLogs(id) | Self::JobEvents(id) | Self::JobResult(id) | Self::JobExplain(id) => {
                QueueAccess::Job(id)
            }
            Self::JobClone(id) | Self::LeaseAction(id, _) => QueueAccess::Job(id),
            Self::Group(id) | Self::GroupCancel(id) => QueueAccess::Group(id),
            Self::Schedule(name) | Self::ScheduleDelete(name) | Self::ScheduleTrigger(name) => {
                QueueAccess::Schedule(name)
            }
            Self::SchedulePut(name) | Self::SchedulePause(name, _) | Self::ScheduleFirings(name) => {
                QueueAccess::Schedule(name)
            }
            Self::Queue(name) => QueueAccess::Queue(name),
            Self::Secrets | Self::SecretPut(_) | Self::SecretDelete(_) | Self::KeyRotation => QueueAccess::Refused,
            Self::Connections | Self::Connection(_) | Self::ConnectionPut(_) | Self::ConnectionDelete(_) => {
                QueueAccess::Refused
            }
            Self::Submit | Self::SubmitBatch | Self::Lease => QueueAccess::Filtered,
            Self::Jobs | Self::JobCount | Self::JobsCancel | Self::JobsRetry => QueueAccess::Filtered,
            Self::Queues | Self::Schedules | Self::Events | Self::Failovers => QueueAccess::Filtered,
            Self::Metrics | Self::Settings | Self::SettingsUpdate | Self::Handover | Self::Recover => {
                QueueAccess::Refused
            }
            Self::NodeUpdate(_) | Self::NodeDrain(..) | Self::NodeDrill(_) | Self::NodeRemove(_) => {
                QueueAccess::Refused
            }
            Self::CaRotation | Self::UpgradeFinish | Self::Backup => QueueAccess::Refused,
            Self::QueueUpdate(_) | Self::QueuePause(..) | Self::QueuePurge(_) => QueueAccess::Refused,
            Self::Tokens | Self::TokenCreate | Self::TokenRevoke(_) | Self::AuditTrail => QueueAccess::Refused,
        }
    }

    /// Returns whether a successful request comes into the audit trail. Jobs themselves show who submitted them.
    pub(crate) fn is_audited(&self, method: &str) -> bool {
        !["GET", "HEAD"].contains(&method)
            && !matches!(
                self,
                Self::Submit
                    | Self::SubmitBatch
                    | Self::JobClone(_)
                    | Self::Lease
                    | Self::LeaseAction(..)
                    | Self::SchedulePreview
            )
    }

    /// The row of the route in tables of [`ROUTES`] rows, and its `route` label in the metrics.
    pub(crate) fn metrics_label(&self) -> (usize, &'static str) {
        match self {
            Self::Page(_) => (0, "/"),
            Self::Live => (1, "/livez"),
            Self::Ready => (2, "/readyz"),
            Self::Metrics => (3, "/metrics"),
            Self::Version => (4, "/v1/version"),
            Self::OpenApi => (51, "/v1/openapi.json"),
            Self::Docs => (52, "/v1/docs"),
            Self::Problems => (53, "/v1/problems"),
            Self::Submit => (5, "POST /v1/jobs"),
            Self::SubmitBatch => (6, "/v1/jobs:batch"),
            Self::Jobs => (7, "/v1/jobs"),
            Self::JobCount => (8, "/v1/jobs:count"),
            Self::Job(_) => (9, "/v1/jobs/{id}"),
            Self::JobDelete(_) => (10, "DELETE /v1/jobs/{id}"),
            Self::JobCancel(_) => (11, "/v1/jobs/{id}:cancel"),
            Self::JobRetry(_) => (12, "/v1/jobs/{id}:retry"),
            Self::JobClone(_) => (71, "/v1/jobs/{id}:clone"),
            Self::JobLogs(_) => (13, "/v1/jobs/{id}/logs"),
            Self::JobEvents(_) => (43, "/v1/jobs/{id}/events"),
            Self::JobResult(_) => (44, "/v1/jobs/{id}/result"),
            Self::Events => (45, "/v1/events"),
            Self::AuditTrail => (60, "/v1/audit"),
            Self::Group(_) => (49, "/v1/groups/{id}"),
            Self::GroupCancel(_) => (50, "/v1/groups/{id}:cancel"),
            Self::JobExplain(_) => (14, "/v1/jobs/{id}/explain"),
            Self::Nodes => (15, "/v1/nodes"),
            Self::Node(_) => (16, "/v1/nodes/{name}"),
            Self::NodeUpdate(_) => (48, "PATCH /v1/nodes/{name}"),
            Self::NodeDrain(..) => (17, "/v1/nodes/{name}:drain"),
            Self::Cluster => (18, "/v1/cluster"),
            Self::Authority => (59, "/v1/cluster/ca"),
            Self::Failovers => (19, "/v1/cluster/failovers"),
            Self::History => (54, "/v1/history"),
            Self::Handover => (20, "/v1/cluster:handover"),
            Self::Certificates => (57, "/v1/cluster/certificates"),
            Self::CaRotation => (58, "/v1/cluster:rotate-ca"),
            Self::UpgradeFinish => (66, "/v1/cluster:finish-upgrade"),
            Self::Tokens => (21, "/v1/tokens"),
            Self::TokenCreate => (22, "POST /v1/tokens"),
            Self::TokenRevoke(_) => (23, "/v1/tokens/{id}"),
            Self::Settings => (24, "/v1/cluster/settings"),
            Self::SettingsUpdate => (25, "PATCH /v1/cluster/settings"),
            Self::NodeDrill(_) => (28, "/v1/nodes/{name}:drill"),
            Self::NodeRemove(_) => (56, "/v1/nodes/{name}:remove"),
            Self::Journal => (26, "/v1/cluster/journal"),
            Self::JobsCancel => (34, "/v1/jobs:cancel"),
            Self::JobsRetry => (35, "/v1/jobs:retry"),
            Self::Recover => (27, "/v1/cluster:recover"),
            Self::Backup => (61, "/v1/backup"),
            Self::Queues => (29, "/v1/queues"),
            Self::Queue(_) => (30, "/v1/queues/{name}"),
            Self::QueueUpdate(_) => (31, "PUT /v1/queues/{name}"),
            Self::QueuePause(..) => (32, "/v1/queues/{name}:pause"),
            Self::QueuePurge(_) => (33, "/v1/queues/{name}:purge"),
            Self::Schedules => (36, "/v1/schedules"),
            Self::SchedulePreview => (55, "/v1/schedules:preview"),
            Self::Schedule(_) => (37, "/v1/schedules/{name}"),
            Self::SchedulePut(_) => (38, "PUT /v1/schedules/{name}"),
            Self::ScheduleDelete(_) => (39, "DELETE /v1/schedules/{name}"),
            Self::ScheduleTrigger(_) => (40, "/v1/schedules/{name}:trigger"),
            Self::SchedulePause(..) => (41, "/v1/schedules/{name}:pause"),
            Self::Secrets => (62, "/v1/secrets"),
            Self::SecretPut(_) => (63, "PUT /v1/secrets/{name}"),
            Self::SecretDelete(_) => (64, "DELETE /v1/secrets/{name}"),
            Self::KeyRotation => (65, "/v1/secrets:rotate-key"),
            Self::Connections => (70, "/v1/connections"),
            Self::Connection(_) => (67, "/v1/connections/{name}"),
            Self::ConnectionPut(_) => (68, "PUT /v1/connections/{name}"),
            Self::ConnectionDelete(_) => (69, "DELETE /v1/connections/{name}"),
            Self::Lease => (46, "/v1/leases"),
            Self::LeaseAction(..) => (47, "/v1/leases/{id}:verb"),
            Self::ScheduleFirings(_) => (42, "/v1/schedules/{name}/firings"),
        }
    }

    /// Returns whether the route manages API tokens.
    pub(crate) fn manages_tokens(&self) -> bool {
        matches!(self, Self::Tokens | Self::TokenCreate | Self::TokenRevoke(_))
    }

    /// Returns whether the node that receives the request always answers it itself, even without a ledger. Batches are
    /// among these routes: the node assigns the job ids and needs only the outcomes of the commit.
    pub(crate) fn is_local(&self) -> bool {
        matches!(
            self,
            Self::Page(_)
                | Self::Live
                | Self::Ready
                | Self::Metrics
                | Self::Version
                | Self::OpenApi
                | Self::Docs
                | Self::Problems
                | Self::Authority
                | Self::SubmitBatch
                | Self::SchedulePreview
                | Self::NodeDrill(_)
                | Self::NodeRemove(_)
                | Self::Handover
                | Self::Certificates
                | Self::CaRotation
                | Self::Journal
                | Self::Recover
        )
    }

    /// Returns whether carrying out the request twice has the same effect as once. This holds for a submit, because the
    /// job gets its id before the request is forwarded.
    pub(crate) fn is_idempotent(&self, method: &str) -> bool {
        method != "POST"
            || matches!(
                self,
                Self::Submit
                    | Self::JobClone(_)
                    | Self::JobCancel(_)
                    | Self::JobsCancel
                    | Self::GroupCancel(_)
                    | Self::LeaseAction(..)
                    | Self::NodeDrain(..)
                    | Self::Backup
                    | Self::UpgradeFinish
                    | Self::QueuePause(..)
                    | Self::QueuePurge(_)
                    | Self::SchedulePause(..)
                    | Self::SchedulePreview
            )
    }

    /// The maximum size of the request body in bytes.
    pub(crate) fn body_bytes_max(&self) -> usize {
        match self {
            // Files of 16 MiB in base64, a payload of 1 MiB, and the JSON around them.
            Self::Submit | Self::SchedulePut(_) => 24 << 20,
            Self::SubmitBatch => 16 << 20,
            // A payload of 1 MiB, a list of files, and the JSON around them.
            Self::JobClone(_) => 2 << 20,
            // A result of 64 KiB and the JSON around it.
            Self::LeaseAction(..) => 128 << 10,
            // A value of 64 KiB, with every character escaped.
            Self::SecretPut(_) => 512 << 10,
            _ => 64 << 10,
        }
    }
}

fn match_method<const N: usize>(method: &str, offered: [(&str, Route); N]) -> Result<Route, RouteError> {
    let mut methods: Vec<String> = Vec::new();
    for (offer, route) in offered {
        if offer == method {
            return Ok(route);
        }
        methods.push(offer.to_owned());
        if offer == "GET" {
            methods.push("HEAD".to_owned());
        }
    }
    Err(RouteError::MethodNotAllowed(methods.join(", ")))
}

/// Decodes the percent escapes of a path segment. Returns `None` if the result is not UTF-8 or has control characters.
pub(crate) fn percent_decoded(segment: &str) -> Option<Cow<'_, str>> {
    if !segment.contains('%') {
        return Some(Cow::Borrowed(segment));
    }
    let mut bytes = Vec::with_capacity(segment.len());
    let mut rest = segment.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digit = |byte: Option<u8>| byte.and_then(|byte| char::from(byte).to_digit(16));
        let (high, low) = (digit(rest.next())?, digit(rest.next())?);
        bytes.push(u8::try_from(high * 16 + low).ok()?);
    }
    let text = String::from_utf8(bytes).ok()?;
    (!text.contains(char::is_control)).then_some(Cow::Owned(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_verbs_select_their_route() {
        let cases = [
            ("GET", "/", Route::Page(PageFile::Document(0))),
            ("HEAD", "/livez", Route::Live),
            ("POST", "/v1/jobs", Route::Submit),
            ("POST", "/v1/jobs:batch", Route::SubmitBatch),
            ("POST", "/v1/jobs%3Abatch", Route::SubmitBatch),
            ("GET", "/v1/jobs/0196", Route::Job("0196".into())),
            ("POST", "/v1/jobs/0196:cancel", Route::JobCancel("0196".into())),
            ("GET", "/v1/jobs/0196/logs", Route::JobLogs("0196".into())),
            ("POST", "/v1/nodes/a%20b:undrain", Route::NodeDrain("a b".into(), false)),
            ("PATCH", "/v1/nodes/n1", Route::NodeUpdate("n1".into())),
            ("POST", "/v1/nodes/n1:remove", Route::NodeRemove("n1".into())),
            ("DELETE", "/v1/nodes/n1", Route::NodeRemove("n1".into())),
            ("DELETE", "/v1/tokens/7", Route::TokenRevoke("7".into())),
            ("PUT", "/v1/queues/a.b", Route::QueueUpdate("a.b".into())),
            ("GET", "/v1/history", Route::History),
            ("GET", "/nodes/n1", Route::Page(PageFile::Document(1))),
            ("POST", "/v1/queues/a.b:resume", Route::QueuePause("a.b".into(), false)),
            ("POST", "/v1/schedules:preview", Route::SchedulePreview),
            ("PUT", "/v1/schedules/a", Route::SchedulePut("a".into())),
            ("POST", "/v1/schedules/a:resume", Route::SchedulePause("a".into(), false)),
            ("GET", "/v1/schedules/a/firings", Route::ScheduleFirings("a".into())),
            ("POST", "/v1/leases", Route::Lease),
            ("POST", "/v1/backup", Route::Backup),
            ("POST", "/v1/leases/a.7:fail", Route::LeaseAction("a.7".into(), LeaseAction::Fail)),
        ];
        for (method, path, route) in cases {
            assert_eq!(Route::of(method, path), Ok(route), "{method} {path}");
        }
    }

    #[test]
    fn unknown_paths_and_wrong_methods_are_different_errors() {
        for path in [
            "",
            "/v1",
            "/v1/jobs/",
            "/v1/jobs/a:b",
            "/v1/jobs/a:cancel/logs",
            "/x",
            "/v1/nodes/%00",
            "/v1/leases/a:b",
            "/%",
        ] {
            assert_eq!(Route::of("GET", path), Err(RouteError::NotFound), "{path}");
        }
        assert_eq!(Route::of("PUT", "/v1/jobs"), Err(RouteError::MethodNotAllowed("GET, HEAD, POST".into())));
        assert_eq!(Route::of("GET", "/v1/jobs/a:cancel"), Err(RouteError::MethodNotAllowed("POST".into())));
    }
}
