//! The settings of a queue, as clients write them and see them.

use crate::http::problem::{FieldError, Problem};
use crate::resources::isolation;
use crate::schema::Duration;
use relais_protocol::cluster::settings::SERVICE_SLOTS_MAX;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::queues::queue::{
    CONCURRENCY_MAX, QueueConfig, RATE_COUNT_MAX, RATE_PER_MS_MAX, Rate, Retention, ShareLimits, WEIGHT_MAX,
};
use relais_protocol::time::{is_plain_number, parse_duration_ms};
use relais_spec::alert::{AlertRuleView, RawAlert};
use relais_spec::json::Object;
use relais_spec::number::{number, text};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The limits that apply separately to each share (such as a tenant) within the queue.
#[derive(Serialize, ToSchema)]
#[schema(as = ShareLimits)]
pub(super) struct ShareLimitsView {
    concurrency: Option<u32>,
    rate: Option<ShareRate>,
}

#[derive(Serialize, ToSchema)]
struct ShareRate {
    count: u32,
    per: Duration,
}

impl ShareLimitsView {
    pub(super) fn of(config: &QueueConfig) -> Option<Self> {
        let limits = config.fields.per_share()?;
        let rate = limits.rate.map(|rate| ShareRate { count: rate.count, per: Duration(rate.per_ms) });
        Some(Self { concurrency: limits.concurrency, rate })
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Retention)]
pub(super) struct RetentionView {
    age: Option<Duration>,
    count: Option<u64>,
}

impl RetentionView {
    pub(super) fn of(config: &QueueConfig) -> Self {
        Self { age: config.retention.age_ms.map(Duration), count: config.retention.count }
    }
}

/// The limits set by a cluster admin.
#[derive(Serialize, ToSchema)]
#[schema(as = Ceiling)]
pub(super) struct CeilingView {
    concurrency: Option<u32>,
    rate: Option<ShareRate>,
    per_share: Option<ShareLimitsView>,
    retention: RetentionView,
}

impl CeilingView {
    /// Returns `None` if they are the limits in force.
    pub(super) fn of(config: &QueueConfig) -> Option<Self> {
        let ceiling = config.fields.ceiling().map(|_| config.of_cluster_admin())?;
        Some(Self {
            concurrency: ceiling.concurrency,
            rate: ceiling.rate.map(|rate| ShareRate { count: rate.count, per: Duration(rate.per_ms) }),
            per_share: ShareLimitsView::of(&ceiling),
            retention: RetentionView::of(&ceiling),
        })
    }
}

/// The configuration of a queue.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = QueueSpec)]
pub(crate) struct RawQueue {
    /// The queue's relative share of slots when several queues have waiting jobs.
    #[schema(minimum = 1, maximum = 1000, default = 1)]
    #[serde(default, deserialize_with = "number")]
    weight: Option<i64>,
    /// The maximum number of the queue's jobs that can run at the same time.
    #[schema(minimum = 1, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    concurrency: Option<i64>,
    /// The maximum number of the queue's jobs that can start per period.
    #[schema(value_type = Option<RawRate>)]
    rate: Option<Object<RawRate>>,
    #[schema(value_type = Option<RawShareLimits>)]
    per_share: Option<Object<RawShareLimits>>,
    /// How long the queue's finished jobs are kept. Defaults to the cluster's settings.
    #[schema(value_type = Option<RawRetention>)]
    retention: Option<Object<RawRetention>>,
    #[schema(value_type = Option<RawAlert>)]
    alert: Option<Object<RawAlert>>,
    /// The user that the queue's jobs run as. Jobs in other queues can't run as this user, unless their queue specifies the same
    /// user.
    user: Option<String>,
    /// Allows the queue's jobs to run on nodes without isolation, even with `isolation=required`.
    trusted: Option<bool>,
    /// The maximum total number of slots for the queue's services. Each instance counts as at least one slot.
    #[schema(minimum = 0, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    service_slots: Option<i64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = RateSpec)]
struct RawRate {
    /// The number of jobs that can start in each period.
    #[schema(required = true, nullable = false, minimum = 1, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    count: Option<i64>,
    /// The length of the period.
    #[schema(required = true, value_type = Duration)]
    #[serde(default, deserialize_with = "text")]
    per: Option<String>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = RetentionSpec)]
struct RawRetention {
    /// How long a finished job is kept.
    #[schema(value_type = Option<Duration>)]
    age: Option<String>,
    /// The maximum number of finished jobs to keep.
    #[schema(minimum = 0)]
    #[serde(default, deserialize_with = "number")]
    count: Option<i64>,
}

/// The limits that apply separately to each share (such as a tenant) within the queue.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = ShareLimitsSpec)]
struct RawShareLimits {
    /// The maximum number of jobs per share that can run at the same time.
    #[schema(minimum = 1, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    concurrency: Option<i64>,
    /// The maximum number of jobs per share that can start per period.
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
    let retention = RetentionView::of(config);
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
                format!("`{text}` has no unit; use a duration such as \"30d\" or \"12h\"")
            }
            Ok(ms) if (minimum..=maximum).contains(&ms) => return Some(ms),
            Ok(_) => {
                "is out of range: it must be greater than 0, and a rate limit's period can't exceed 31 days".to_owned()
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
