//! `GET /v1/history`: how many jobs were submitted, waited, ran and ended, for charts.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::samples::{Durations, Sample};
use crate::schema::Time;
use relais_core::ledger::BUCKET_BOUNDS_MS;
use relais_protocol::ids::NodeId;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use serde::Serialize;
use utoipa::ToSchema;

/// How long samples are kept, in ms.
const RANGE_MAX_MS: u64 = 48 * 3_600_000;

/// The duration that `percent` of all durations do not exceed, in ms; `None` if there are none.
///
/// It is estimated. The buckets are wide, so the sum of the durations decides where in their buckets they lie. That makes a
/// single duration exact.
fn percentile(durations: &Durations, percent: u64) -> Option<u64> {
    let lowers = [0].into_iter().chain(BUCKET_BOUNDS_MS);
    let uppers = BUCKET_BOUNDS_MS.into_iter().chain([durations.sum_ms]);
    let bucket = |(count, (lower, upper)): (u32, (u64, u64))| {
        (f64::from(count), lower as f64, upper.saturating_sub(lower) as f64)
    };
    let buckets: Vec<(f64, f64, f64)> = durations.counts.into_iter().zip(lowers.zip(uppers)).map(bucket).collect();
    let least: f64 = buckets.iter().map(|(count, lower, _)| count * lower).sum();
    let room: f64 = buckets.iter().map(|(count, _, width)| count * width).sum();
    // Where the middle duration of each bucket lies, from 0 to 1.
    let middle = ((durations.sum_ms as f64 - least) / room.max(1.0)).clamp(0.0, 1.0);
    let all: u64 = durations.counts.into_iter().map(u64::from).sum();
    let mut rank = (all * percent).div_ceil(100) as f64;
    for (count, lower, width) in buckets.into_iter().filter(|(count, ..)| *count > 0.0) {
        if rank <= count {
            let place = middle + middle.min(1.0 - middle) * ((2.0 * rank - 1.0) / count - 1.0);
            return Some((lower + width * place).round() as u64);
        }
        rank -= count;
    }
    None
}

/// The cluster's history. Each list has one value for each timestamp in `at`.
#[derive(Serialize, ToSchema)]
#[schema(as = History)]
pub(crate) struct HistoryView {
    /// The node that recorded the history.
    recorded_by: String,
    /// The end of each interval.
    at: Vec<Time>,
    /// The length of each interval.
    interval_ms: Vec<u32>,
    /// The number of jobs submitted during each interval.
    submitted: Vec<u32>,
    succeeded: Vec<u32>,
    failed: Vec<u32>,
    cancelled: Vec<u32>,
    expired: Vec<u32>,
    /// The number of jobs that were ready to start at the end of each interval.
    queued: Vec<u32>,
    running: Vec<u32>,
    /// The total number of slots on nodes that accept jobs.
    slots: Vec<u32>,
    /// How long jobs waited before an attempt started; null if none started.
    wait_ms: Percentiles,
    /// How long attempts ran; null if none finished.
    run_ms: Percentiles,
    /// The history of the requested node, if available.
    node: Option<NodeHistory>,
}

/// Estimated 50th and 95th percentiles of job durations.
#[derive(Serialize, ToSchema)]
struct Percentiles {
    p50: Vec<Option<u64>>,
    p95: Vec<Option<u64>>,
}

/// A node's history. Values are null for periods when the node was unknown.
#[derive(Serialize, ToSchema)]
struct NodeHistory {
    running: Vec<Option<u16>>,
    cpu_percent: Vec<Option<u8>>,
}

impl Percentiles {
    fn of(samples: &[Sample], durations: fn(&Sample) -> &Durations) -> Self {
        let all = |percent| samples.iter().map(|sample| percentile(durations(sample), percent)).collect();
        Self { p50: all(50), p95: all(95) }
    }
}

fn view(recorded_by: String, samples: &[Sample], node: Option<NodeId>) -> HistoryView {
    let all = |value: fn(&Sample) -> u32| samples.iter().map(value).collect();
    let node = node.map(|id| samples.iter().map(|sample| sample.node(id)).collect::<Vec<_>>());
    let node = node.filter(|samples| samples.iter().any(Option::is_some));
    HistoryView {
        recorded_by,
        at: samples.iter().map(|sample| Time(sample.at)).collect(),
        interval_ms: all(|sample| sample.interval_ms),
        submitted: all(|sample| sample.submitted),
        succeeded: all(|sample| sample.ended[0]),
        failed: all(|sample| sample.ended[1]),
        cancelled: all(|sample| sample.ended[2]),
        expired: all(|sample| sample.ended[3]),
        queued: all(|sample| sample.queued),
        running: all(|sample| sample.running),
        slots: all(|sample| sample.slots),
        wait_ms: Percentiles::of(samples, |sample| &sample.waited),
        run_ms: Percentiles::of(samples, |sample| &sample.ran),
        node: node.map(|samples| NodeHistory {
            running: samples.iter().map(|sample| sample.map(|sample| sample.running)).collect(),
            cpu_percent: samples.iter().map(|sample| sample.and_then(|sample| sample.cpu_percent)).collect(),
        }),
    }
}

/// `GET /v1/history`.
pub(crate) fn show(api: &Api, request: &Request) -> HandlerResult {
    let query = &request.query;
    let text = query.one("range")?.unwrap_or("1h");
    let wrong = |why: &str| Problem::new(ProblemKind::InvalidRequest, format!("`range` is `{text}`, but {why}"));
    let range = parse_duration_ms(text).map_err(|why| wrong(&why))?;
    if !(1..=RANGE_MAX_MS).contains(&range) {
        return Err(wrong("must be between 1ms and 2d, because a node keeps its history for 2 days"));
    }
    let node = match query.one("node")? {
        None => None,
        Some(name) => {
            let ledger = api.backend.ledger();
            let id = ledger.nodes().find(|row| row.name == name).map(|row| row.id);
            Some(id.ok_or_else(|| Problem::no_such_node(name))?)
        }
    };
    let samples = api.backend.samples(UnixMs(api.backend.now().0.saturating_sub(range)));
    Response::json(&view(api.backend.response_metadata().node, &samples, node))
}

#[cfg(test)]
mod tests;
