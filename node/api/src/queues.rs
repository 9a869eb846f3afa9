//! Queues: showing, configuring, pausing, purging and deleting.
//!
//! A queue exists once a job was submitted to it or it was configured. A `PUT` replaces the whole configuration:
//! omitted fields get their defaults.

use crate::commit::{commit, commit_and_wait, wait_until_applied};
use crate::http::problem::{FieldError, Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::jobs::advice::no_such_queue;
use crate::schema::{self, Duration, Time};
use crate::{Api, isolation, read};
use relais_core::ledger::{Hold, QueueView, Unschedulable};
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::queue::{
    CONCURRENCY_MAX, Purged, QueueChange, QueueCommand, QueueConfig, RATE_COUNT_MAX, RATE_PER_MS_MAX, Rate, Retention,
    ShareLimits, WEIGHT_MAX,
};
use relais_protocol::record::{Outcome, Record};
use relais_protocol::settings::SERVICE_SLOTS_MAX;
use relais_protocol::spec::QueueName;
use relais_protocol::state::StateName;
use relais_protocol::time::{UnixMs, is_plain_number, parse_duration_ms};
use relais_spec::Warning;
use relais_spec::access::authorize_alert;
use relais_spec::alert::{AlertRuleView, RawAlert};
use relais_spec::json::{self, EmptyBody, Object};
use relais_spec::number::{number, text};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use utoipa::ToSchema;

const QUEUES_PER_READ: usize = 128;

#[derive(Serialize, ToSchema)]
#[schema(as = QueuePage)]
pub(crate) struct QueuePage {
    queues: Vec<QueueRow>,
    /// The number of matching queues; only with `limit`.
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
    /// The 20 shares with the most jobs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shares: Vec<ShareRow>,
    retention: RetentionView,
    /// The rule for its jobs and schedules. Left out if there is none.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<AlertRuleView>,
    /// The user that its jobs run as. Queues that are not tied to this user can't use it.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// Its jobs need no isolated node, even with `isolation=required`.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    trusted: Option<bool>,
    /// The most slots that its services take together. Each instance counts as one at least.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    service_slots: Option<u32>,
    paused: bool,
    /// Why no job of the queue can start: `paused`, `concurrency` or `rate`.
    #[schema(value_type = Option<schema::HeldBy>)]
    held_by: Option<&'static str>,
    /// When the rate limit allows the next job, if the queue is held by it.
    opens_at: Option<Time>,
    scheduled: u64,
    queued: u64,
    running: u64,
    retrying: u64,
    oldest_age_ms: Option<u64>,
    /// Signs that the request may mean another queue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
    /// The queued jobs that no online node could run, because none has the memory, the label or the kind, for example.
    /// Left out if there are none.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    unschedulable: Option<UnschedulableView>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Unschedulable)]
struct UnschedulableView {
    jobs: usize,
    /// The reason for most of them.
    reason: String,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Rate)]
struct RateView {
    count: u32,
    per: Duration,
    /// Jobs that started within the last period.
    started: u64,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Retention)]
struct RetentionView {
    age: Option<Duration>,
    count: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Share)]
struct ShareRow {
    name: String,
    queued: u64,
    running: u32,
}

/// The limits of each share.
#[derive(Serialize, ToSchema)]
#[schema(as = ShareLimits)]
struct ShareLimitsView {
    concurrency: Option<u32>,
    rate: Option<ShareRate>,
}

#[derive(Serialize, ToSchema)]
struct ShareRate {
    count: u32,
    per: Duration,
}

impl ShareLimitsView {
    fn of(config: &QueueConfig) -> Option<Self> {
        let limits = config.fields.per_share()?;
        let rate = limits.rate.map(|rate| ShareRate { count: rate.count, per: Duration(rate.per_ms) });
        Some(Self { concurrency: limits.concurrency, rate })
    }
}

fn row(queue: QueueView, now: UnixMs) -> QueueRow {
    let count = |state: StateName| queue.work_counts[state as usize];
    let started = queue.started_within_rate.unwrap_or(0);
    QueueRow {
        per_share: ShareLimitsView::of(&queue.config),
        shares: queue
            .shares
            .into_iter()
            .map(|share| ShareRow { name: share.name, queued: share.queued, running: share.running })
            .collect(),
        weight: queue.config.weight,
        concurrency: queue.config.concurrency,
        rate: queue.config.rate.map(|rate| RateView { count: rate.count, per: Duration(rate.per_ms), started }),
        retention: RetentionView {
            age: queue.config.retention.age_ms.map(Duration),
            count: queue.config.retention.count,
        },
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
            "a queue exists once a job was submitted to it or a PUT has configured it. GET /v1/queues lists all queues";
        Problem::new(ProblemKind::NotFound, format!("there is no queue `{name}`; {detail}"))
    })
}

/// `DELETE /v1/queues/{name}`. A queue with jobs stays: without its settings, they would start or be deleted too early.
pub(crate) async fn delete(api: &Api, name: &str) -> HandlerResult {
    let queue = parse_name(name)?;
    read::refresh(api, false).await;
    if find(api, &queue)?.counts.iter().any(|jobs| *jobs > 0) {
        let detail = format!("queue `{queue}` still has jobs; purge those that wait, and delete those that have ended");
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }
    let act = QueueCommand::Set(QueueConfig { fields: Fields::of(field::Deleted(())), ..Default::default() });
    commit_and_wait(api, Record::Queue(Box::new(QueueChange { queue, act }))).await?;
    Ok(Response::no_content())
}

/// `PUT /v1/queues/{name}`.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let name = parse_name(name)?;
    let raw: RawQueue = json::read(&request.body)?;
    let mut config = config(raw)?;
    read::refresh(api, false).await;
    let project = api
        .backend
        .ledger()
        .queue_rows()
        .find(|row| row.name == name)
        .and_then(|row| row.config.fields.project().cloned());
    config.fields.extend(project.map(field::Project));
    if let Some(rule) = config.fields.alert() {
        authorize_alert(&api.backend.ledger(), rule, &name)?;
    }
    let warning = isolation::warning_for_tie(&api.backend.ledger(), &name, config.fields.user());
    change(api, name, QueueCommand::Set(config), warning.into_iter().collect()).await
}

/// `POST /v1/queues/{name}:pause` and `:resume`.
pub(crate) async fn pause(api: &Api, request: &Request, name: &str, on: bool) -> HandlerResult {
    json::read_optional::<EmptyBody>(&request.body)?;
    let queue = parse_name(name)?;
    let warnings = warnings(api, &queue).await;
    change(api, queue, QueueCommand::Pause(on), warnings).await
}

/// A queue may be paused before its first job, so an unknown name is no error.
async fn warnings(api: &Api, queue: &QueueName) -> Vec<Warning> {
    read::refresh(api, false).await;
    no_such_queue(&api.backend.ledger(), queue).into_iter().collect()
}

#[derive(Serialize, ToSchema)]
#[schema(as = Purged)]
pub(crate) struct PurgedView {
    cancelled: u64,
    /// Signs that the request may mean another queue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

/// `POST /v1/queues/{name}:purge`: cancels all jobs that had not started when the request arrived, in several steps.
pub(crate) async fn purge(api: &Api, request: &Request, name: &str) -> HandlerResult {
    json::read_optional::<EmptyBody>(&request.body)?;
    let queue = parse_name(name)?;
    let warnings = warnings(api, &queue).await;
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

async fn change(api: &Api, queue: QueueName, act: QueueCommand, warnings: Vec<Warning>) -> HandlerResult {
    let record = Record::Queue(Box::new(QueueChange { queue: queue.clone(), act }));
    commit_and_wait(api, record).await?;
    match api.backend.ledger().queue(&queue) {
        Some(view) => Response::json(&QueueRow { warnings, ..row(view, api.backend.now()) }),
        None => Response::json(&serde_json::json!({ "name": queue.as_str() })),
    }
}

fn parse_name(text: &str) -> Result<QueueName, Problem> {
    QueueName::parse(text).map_err(|why| Problem::new(ProblemKind::InvalidRequest, format!("`{text}`: {why}")))
}

/// The configuration of a queue.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = QueueSpec)]
pub(crate) struct RawQueue {
    #[schema(minimum = 1, maximum = 1000, default = 1)]
    #[serde(default, deserialize_with = "number")]
    weight: Option<i64>,
    #[schema(minimum = 1, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    concurrency: Option<i64>,
    #[schema(value_type = Option<RawRate>)]
    rate: Option<Object<RawRate>>,
    #[schema(value_type = Option<RawShareLimits>)]
    per_share: Option<Object<RawShareLimits>>,
    #[schema(value_type = Option<RawRetention>)]
    retention: Option<Object<RawRetention>>,
    #[schema(value_type = Option<RawAlert>)]
    alert: Option<Object<RawAlert>>,
    /// The user that its jobs run as. Queues that are not tied to this user can't use it.
    user: Option<String>,
    /// Its jobs need no isolated node, even with `isolation=required`.
    trusted: Option<bool>,
    /// The most slots that its services take together. Each instance counts as one at least.
    #[schema(minimum = 0, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    service_slots: Option<i64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = RateSpec)]
struct RawRate {
    #[schema(required = true, nullable = false, minimum = 1, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    count: Option<i64>,
    #[schema(required = true, value_type = Duration)]
    #[serde(default, deserialize_with = "text")]
    per: Option<String>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = RetentionSpec)]
struct RawRetention {
    #[schema(value_type = Option<Duration>)]
    age: Option<String>,
    #[schema(minimum = 0)]
    #[serde(default, deserialize_with = "number")]
    count: Option<i64>,
}

/// The limits of each share.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = ShareLimitsSpec)]
struct RawShareLimits {
    #[schema(minimum = 1, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    concurrency: Option<i64>,
    #[schema(value_type = Option<RawRate>)]
    rate: Option<Object<RawRate>>,
}

impl RawShareLimits {
    /// They are written like the limits of a queue.
    fn check(self) -> Result<Option<field::PerShare>, Problem> {
        let as_queue = RawQueue { concurrency: self.concurrency, rate: self.rate, ..RawQueue::default() };
        let checked = own_config(as_queue).map_err(|problem| problem.with_pointer_prefix("/per_share"))?;
        let limits = ShareLimits { concurrency: checked.concurrency, rate: checked.rate };
        Ok((limits != ShareLimits::default()).then_some(field::PerShare(limits)))
    }
}

pub(crate) fn config(mut raw: RawQueue) -> Result<QueueConfig, Problem> {
    let per_share = raw.per_share.take().map(|limits| limits.0.check()).transpose()?;
    let mut config = own_config(raw)?;
    config.fields.extend(per_share.flatten());
    Ok(config)
}

/// Returns a configuration as the body of a `PUT`.
pub(crate) fn shown(config: &QueueConfig) -> serde_json::Value {
    let rate = config.rate.map(|rate| serde_json::json!({"count": rate.count, "per": Duration(rate.per_ms)}));
    let retention = RetentionView { age: config.retention.age_ms.map(Duration), count: config.retention.count };
    serde_json::json!({"weight": config.weight, "concurrency": config.concurrency, "rate": rate, "retention": retention,
        "user": config.fields.user(), "trusted": config.fields.trusted().map(|()| true),
        "service_slots": config.fields.service_slots(),
        "alert": AlertRuleView::of(&config.fields), "per_share": ShareLimitsView::of(config)})
}

fn own_config(raw: RawQueue) -> Result<QueueConfig, Problem> {
    let mut errors = Vec::new();
    let mut fields: Fields<of::QueueConfig> =
        raw.alert.and_then(|alert| alert.0.check(&mut errors)).into_iter().collect();
    errors.extend(raw.user.as_deref().and_then(|user| isolation::check_user_name(user).err()));
    fields.extend(raw.user.map(field::User));
    fields.extend((raw.trusted == Some(true)).then_some(field::Trusted(())));

    let (rate, retention) = (raw.rate.as_ref().map(|rate| &rate.0), raw.retention.as_ref().map(|kept| &kept.0));
    for (pointer, is_missing) in [
        ("/rate/count", rate.is_some_and(|rate| rate.count.is_none())),
        ("/rate/per", rate.is_some_and(|rate| rate.per.is_none())),
    ] {
        if is_missing {
            let detail = "is missing; a rate has the form {\"count\": 100, \"per\": \"1s\"}".to_owned();
            errors.push(FieldError { pointer: pointer.to_owned(), detail });
        }
    }
    let mut number = |number: i64, pointer: &str, minimum: i64, maximum: i64| {
        if !(minimum..=maximum).contains(&number) {
            let detail = format!("is {number}, but must be an integer from {minimum} to {maximum}");
            errors.push(FieldError { pointer: pointer.to_owned(), detail });
        }
        number.clamp(minimum, maximum)
    };
    let weight = number(raw.weight.unwrap_or(1), "/weight", 1, WEIGHT_MAX.into()) as u32;
    let service_slots =
        raw.service_slots.map(|slots| number(slots, "/service_slots", 0, SERVICE_SLOTS_MAX.into()) as u32);
    fields.extend(service_slots.map(field::ServiceSlots));
    let maximum = i64::from(CONCURRENCY_MAX);
    let concurrency = raw.concurrency.map(|limit| number(limit, "/concurrency", 1, maximum) as u32);
    let count = rate.and_then(|rate| rate.count);
    let count = count.map(|count| number(count, "/rate/count", 1, RATE_COUNT_MAX.into()) as u32);
    let kept = retention.and_then(|retention| retention.count);
    let kept = kept.map(|count| number(count, "/retention/count", 0, i64::MAX) as u64);
    let mut span = |text: &str, pointer: &str, minimum: u64, maximum: u64| {
        let detail = match parse_duration_ms(text) {
            // Whoever writes `"age": "30"` means days.
            Ok(_) if pointer == "/retention/age" && is_plain_number(text) => {
                format!("`{text}` has no unit; write it like \"30d\" or \"12h\"")
            }
            Ok(ms) if (minimum..=maximum).contains(&ms) => return Some(ms),
            Ok(_) => {
                "is out of range: it must be longer than 0, and the period of a rate may be at most 31 days".to_owned()
            }
            Err(why) => why,
        };
        errors.push(FieldError { pointer: pointer.to_owned(), detail });
        None
    };
    let per_ms = rate.and_then(|rate| rate.per.as_deref());
    let per_ms = per_ms.and_then(|per| span(per, "/rate/per", 1, RATE_PER_MS_MAX));
    let age = retention.and_then(|retention| retention.age.as_deref());
    let age_ms = age.and_then(|age| span(age, "/retention/age", 1, u64::MAX));
    if !errors.is_empty() {
        return Err(Problem::invalid_fields(errors));
    }
    let rate = count.zip(per_ms).map(|(count, per_ms)| Rate { count, per_ms });
    Ok(QueueConfig { weight, concurrency, rate, retention: Retention { age_ms, count: kept }, fields })
}
