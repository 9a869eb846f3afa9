//! Metrics of HTTP requests: number and duration, by route and status class.
//!
//! The rows of a route are looked up on its first request. After that, counting is an atomic addition without locks.
//! The label is the pattern of the route and not the path, so the number of rows is limited.

use crate::exposition::Page;
use crate::http::route::Route;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts};
use std::sync::OnceLock;
use std::time::Duration;

/// The upper bounds of the histogram buckets, in seconds.
const BOUNDS: [f64; 12] = [0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];
/// The status classes.
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The metrics of each route, and of requests without a route.
pub(crate) struct RequestMetrics {
    requests: IntCounterVec,
    times: HistogramVec,
    rows: Vec<OnceLock<RouteMetrics>>,
}

struct RouteMetrics {
    name: &'static str,
    by_class: [OnceLock<IntCounter>; CLASSES.len()],
    times: Histogram,
}

impl RequestMetrics {
    /// Creates the metrics for so many routes.
    pub(crate) fn new(routes: usize) -> Self {
        let requests = Opts::new("relais_http_requests_total", "HTTP requests, by route and status class.");
        let help = "Duration of HTTP requests, including any time spent in a long poll.";
        let times = HistogramOpts::new("relais_http_request_duration_seconds", help).buckets(BOUNDS.to_vec());
        Self {
            requests: IntCounterVec::new(requests, &["route", "code"]).expect("valid names"),
            times: HistogramVec::new(times, &["route"]).expect("valid names and rising bounds"),
            rows: (0..=routes).map(|_| OnceLock::new()).collect(),
        }
    }

    /// Counts a response.
    pub(crate) fn count(&self, route: Option<&'static Route>, status: u16, took: Duration) {
        let (index, name) = route.map_or((self.rows.len() - 1, "none"), |route| (route.row, &route.label));
        let times = || self.times.with_label_values(&[name]);
        let row = self.rows[index].get_or_init(|| RouteMetrics { name, by_class: Default::default(), times: times() });
        let class = usize::from(status / 100).clamp(1, CLASSES.len()) - 1;
        let of_class = || self.requests.with_label_values(&[row.name, CLASSES[class]]);
        row.by_class[class].get_or_init(of_class).inc();
        row.times.observe(took.as_secs_f64());
    }

    /// Adds the metrics to the page.
    pub(crate) fn add_to(&self, page: &mut Page) {
        page.collect(&self.requests);
        page.collect(&self.times);
    }
}
