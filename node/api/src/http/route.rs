//! What the steps before a handler need to know of its route. [`crate::routes`] has the table of all routes.

use crate::http::problem::{Problem, ProblemKind};
use relais_protocol::access::token::TokenRole;

/// A method and a path, and the rules for their requests.
#[derive(Debug)]
pub(crate) struct Route {
    /// Its place in the table.
    pub(crate) row: usize,
    pub(crate) method: &'static str,
    /// The path. It may have one parameter in braces: the request's *object*.
    pub(crate) path: &'static str,
    /// Its name in the description of the API and in the audit trail.
    pub(crate) id: &'static str,
    /// The value of the label `route` in the metrics.
    pub(crate) label: String,
    pub(crate) permission: Permission,
    pub(crate) queue_access: QueueAccess,
    /// Whether a successful request comes into the audit trail.
    pub(crate) is_audited: bool,
    /// Whether the node that receives the request answers it itself, even without a ledger.
    pub(crate) is_local: bool,
    /// Whether carrying out the request twice has the same effect as once.
    pub(crate) is_idempotent: bool,
    /// Whether it submits one job or group, which gets its id before the request is forwarded.
    pub(crate) is_submit: bool,
    /// Whether its body has many jobs, also as NDJSON.
    pub(crate) is_batch: bool,
    pub(crate) waits: Waits,
    pub(crate) body_bytes_max: usize,
}

impl Route {
    /// Returns whether the route manages API tokens or logins.
    pub(crate) fn manages_tokens(&self) -> bool {
        self.path.starts_with("/v1/tokens") || self.path.starts_with("/v1/logins")
    }

    pub(crate) fn removes_node(&self) -> bool {
        matches!(self.id, "removeNode" | "deleteNode")
    }

    /// Returns whether a worker-only node can forward it. That includes the local routes that such a node has no right to carry out.
    pub(crate) fn can_be_delegated(&self) -> bool {
        !self.is_local || self.is_batch || self.removes_node() || self.id == "drillNode"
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
    /// Any role, since a worker needs the route, too.
    AnyRole,
    /// Permission to lease external jobs, and to report on them.
    Work,
    /// Permission to start and change the runs of workflows.
    Run,
    /// Permission to handle alerts, and to pause, trigger, retry and restart work without defining any.
    Operate,
    /// Permission to submit and change jobs.
    Submit,
    /// Admin access.
    Admin,
}

impl Permission {
    pub(crate) fn is_in(self, role: TokenRole) -> bool {
        match role {
            TokenRole::Admin => true,
            TokenRole::Submit => self != Self::Admin,
            TokenRole::Operate => self <= Self::AnyRole || matches!(self, Self::Run | Self::Operate),
            TokenRole::Run => self <= Self::AnyRole || self == Self::Run,
            TokenRole::Read => self <= Self::AnyRole,
            TokenRole::Work => matches!(self, Self::None | Self::AnyRole | Self::Work),
            TokenRole::Join => false,
        }
    }
}

/// What a token that is limited to queues may do with a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueAccess {
    /// The same as any token: the route has nothing about single jobs.
    NoJobs,
    /// Use it if the object is a job, group, schedule or queue that belongs to its queues.
    Job,
    Group,
    Schedule,
    Queue,
    /// Use it for its queues: the handler leaves out or refuses all others.
    Filtered,
    /// Nothing.
    Refused,
}

/// When a request can stay open for long. Such a request ends when its token does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waits {
    /// If it has the parameter `wait`.
    OnRequest,
    Always,
    /// Its handler must not be dropped, so it watches the token itself.
    InHandler,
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
