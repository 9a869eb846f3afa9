//! Queues: showing, configuring, pausing, purging and deleting.
//!
//! A queue exists once a job was submitted to it or it was configured.

pub(crate) mod change;
pub(crate) mod rights;
pub(crate) mod settings;
pub(crate) mod share_pause;

use crate::commit::{commit, commit_and_wait, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::advice::no_such_queue;
use crate::schema::{self, Duration, Time};
use crate::{Api, premises, read, resources::isolation};
use change::{Author, Form};
use relais_core::ledger::{Hold, QueueView, Unschedulable};
use relais_protocol::fields::{Fields, field};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::{Purged, QueueChange, QueueCommand, QueueConfig};
use relais_protocol::record::{Outcome, Record};
use relais_protocol::time::UnixMs;
use relais_spec::Warning;
use relais_spec::access::authorize_alert;
use relais_spec::alert::AlertRuleView;
use relais_spec::json::{self, EmptyBody};
use serde::Serialize;
use settings::{CeilingView, RetentionView, ShareLimitsView};
use share_pause::PauseBody;
use std::cmp::Reverse;
use utoipa::ToSchema;

const QUEUES_PER_READ: usize = 128;

#[derive(Serialize, ToSchema)]
#[schema(as = QueuePage)]
pub(crate) struct QueuePage {
    queues: Vec<QueueRow>,
    /// The number of matching queues. Only included with `limit`.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<usize>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Queue)]
pub(crate) struct QueueRow {
    #[schema(value_type = schema::QueueName)]
    name: String,
    weight: u32,
    concurrency: Option<u32>,
    rate: Option<RateView>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    per_share: Option<ShareLimitsView>,
    /// The 20 shares (such as tenants) that have the most jobs in the queue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shares: Vec<ShareRow>,
    retention: RetentionView,
    /// The alert rule for the queue's jobs and schedules. Omitted if there is none.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<AlertRuleView>,
    /// The user that the queue's jobs run as. Jobs in other queues can't run as this user, unless their queue specifies the same
    /// user.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// Allows the queue's jobs to run on nodes without isolation, even with `isolation=required`.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    trusted: Option<bool>,
    /// The maximum total number of slots for the queue's services. Each instance counts as at least one slot.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    service_slots: Option<u32>,
    /// The limits set by a cluster admin. Only included if the team admin has set lower limits.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    ceiling: Option<CeilingView>,
    paused: bool,
    /// Why the queue's jobs can't start: `paused`, `concurrency` or `rate`.
    #[schema(value_type = Option<schema::HeldBy>)]
    held_by: Option<&'static str>,
    /// When the next job can start, if the queue has reached its rate limit.
    opens_at: Option<Time>,
    scheduled: u64,
    queued: u64,
    running: u64,
    retrying: u64,
    oldest_age_ms: Option<u64>,
    /// Warnings that the queue name may be misspelt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
    /// Queued jobs that no online node can run, for example because none has the required memory, label or job kind. Omitted if there
    /// are none.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    unschedulable: Option<UnschedulableView>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Unschedulable)]
struct UnschedulableView {
    jobs: usize,
    /// The most common reason.
    reason: String,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Rate)]
struct RateView {
    count: u32,
    per: Duration,
    /// The number of jobs that started within the most recent rate limit period.
    started: u64,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Share)]
struct ShareRow {
    name: String,
    queued: u64,
    running: u32,
    /// Omitted unless the share is paused.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    paused_until: Option<schema::Time>,
}

fn row(queue: QueueView, now: UnixMs) -> QueueRow {
    let count = |state: StateName| queue.work_counts[state as usize];
    let started = queue.started_within_rate.unwrap_or(0);
    QueueRow {
        per_share: ShareLimitsView::of(&queue.config),
        shares: queue
            .shares
            .into_iter()
            .map(|share| ShareRow {
                name: share.name,
                queued: share.queued,
                running: share.running,
                paused_until: share.paused_until.map(schema::Time),
            })
            .collect(),
        weight: queue.config.weight,
        concurrency: queue.config.concurrency,
        rate: queue.config.rate.map(|rate| RateView { count: rate.count, per: Duration(rate.per_ms), started }),
        retention: RetentionView::of(&queue.config),
        ceiling: CeilingView::of(&queue.config),
        alert: AlertRuleView::of(&queue.config.fields),
        user: queue.config.fields.user().cloned(),
        trusted: queue.config.fields.trusted().map(|()| true),
        service_slots: queue.config.fields.service_slots().copied(),
        paused: queue.paused,
        held_by: queue.held.as_ref().map(|hold| match hold {
            Hold::Paused => "paused",
            Hold::QueueLimit(_) | Hold::KeyLimit { .. } => "concurrency",
            Hold::Rate(_) => "rate",
        }),
        opens_at: match queue.held {
            Some(Hold::Rate(until)) => Some(Time(until)),
            _ => None,
        },
        scheduled: count(StateName::Scheduled),
        queued: count(StateName::Queued),
        running: count(StateName::Running),
        retrying: count(StateName::Retrying),
        oldest_age_ms: queue.oldest.map(|since| now.since(since)),
        unschedulable: queue.unschedulable.map(|Unschedulable { jobs, reason }| UnschedulableView { jobs, reason }),
        name: queue.name,
        warnings: Vec::new(),
    }
}

/// `GET /v1/queues`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let query = &request.query;
    let limit = query.integer("limit", 1, 10_000)?;
    let name = query.one("name")?.unwrap_or_default();
    let freshness = read::refresh(api, query.is_local_read()?).await;
    let (backend, caller, name) = (api.backend.clone(), request.caller.clone(), name.to_owned());
    let page = move || {
        let (now, mut queues, mut after, mut total) = (backend.now(), Vec::new(), None, 0);
        loop {
            // In pieces, because the node can't apply journal entries while the ledger is held.
            let piece: Vec<QueueView> = backend.ledger().queues_after(after).take(QUEUES_PER_READ).collect();
            let Some(last) = piece.last() else { break };
            after = Some(parse_name(&last.name)?);
            let matching = piece.into_iter().filter(|queue| queue.name.contains(&name) && caller.may_use(&queue.name));
            queues.extend(matching.inspect(|_| total += 1).map(|queue| row(queue, now)));
            if let Some(limit) = limit {
                queues
                    .sort_by_key(|row| (row.unschedulable.is_none(), Reverse(row.queued + row.running + row.retrying)));
                queues.truncate(limit as usize);
            }
        }
        Response::json(&QueuePage { queues, total: limit.map(|_| total) })
    };
    Ok(read::in_turn(api, page).await??.with_staleness(freshness.stale_ms))
}

/// `GET /v1/queues/{name}`.
pub(crate) async fn one(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let name = parse_name(name)?;
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    Ok(Response::json(&row(find(api, &name)?, api.backend.now()))?.with_staleness(freshness.stale_ms))
}

fn find(api: &Api, name: &QueueName) -> Result<QueueView, Problem> {
    api.backend.ledger().queue(name).ok_or_else(|| {
        let detail =
            "a queue is created when you first submit a job to it or configure it. GET /v1/queues lists all queues";
        Problem::new(ProblemKind::NotFound, format!("there is no queue `{name}`; {detail}"))
    })
}

/// `DELETE /v1/queues/{name}`. A queue with jobs stays: without its settings, they would start or be deleted too early.
pub(crate) async fn delete(api: &Api, request: &Request) -> HandlerResult {
    let queue = parse_name(&request.object)?;
    read::refresh(api, false).await;
    let allowed_if = rights::check_deletion(&api.backend.ledger(), &request.caller, &queue)?;
    if find(api, &queue)?.counts.iter().any(|jobs| *jobs > 0) {
        let detail =
            format!("queue `{queue}` still has jobs; first purge the waiting jobs and delete the finished ones");
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }
    let act = QueueCommand::Set(QueueConfig { fields: Fields::of(field::Deleted(())), ..Default::default() });
    premises::with(allowed_if, commit_and_wait(api, Record::Queue(Box::new(QueueChange { queue, act })))).await?;
    Ok(Response::no_content())
}

/// `PUT` and `PATCH /v1/queues/{name}`.
pub(crate) async fn set(api: &Api, request: &Request, form: Form) -> HandlerResult {
    let (name, caller) = (parse_name(&request.object)?, &request.caller);
    read::refresh(api, false).await;

    let (config, warnings, allowed_if) = {
        let ledger = api.backend.ledger();
        let before = ledger.queue_config(&name);
        let (mut config, mut warnings) = change::plan(Author::of(caller), &before, &request.body, form)?;
        config.fields.extend(before.fields.project().cloned().map(field::Project));
        if let Some(rule) = config.fields.alert() {
            authorize_alert(&ledger, rule, &name, caller.hints())?;
        }

        let allowed_if = rights::check(&ledger, caller, &name, &config)?;
        if caller.is_cluster_admin() {
            warnings.extend(isolation::warning_for_tie(&ledger, &name, config.fields.user()));
        }
        (config, warnings, allowed_if)
    };
    premises::with(allowed_if, carry_out(api, name, QueueCommand::Set(config), warnings)).await
}

/// `POST /v1/queues/{name}:pause` and `:resume`.
pub(crate) async fn pause(api: &Api, request: &Request, name: &str, on: bool) -> HandlerResult {
    let body: PauseBody = json::read_optional(&request.body)?;
    let queue = parse_name(name)?;
    let warnings = warnings(api, request, &queue).await;
    if let Some(record) = body.for_share(api, &queue, on)? {
        return commit_and_show(api, queue, record, warnings).await;
    }
    let act = match on {
        true if !request.caller.is_cluster_admin() => QueueCommand::PauseByQueueAdmin,
        true => QueueCommand::Pause(true),
        false => {
            rights::check_resume(&api.backend.ledger(), &request.caller, &queue).map(|()| QueueCommand::Pause(false))?
        }
    };
    carry_out(api, queue, act, warnings).await
}

/// A queue may be paused before its first job, so an unknown name is no error.
async fn warnings(api: &Api, request: &Request, queue: &QueueName) -> Vec<Warning> {
    read::refresh(api, false).await;
    no_such_queue(&api.backend.ledger(), &request.caller, queue).into_iter().collect()
}

#[derive(Serialize, ToSchema)]
#[schema(as = Purged)]
pub(crate) struct PurgedView {
    cancelled: u64,
    /// Warnings that the queue name may be misspelt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

/// `POST /v1/queues/{name}:purge`: cancels all jobs that had not started when the request arrived, in several steps.
pub(crate) async fn purge(api: &Api, request: &Request, name: &str) -> HandlerResult {
    json::read_optional::<EmptyBody>(&request.body)?;
    let queue = parse_name(name)?;
    let warnings = warnings(api, request, &queue).await;
    let (mut cancelled, mut upto) = (0, None);
    loop {
        let change = QueueChange { queue: queue.clone(), act: QueueCommand::Purge { upto } };
        match commit(api, Record::Queue(Box::new(change))).await? {
            (Outcome::Purged(Purged { jobs, upto: end, more }), index) => {
                cancelled += u64::from(jobs);
                upto = Some(end);
                if !more {
                    wait_until_applied(api, index).await;
                    // A step that was sent twice reports only what its second try has cancelled.
                    let cancelled = cancelled.max(crate::audit::changes_made(api).unwrap_or(0));
                    return Response::json(&PurgedView { cancelled, warnings });
                }
            }
            (other, _) => {
                return Err(Problem::new(ProblemKind::Internal, format!("unexpected outcome of a purge: {other:?}")));
            }
        }
    }
}

async fn carry_out(api: &Api, queue: QueueName, act: QueueCommand, warnings: Vec<Warning>) -> HandlerResult {
    let record = Record::Queue(Box::new(QueueChange { queue: queue.clone(), act }));
    commit_and_show(api, queue, record, warnings).await
}

async fn commit_and_show(api: &Api, queue: QueueName, record: Record, warnings: Vec<Warning>) -> HandlerResult {
    commit_and_wait(api, record).await?;
    match api.backend.ledger().queue(&queue) {
        Some(view) => Response::json(&QueueRow { warnings, ..row(view, api.backend.now()) }),
        None => Response::json(&serde_json::json!({ "name": queue.as_str() })),
    }
}

fn parse_name(text: &str) -> Result<QueueName, Problem> {
    QueueName::parse(text).map_err(|why| Problem::new(ProblemKind::InvalidRequest, format!("`{text}`: {why}")))
}
