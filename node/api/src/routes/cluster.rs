//! The routes of the cluster, nodes and tokens, the event stream, and the probes.

use crate::audit::AuditPage;
use crate::http::route::{Permission, QueueAccess, Waits};
use crate::resources::cluster::backup::BackupBody;
use crate::resources::cluster::certificates::CertificatesView;
use crate::resources::cluster::failovers::FailoverPage;
use crate::resources::cluster::recover::{JournalView, PlanView, RecoverBody, Recovered};
use crate::resources::cluster::upgrade::UpgradeView;
use crate::resources::cluster::{self, backup, certificates, failovers, recover, settings, upgrade};
use crate::resources::cluster::{ClusterView, HandedOver, HandoverBody};
use crate::resources::events::EventData;
use crate::resources::history::HistoryView;
use crate::resources::nodes::drill::{DrillBody, DrillStarted};
use crate::resources::nodes::remove::NodeRemoved;
use crate::resources::nodes::{self, drill, remove, update};
use crate::resources::nodes::{NodePage, NodeView};
use crate::resources::probes::{ReadinessView, Version};
use crate::resources::tokens::{TokenBody, TokenPage, TokenView};
use crate::routes::openapi;
use crate::routes::operation::{Content, Operation, operation};
use crate::routes::parameter::{
    AUDIT_CURSOR, AUDIT_FILTER, AUDIT_FORMAT, AUDIT_LIMIT, CONSISTENCY, FOLLOW, JOB, LAST_EVENT_ID, NODE, RANGE,
    REMOVE, TYPES, VERBOSE,
};
use crate::schema;
use crate::type_schema::{TypeSchema, schema_of};
use crate::{
    audit, page, resources::events, resources::history, resources::metrics, resources::probes, resources::tokens,
};
use actix_web::http::header::HeaderMap;
use futures::FutureExt;
use std::future::ready;

pub(crate) fn operations() -> Vec<Operation> {
    [nodes(), cluster(), rescue(), tokens(), probes(), documents()].into_iter().flatten().collect()
}

fn json(schema: TypeSchema) -> Content {
    Content::Json(schema)
}

fn nodes() -> Vec<Operation> {
    let node = || json(schema_of::<NodeView>());
    vec![
        operation("GET", "/v1/nodes", "listNodes", "List all nodes")
            .served(Permission::AnyRole, QueueAccess::NoJobs, |api, request| nodes::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, json(schema_of::<NodePage>()), "All nodes with their live status."),
        operation("GET", "/v1/nodes/{name}", "showNode", "Show a node")
            .served(Permission::Read, QueueAccess::NoJobs, |api, request| {
                nodes::one(api, request, &request.object).boxed()
            })
            .query(&[CONSISTENCY])
            .response(200, node(), "The node."),
        operation("PATCH", "/v1/nodes/{name}", "setNode", "Change a node's slots and labels")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| {
                update::set(api, request, &request.object).boxed()
            })
            .request_body(schema_of::<schema::NodePatch>())
            .response(200, node(), "The node.")
            .problems(&[409]),
        operation("POST", "/v1/nodes/{name}:drain", "drainNode", "Stop sending new jobs to a node")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| nodes::drain(api, request).boxed())
            .idempotent()
            .optional_request_body(schema_of::<nodes::DrainBody>())
            .response(200, node(), "The node.")
            .problems(&[409]),
        operation("POST", "/v1/nodes/{name}:undrain", "undrainNode", "Resume sending new jobs to a node")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| nodes::undrain(api, request).boxed())
            .idempotent()
            .response(200, node(), "The node."),
        operation("POST", "/v1/nodes/{name}:drill", "drillNode", "Inject a fault into a node")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| {
                drill::start(api, request, &request.object).boxed()
            })
            .local()
            .details("Rejected unless the `drill` setting is enabled.")
            .request_body(schema_of::<DrillBody>())
            .response(202, json(schema_of::<DrillStarted<'_>>()), "The fault will be injected shortly.")
            .problems(&[409]),
        removal("POST", "/v1/nodes/{name}:remove", "removeNode"),
        removal("DELETE", "/v1/nodes/{name}", "deleteNode"),
    ]
}

fn removal(method: &'static str, path: &'static str, id: &'static str) -> Operation {
    operation(method, path, id, "Permanently remove a node from the cluster")
        .served(Permission::Admin, QueueAccess::Refused, |api, request| {
            remove::remove(api, request, &request.object).boxed()
        })
        .local()
        .details(
            "The node's name becomes available again, and its certificate is no longer accepted. An online node must be drained \
             first. If the request is sent to the node that is being removed, that node leaves the cluster and its process \
             exits.",
        )
        .query(&REMOVE)
        .response(200, json(schema_of::<NodeRemoved<'_>>()), "The node was removed.")
        .problems(&[409])
}

fn cluster() -> Vec<Operation> {
    let settings = || json(schema_of::<schema::Settings>());
    vec![
        operation("GET", "/v1/cluster", "showCluster", "Show the cluster's status").served(Permission::Read, QueueAccess::NoJobs, |api, request| ready(cluster::show(api, request)).boxed())
            .details("Works even if the cluster has no dispatcher. The response shows whether a dispatcher is available.")
            .query(&[CONSISTENCY])
            .response(200, json(schema_of::<ClusterView>()), "The cluster."),
        operation("GET", "/v1/cluster/ca", "showAuthority", "Show the cluster's CA certificate").served(Permission::None, QueueAccess::NoJobs, |api, _| ready(cluster::authority(api)).boxed()).local()
            .details("Clients use this certificate to verify the nodes' certificates. No token is required.")
            .response(200, Content::Text, "The certificate (PEM)."),
        operation("GET", "/v1/cluster/failovers", "listFailovers", "List failovers, newest first").served(Permission::Read, QueueAccess::Filtered, |api, request| failovers::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(
                200,
                json(schema_of::<FailoverPage>()),
                "The failovers, with their phases and the affected jobs.",
            ),
        operation("GET", "/v1/history", "showHistory", "Show job statistics over time").served(Permission::Read, QueueAccess::NoJobs, |api, request| ready(history::show(api, request)).boxed())
            .details(
                "Every node with a journal records statistics for the whole cluster: every 10 seconds for the last hour, and \
                 every 5 minutes for the last 2 days. A node's history is reset when it restarts. Each list has one value for \
                 each timestamp in `at`.",
            )
            .query(&[RANGE, NODE])
            .response(200, json(schema_of::<HistoryView>()), "The history, oldest values first.")
            .problems(&[404]),
        operation("POST", "/v1/cluster:handover", "handOver", "Move the dispatcher role to another node").served(Permission::Admin, QueueAccess::Refused, |api, request| cluster::hand_over(api, request).boxed()).local()
            .optional_request_body(schema_of::<HandoverBody>())
            .response(200, json(schema_of::<HandedOver>()), "The new dispatcher.")
            .problems(&[409]),
        operation("GET", "/v1/cluster/certificates", "showCertificates", "Show the CA and the nodes' certificates").served(Permission::Read, QueueAccess::NoJobs, |api, _| certificates::show(api).boxed()).local()
            .details("Queries every node for its certificates' expiry dates.")
            .response(200, json(schema_of::<CertificatesView>()), "The CA, and each node's certificate expiry."),
        operation("POST", "/v1/cluster:rotate-ca", "rotateAuthority", "Rotate the CA").served(Permission::Admin, QueueAccess::Refused, |api, _| certificates::rotate(api).boxed()).local()
            .details(
                "The nodes first start trusting the new CA alongside the old one, then receive certificates signed by the new \
                 CA, and finally stop trusting the old CA. Every node has to take part. Has no effect if a rotation is already \
                 in progress.",
            )
            .response(200, json(schema_of::<CertificatesView>()), "The rotation has started.")
            .problems(&[409]),
        operation("POST", "/v1/cluster:finish-upgrade", "finishUpgrade", "Finish a cluster upgrade").served(Permission::Admin, QueueAccess::Refused, |api, _| upgrade::finish(api).boxed()).idempotent()
            .details(
                "Enables the new version's features. After this, the cluster can't be downgraded. All running nodes must be on \
                 the new version. Has no effect if the upgrade has already finished.",
            )
            .response(200, json(schema_of::<UpgradeView>()), "The state of the upgrade.")
            .problems(&[409]),
        operation("GET", "/v1/cluster/settings", "showSettings", "Show cluster settings").served(Permission::Admin, QueueAccess::Refused, |api, request| settings::show(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, settings(), "All settings."),
        operation("PATCH", "/v1/cluster/settings", "changeSettings", "Change cluster settings").served(Permission::Admin, QueueAccess::Refused, |api, request| settings::change(api, request).boxed())
            .details("If any value is invalid, nothing is changed.")
            .request_body(schema_of::<schema::SettingsPatch>())
            .response(200, settings(), "All settings after the change."),
        operation("GET", "/v1/events", "listEvents", "Stream cluster events").served(Permission::Read, QueueAccess::Filtered, |api, request| ready(events::stream(api, request)).boxed()).waits(Waits::Always)
            .details(
                "Event ids are valid on every node. After an interruption of up to one hour, a client can resume with \
                 `Last-Event-ID` without missing any events. If events were lost, the client first receives a `reset` event, \
                 and should reload the current state.",
            )
            .query(&[TYPES, JOB, FOLLOW])
            .header(&[LAST_EVENT_ID])
            .response(
                200,
                Content::Events(EVENTS.map(|name| (name, schema_of::<EventData<'_>>())).to_vec()),
                "The events.",
            ),
    ]
}

/// The names of the events. There is one `job.STATE` for each state.
const EVENTS: [&str; 14] = [
    "job.STATE",
    "job.attempt_started",
    "job.attempt_lost",
    "job.cancel_requested",
    "job.forgotten",
    "group.changed",
    "node.changed",
    "node.removed",
    "schedule.changed",
    "service.changed",
    "service.moved",
    "cluster.dispatcher",
    "cluster.taken_over",
    "cluster.healed",
];

fn rescue() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/cluster/journal", "showJournal", "Show the state of this node's journal")
            .served(Permission::Read, QueueAccess::NoJobs, |api, _| ready(recover::show(api)).boxed())
            .local()
            .response(200, json(schema_of::<JournalView>()), "The state of the journal."),
        operation("POST", "/v1/cluster:recover", "recoverCluster", "Recover the cluster after voters are permanently lost")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| recover::recover(api, request).boxed())
            .local()
            .details("With `dry_run`, returns only the plan. Works without a dispatcher.")
            .request_body(schema_of::<RecoverBody>())
            .response(
                200,
                Content::AnyOf(vec![schema_of::<PlanView>(), schema_of::<Recovered>()]),
                "The plan, or the new dispatcher.",
            )
            .problems(&[409]),
        operation("POST", "/v1/backup", "backUp", "Download a backup of the cluster")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| backup::download(api, request).boxed())
            .idempotent()
            .waits(Waits::Always)
            .details(
                "Used by `relais backup`. The response is encrypted with the public key in the request, and can't be restored \
                 directly. `relais backup` converts it into the file that `relais restore` expects. The backup contains every \
                 change that was acknowledged before the request.",
            )
            .request_body(schema_of::<BackupBody>())
            .response(200, Content::Binary, "The encrypted backup.")
            .problems(&[409]),
    ]
}

fn tokens() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/tokens", "listTokens", "List all tokens").served(Permission::Admin, QueueAccess::Filtered, |api, request| tokens::list(api, request).boxed()).query(&[CONSISTENCY]).response(
            200,
            json(schema_of::<TokenPage<'_>>()),
            "All tokens, without their secrets.",
        ),
        operation("POST", "/v1/tokens", "makeToken", "Create a token").served(Permission::Admin, QueueAccess::Filtered, |api, request| tokens::create(api, request).boxed())
            .details(
                "The secret appears only in this response. Once the first token exists, every request requires a token.",
            )
            .request_body(schema_of::<TokenBody>())
            .response(201, json(schema_of::<TokenView<'_>>()), "The token with its secret.")
            .response_headers(&["Location"])
            .problems(&[409]),
        operation("DELETE", "/v1/tokens/{id}", "revokeToken", "Revoke a token").served(Permission::Admin, QueueAccess::Filtered, |api, request| tokens::revoke(api, request).boxed())
            .no_content("The token is no longer valid."),
        operation("GET", "/v1/audit", "listAudit", "List audit entries, newest first").served(Permission::Admin, QueueAccess::Filtered, |api, request| audit::list(api, request).boxed()).waits(Waits::Always)
            .details(
                "Records every request that changed something, except job submissions and leases. It also records requests that \
                 were rejected because the token lacked permission.",
            )
            .query(&AUDIT_FILTER)
            .query(&[AUDIT_CURSOR, AUDIT_LIMIT, AUDIT_FORMAT, CONSISTENCY])
            .response(200, json(schema_of::<AuditPage>()), "The entries.")
            .response(200, Content::Lines, ""),
    ]
}

fn probes() -> Vec<Operation> {
    vec![
        operation("GET", "/livez", "live", "Check that the process is responding")
            .served(Permission::None, QueueAccess::NoJobs, |_, _| ready(probes::live()).boxed())
            .local()
            .response(200, Content::Text, "The process is responding."),
        operation("GET", "/readyz", "ready", "Check that the node can serve requests")
            .served(Permission::None, QueueAccess::NoJobs, |api, request| ready(probes::ready(api, request)).boxed())
            .local()
            .query(&[VERBOSE])
            .response(
                200,
                Content::Text,
                "The node is ready. With `verbose`, the response includes the state of each component.",
            )
            .response(200, json(schema_of::<ReadinessView>()), "")
            .response(503, Content::Problem, "The node is not ready.")
            .response(503, json(schema_of::<ReadinessView>()), "")
            .problems(&[400]),
        operation("GET", "/metrics", "metrics", "Show this node's metrics")
            .served(Permission::Metrics, QueueAccess::Refused, |api, _| ready(metrics::metrics(api)).boxed())
            .local()
            .response(200, Content::Text, "The metrics in the Prometheus text format."),
        operation("GET", "/v1/version", "version", "Show this node's version")
            .served(Permission::AnyRole, QueueAccess::NoJobs, |_, _| ready(probes::version()).boxed())
            .local()
            .response(200, json(schema_of::<Version>()), "The version."),
    ]
}

fn documents() -> Vec<Operation> {
    vec![
        operation("GET", "/", "page", "Show the web UI")
            .served(Permission::None, QueueAccess::NoJobs, |_, request| {
                ready(page::serve(&request.object, &HeaderMap::new())).boxed()
            })
            .local()
            .response(200, Content::Html, "The web UI."),
        operation("GET", "/v1/openapi.json", "description", "Show the OpenAPI document")
            .served(Permission::None, QueueAccess::NoJobs, |_, _| ready(openapi::description()).boxed())
            .local()
            .response(200, Content::AnyJson, "The OpenAPI 3.1 document."),
        operation("GET", "/v1/docs", "docs", "Show the API reference as a web page")
            .served(Permission::None, QueueAccess::NoJobs, |_, _| ready(openapi::docs()).boxed())
            .local()
            .response(200, Content::Html, "The API documentation."),
        operation("GET", "/v1/problems", "problems", "Show the cause and fix for each problem type")
            .served(Permission::None, QueueAccess::NoJobs, |_, _| ready(openapi::problems()).boxed())
            .local()
            .response(
                200,
                Content::Html,
                "A reference page that lists all problem types. `/v1/problems#SLUG` explains the type `urn:relais:problem:SLUG`.",
            ),
    ]
}
