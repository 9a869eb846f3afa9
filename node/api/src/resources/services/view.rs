//! Services in responses.

use super::deploy_view::DeployView;
use crate::read::Freshness;
use crate::resources::definitions::uses;
use crate::resources::jobs::view::JobTemplateView;
use crate::resources::project_deploys::ProjectDeploy;
use crate::schema::UNKNOWN;
use crate::schema::{self, Duration, Id, Time};
use relais_core::ledger::{InstanceState, Ledger};
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::secret::references;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::schedules::schedule::Schedule;
use relais_protocol::services::deploy::DeployCause;
use relais_protocol::services::service::{HealthCheck, Probe};
use relais_protocol::time::UnixMs;
use relais_spec::Warning;
use relais_spec::alert::AlertRuleView;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// A service. It includes the fields of its `ServiceSpec`, with `(left out)` for hidden values, so a client can edit it and send it
/// back.
#[derive(Serialize, ToSchema)]
#[schema(as = Service)]
pub(crate) struct ServiceView {
    pub(super) name: String,
    #[schema(value_type = schema::ServiceStatus)]
    pub(super) status: &'static str,
    /// The secrets, connections and channels that the service refers to but can't use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) lacks: Vec<String>,
    /// The number of healthy instances.
    pub(super) healthy: usize,
    pub(super) instances: Vec<InstanceView>,
    /// The service's latest deploy.
    pub(super) deploy: Option<DeployView>,
    /// If the latest deploy is an automatic rollback: the failed deploy that caused it.
    pub(super) rolled_back: Option<DeployView>,
    /// The channels that receive the service's alerts.
    pub(super) channels: Vec<String>,
    pub(super) project: Option<String>,
    /// That project's last deploy.
    pub(super) project_deploy: Option<ProjectDeploy>,
    pub(super) warnings: Vec<Warning>,
    #[schema(value_type = Vec<String>)]
    pub(super) command: Value,
    #[schema(value_type = schema::InstanceCount)]
    pub(super) count: Value,
    #[schema(ignore)]
    #[serde(flatten)]
    pub(super) definition: Value,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ServicePage {
    pub(super) services: Vec<ServiceView>,
}

/// An instance of a service, with its current job.
#[derive(Serialize, ToSchema)]
#[schema(as = Instance)]
pub(crate) struct InstanceView {
    /// The instance number, starting at 1. With `count: every`, this is the node's id, or 0 if no node is suitable.
    number: u32,
    #[schema(value_type = schema::InstanceState)]
    state: &'static str,
    /// Why the instance isn't healthy.
    reason: Option<String>,
    job: Id,
    node: Option<String>,
    /// The instance's address. It consists of the node's host, as used by other nodes, and the service's port.
    address: Option<String>,
    /// The fencing token, which increases with every start.
    fence: Option<u64>,
    started_at: Option<Time>,
    /// Whether the instance is still running an earlier definition.
    outdated: bool,
    /// Whether the instance has stayed healthy for `healthy_for`.
    proven: bool,
    /// The secrets that changed after the instance started. The instance keeps the old values until it is restarted.
    outdated_secrets: Vec<String>,
    /// How many of the instance's jobs failed in a row before the current job.
    failures: u32,
    error: Option<String>,
}

/// Returns where clients reach the job of an instance.
pub(crate) fn address(ledger: &Ledger, job: &Job) -> Option<String> {
    let (host, _) = ledger.node(job.attempts.last()?.node)?.facts.quic.rsplit_once(':')?;
    Some(format!("{host}:{}", job.role().instance()?.of.port?))
}

fn outdated_secrets(ledger: &Ledger, job: &Job) -> Vec<String> {
    let Some(attempt) = job.attempts.last() else { return Vec::new() };
    let is_newer = |name: &String| {
        ledger.document(&DocumentKind::Secret.named(name)).is_some_and(|(row, _)| row.updated_at > attempt.started_at)
    };

    let names: BTreeSet<String> =
        references(&job.spec.kind, &job.spec.payload).into_iter().map(|one| one.reference.secret).collect();
    names.into_iter().filter(is_newer).collect()
}

fn health(check: &HealthCheck) -> Value {
    let (field, probe) = match &check.probe {
        Probe::Http(_, path) => ("http", json!(path)),
        Probe::Tcp(port) => ("tcp", json!(port)),
        Probe::Notify => ("notify", json!(true)),
        Probe::Command(words) => ("command", json!(words)),
    };
    let [every, timeout, start_period] = [check.every_ms, check.timeout_ms, check.start_period_ms].map(Duration);
    json!({field: probe, "every": every, "timeout": timeout, "failures": check.failures, "start_period": start_period})
}

/// Returns a stored service as a client would set it.
pub(crate) fn definition(schedule: &Schedule) -> Value {
    let Some(service) = schedule.definition().service() else { return Value::Null };
    let mut job = serde_json::to_value(JobTemplateView::of(&schedule.job)).unwrap_or_default();
    if job["requires"]["slots"] == 0 {
        job["requires"]["slots"] = Value::Null;
    }
    let mut all = job["payload"].take();
    for field in ["files", "queue", "labels", "grace", "requires"] {
        all[field] = job[field].take();
    }
    if schedule.job.options().on_disconnect == OnDisconnect::Continue {
        all["on_disconnect"] = job["on_disconnect"].take();
    }
    if let Some(&ms) = schedule.fields.healthy_for() {
        all["healthy_for"] = json!(Duration(ms));
    }
    all["count"] = service.count.map_or(json!("every"), Value::from);
    (all["port"], all["with"]) = (json!(service.port), json!(service.with));
    (all["health"], all["alert"]) =
        (json!(service.health.as_ref().map(health)), json!(AlertRuleView::of(&schedule.fields)));
    all
}

impl ServiceView {
    /// Old data says nothing of health: a node that has lost the majority kills its instances.
    pub(super) fn read_with(mut self, freshness: Freshness) -> Self {
        if !freshness.is_outdated() {
            return self;
        }

        self.status = UNKNOWN;
        self.healthy = 0;
        for instance in &mut self.instances {
            instance.reason = Some(format!(
                "this node can't reach a dispatcher; the instance's last known state is {}",
                instance.state
            ));
            instance.state = UNKNOWN;
        }
        self
    }

    pub(super) fn of(ledger: &Ledger, name: &str, now: UnixMs) -> Option<Self> {
        let ((row, service), (status, healthy)) = (ledger.service(name)?, ledger.service_status(name, now)?);
        let view = |(job, state): (Job, InstanceState)| {
            let (instance, attempt) = (job.role().instance()?, job.attempts.last());
            Some(InstanceView {
                number: instance.number,
                state: state.as_str(),
                reason: (state != InstanceState::Healthy).then(|| ledger.why_instance_is_down(&job).to_string()),
                job: Id(job.id),
                node: attempt.and_then(|attempt| Some(ledger.node(attempt.node)?.name.clone())),
                address: address(ledger, &job),
                fence: attempt.map(|attempt| attempt.fence.0),
                started_at: attempt.map(|attempt| Time(attempt.started_at)),
                outdated: instance.of.version != service.version,
                proven: job.is_proven(),
                outdated_secrets: outdated_secrets(ledger, &job),
                failures: instance.past.failures,
                error: instance.past.error.as_ref().map(ToString::to_string),
            })
        };
        let (schedule, mut definition) = (&row.schedule, definition(&row.schedule));
        let [command, count] = ["command", "count"].map(|field| definition.as_object_mut()?.remove(field));
        let rolled_back = match row.deploys() {
            [.., failed, newest] if matches!(newest.cause, DeployCause::AutomaticRollback(_)) => Some(failed),
            _ => None,
        };
        // Who may see the service may not see what it has printed in another queue.
        let rolled_back =
            rolled_back.filter(|failed| failed.revision.job().is_some_and(|job| job.queue == schedule.job.queue));
        Some(Self {
            name: name.to_owned(),
            status: status.as_str(),
            lacks: uses::lacks_of(ledger, schedule),
            healthy,
            instances: ledger.instances(name).into_iter().filter_map(view).collect(),
            deploy: row.deploys().last().map(DeployView::of),
            rolled_back: rolled_back.map(DeployView::of),
            channels: ledger.channels_for(schedule.fields.alert(), &schedule.job),
            project: schedule.fields.project().cloned(),
            project_deploy: schedule.fields.project().and_then(|project| ProjectDeploy::of(ledger, project)),
            warnings: Vec::new(),
            command: command.unwrap_or_else(|| json!([])),
            count: count?,
            definition,
        })
    }
}
