//! Requests that have passed the access checks.

use crate::Api;
use crate::http::query::Query;
use crate::http::route::{Permission, Route};
use actix_web::http::header::HeaderMap;
use bytes::Bytes;
use relais_protocol::access::guard::Premise;
use relais_protocol::access::secret::Plaintext;
use relais_protocol::access::token::{Grant, Person, TokenRole};
use relais_protocol::ids::{AuditId, JobId};
use relais_protocol::jobs::lease::EXTERNAL;
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::jobs::trace::Trace;
use relais_protocol::queues::queue::{QueuePattern, selects};
use relais_spec::access::Hints;
use relais_spec::default_queue::{self, Fill};
use relais_spec::project::only_queue;
use relais_workflow::Hook;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The caller of a request.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// The name of the caller's token; empty if no token was needed.
    pub(crate) name: String,
    /// The role of the caller.
    pub(crate) role: TokenRole,
    /// What else is known of the caller.
    pub(crate) details: CallerDetails,
}

/// What a node tells another one about the caller of a forwarded request, besides name and role. New fields need a
/// default, because nodes of other versions don't send them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CallerDetails {
    /// The id of the token.
    pub(crate) token: Option<u64>,
    /// The queues in which the token may use the route of this request; empty for all.
    pub(crate) queues: Vec<QueuePattern>,
    /// All grants of the token.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) grants: Vec<Grant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) person: Option<Person>,
    /// For a login: that the rules of sign-on are those from which its grants were taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) same_rules: Option<Box<Premise>>,
    /// For a login: that the person's groups are those from which its grants were taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) same_person: Option<Box<Premise>>,
    /// Whether the caller has shown the secret of a data directory in place of a token.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) owns_data_dir: bool,
    /// The token itself. Only a worker-only node sends it, because it has to prove who the caller is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bearer: Option<Plaintext>,
    /// The address of the client.
    pub(crate) address: Option<IpAddr>,
    /// The id of the request's entry in the audit trail. A request that is forwarded twice has one entry.
    pub(crate) entry: Option<AuditId>,
    /// The signature of a request to a webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) signed: Option<Box<Signed>>,
    /// Whether the request has `Prefer: lease=brief`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) prefers_brief_leases: bool,
    /// Whether the request has `Prefer: alert=delayed`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) prefers_delayed_alert: bool,
}

/// The headers with which the sender of a webhook has signed its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signed {
    /// The id of the delivery.
    pub(crate) id: String,
    /// `None` for a signature of GitHub.
    pub(crate) timestamp: Option<String>,
    pub(crate) signature: String,
    /// The headers that expressions may read. The signature does not cover them.
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
}

impl Signed {
    /// Reads the headers of Standard Webhooks, or else those of GitHub.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let text = |name: &str| String::from_utf8(headers.get(name)?.as_bytes().to_vec()).ok();
        let names = headers.keys().map(|name| name.as_str()).filter(|name| !Hook::PRIVATE_HEADERS.contains(name));
        let headers = names.filter_map(|name| Some((name.to_owned(), text(name)?))).collect();

        match text("webhook-signature") {
            Some(signature) => {
                Some(Self { id: text("webhook-id")?, timestamp: Some(text("webhook-timestamp")?), signature, headers })
            }
            None => Some(Self {
                id: text("x-github-delivery")?,
                timestamp: None,
                signature: text("x-hub-signature-256")?,
                headers,
            }),
        }
    }
}

impl Caller {
    /// A caller without a token, with admin rights.
    pub(crate) fn unnamed(address: IpAddr) -> Self {
        let details = CallerDetails { address: Some(address), ..CallerDetails::default() };
        Self { name: String::new(), role: TokenRole::Admin, details }
    }

    /// Returns the grants that give a permission.
    pub(crate) fn grants_with(&self, permission: Permission) -> Vec<Grant> {
        let mut grants = self.details.grants.clone();
        if grants.is_empty() {
            grants.push(Grant { role: self.role, queues: self.details.queues.clone(), kinds: Vec::new() });
        }
        grants.retain(|grant| {
            permission.is_in(grant.role) && (permission != Permission::Work || grant.has_kind(EXTERNAL))
        });
        grants
    }

    /// Takes the role and the queues of the grants that give a permission. Returns whether there are any.
    pub(crate) fn narrow_to(&mut self, permission: Permission) -> bool {
        // Without grants, the role and the queues are all that the caller has.
        if self.details.grants.is_empty() {
            return permission.is_in(self.role);
        }

        let grants = self.grants_with(permission);
        let Some(role) = TokenRole::strongest(&grants) else { return false };
        self.role = role;
        self.details.queues = Grant::queues_of(&grants);
        true
    }

    /// Returns the queues in which the caller is an admin, whatever the route is; none for the cluster's admin.
    pub(crate) fn admin_queues(&self) -> Option<Vec<QueuePattern>> {
        let grants = self.grants_with(Permission::Admin);
        (!grants.is_empty()).then(|| Grant::queues_of(&grants))
    }

    /// Returns whether the caller is an admin whom no queues limit.
    pub(crate) fn is_cluster_admin(&self) -> bool {
        self.admin_queues().is_some_and(|queues| queues.is_empty())
    }

    /// Returns whether the caller may describe a job of this kind in a queue.
    pub(crate) fn may_describe(&self, kind: &str, queue: &str) -> bool {
        self.grants_with(Permission::Submit).iter().any(|grant| grant.has_queue(queue) && grant.has_kind(kind))
    }

    /// Returns whether the token is limited to queues.
    pub(crate) fn is_limited(&self) -> bool {
        !self.details.queues.is_empty()
    }

    /// Returns whether the caller may use the jobs of a queue.
    pub(crate) fn may_use(&self, queue: &str) -> bool {
        selects(&self.details.queues, queue)
    }

    /// Returns the queue for work that names none, if the token is limited to a single queue.
    pub(crate) fn default_queue(&self) -> Option<QueueName> {
        only_queue(&self.details.queues)
    }

    /// Writes that queue into the definition of some work.
    pub(crate) fn with_default_queue<'a>(&self, body: &'a [u8], fill: Fill) -> Cow<'a, [u8]> {
        default_queue::in_body(body, self.default_queue().as_ref(), fill)
    }

    /// Returns what an error may suggest to the caller.
    pub(crate) fn hints(&self) -> Hints<'_> {
        Hints::Within(&self.details.queues)
    }

    pub(crate) fn may_use_all(&self, queues: &[String]) -> bool {
        queues.iter().all(|queue| self.may_use(queue))
    }

    /// Returns whether the caller may use the queue of a job, and for a run also those of all its steps.
    pub(crate) fn may_use_job(&self, spec: &JobSpec) -> bool {
        spec.is_open_to(&self.details.queues)
    }
}

impl Request {
    /// The id for the job that this request submits.
    pub(crate) fn job_id(&self, api: &Api) -> JobId {
        self.id.unwrap_or_else(|| api.backend.new_job_id())
    }
}

/// A parsed request.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) route: &'static Route,
    /// The name or id in the path; empty if the route has none.
    pub(crate) object: String,
    /// The HTTP method.
    pub(crate) method: String,
    /// Path and query as received.
    pub(crate) target: String,
    /// The decoded query parameters.
    pub(crate) query: Query,
    pub(crate) body: Bytes,
    /// `true` if the content type is NDJSON.
    pub(crate) ndjson: bool,
    /// The id for a submitted job, if another node has already assigned it.
    pub(crate) id: Option<JobId>,
    /// The `Idempotency-Key` header.
    pub(crate) key: Option<String>,
    /// The `traceparent` and `tracestate` headers.
    pub(crate) trace: Option<Trace>,
    /// `true` if the request has `Prefer: return=minimal`.
    pub(crate) minimal: bool,
    /// The `Last-Event-ID` header.
    pub(crate) last_event_id: Option<String>,
    pub(crate) caller: Caller,
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    #[test]
    fn hooks_can_read_utf8_headers() {
        let request = TestRequest::post()
            .insert_header(("x-github-delivery", "1"))
            .insert_header(("x-hub-signature-256", "sha256=00"))
            .insert_header(("x-file-name", "März.csv".as_bytes()))
            .to_http_request();
        assert_eq!(Signed::of(request.headers()).unwrap().headers["x-file-name"], "März.csv");
    }
}
