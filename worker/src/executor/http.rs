//! The executor of kind `http`: sends one request. An answer with a 2xx status succeeds, anything else fails with the
//! error type `http`. If a 2xx answer can't be the result that the job asks for, the job fails for good.
//!
//! The body of the answer is streamed to the attempt's stdout. The headers of the request contain the job id, the
//! attempt number and the fencing token, so the server can recognize repeated requests. When the attempt is stopped or
//! times out, the connection is closed; the server may or may not have handled the request.

mod redirects;
mod result;

use super::origin;
use super::{AttemptResult, AttemptStatus, Clock, Executor, StopSignal, Task, run_with_limits};
use crate::http_client::{HttpClient, error_text, header_text, url_text};
use crate::output::{Capture, Stream};
use futures::future::{BoxFuture, FutureExt};
use redirects::Answer;
use relais_formats::{Body, HttpPayload, ResultForm};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::lease::RESULT_BYTES_MAX;
use reqwest::Method;
use reqwest::header::{CONTENT_ENCODING, HeaderValue};
use std::sync::Arc;

/// Headers for the members of an array. An input that is not valid in a header is omitted.
const ORIGIN_HEADERS: [(&str, &str); 3] = [
    (origin::GROUP, "Relais-Group-Id"),
    (origin::INDEX, "Relais-Array-Index"),
    (relais_formats::ARRAY_INPUT, "Relais-Array-Input"),
];
/// The trace context of the submit, unless the payload sets its own.
const TRACE_HEADERS: [(&str, &str); 2] = [(origin::TRACE_PARENT, "traceparent"), (origin::TRACE_STATE, "tracestate")];

/// The executor of kind `http`. Install a default rustls crypto provider before its first request.
pub struct Http {
    clock: Clock,
    client: HttpClient,
}

impl Http {
    /// Creates the executor.
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        Self { clock, client: HttpClient::new(None) }
    }

    async fn exchange(&self, payload: HttpPayload, task: &Task) -> AttemptStatus {
        let what = format!("{} {}", payload.method, url_text(&payload.url));
        let result_form = payload.result;
        let method = payload.method.clone();
        let answer = async {
            let client = self.client.get().await?;
            redirects::send(&client, request(&client, payload, task)?).await
        };
        match answer.await {
            Ok(answer) => receive(answer, &method, &what, result_form, &task.output).await,
            Err(error) => failed(&what, error),
        }
    }
}

fn request(client: &reqwest::Client, payload: HttpPayload, task: &Task) -> Result<reqwest::Request, reqwest::Error> {
    let json = matches!(payload.body, Some(Body::Json(_)));
    let typed = payload.headers.iter().any(|(name, _)| *name == reqwest::header::CONTENT_TYPE);
    let has_trace = payload.headers.iter().any(|(name, _)| TRACE_HEADERS.iter().any(|(_, header)| name == header));
    let trace_headers = TRACE_HEADERS.iter().filter(|_| !has_trace);
    let mut request = client
        .request(payload.method, payload.url)
        .header("Relais-Job-Id", task.job.to_string())
        .header("Relais-Attempt", task.attempt)
        .header("Relais-Fence", task.fence.0)
        .headers(payload.headers.into_iter().collect());
    for (variable, header) in ORIGIN_HEADERS.iter().chain(trace_headers).copied() {
        let value = task.extra_env.iter().find(|(name, _)| name == variable);
        let value = value.and_then(|(_, value)| HeaderValue::from_bytes(value.as_bytes()).ok());
        request = value.into_iter().fold(request, |request, value| request.header(header, value));
    }
    if json && !typed {
        request = request.header(reqwest::header::CONTENT_TYPE, "application/json");
    }
    match payload.body {
        Some(Body::Text(text) | Body::Json(text)) => request.body(text).build(),
        None => request.build(),
    }
}

impl Executor for Http {
    fn run(self: Arc<Self>, task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult> {
        async move {
            let started_at = (self.clock)();
            let status = match HttpPayload::parse_text(&task.payload) {
                Ok(payload) => run_with_limits(self.exchange(payload, &task), task.timeout_ms, stop).await,
                Err(error) => AttemptStatus::failed(ErrorKind::Http, error.to_string()),
            };
            status.with(task.output, started_at, (self.clock)())
        }
        .boxed()
    }
}

/// Stores the body of an answer. The status decides whether the attempt succeeds.
async fn receive(
    answer: Answer,
    method: &Method,
    what: &str,
    result_form: Option<ResultForm>,
    output: &Capture,
) -> AttemptStatus {
    let Answer { mut response, redirected_to, refusal } = answer;
    let status = response.status();
    let unusable = |why: &str| {
        let advice = result::advice(method);
        let message = format!(
            "{what} returned {status}, so the request was accepted and won't be retried. However, the response {why}; \
             {advice}"
        );
        AttemptStatus::failed(ErrorKind::WorkerFinal, message)
    };

    let mut body = Vec::new();
    loop {
        match response.chunk().await {
            Ok(Some(bytes)) => {
                if result_form.is_some() && body.len() <= RESULT_BYTES_MAX {
                    body.extend_from_slice(&bytes);
                }
                output.write(Stream::Stdout, bytes.to_vec()).await;
            }
            Ok(None) => break,
            Err(error) if status.is_success() && result_form.is_some() && !method.is_safe() => {
                return unusable(&format!("was cut off: {}", error_text(error)));
            }
            Err(error) => return failed(what, error),
        }
    }
    if status.is_success() {
        let encoding = header_text(response.headers(), CONTENT_ENCODING);
        if !body.is_empty()
            && let Some(encoding) = encoding
            && result::is_compression(encoding)
        {
            return unusable(&format!(
                "is compressed (`Content-Encoding: {encoding}`); try sending `Accept-Encoding: identity`"
            ));
        }

        let content_type = header_text(response.headers(), reqwest::header::CONTENT_TYPE);
        return match result_form.map(|form| result::of(&body, form, content_type.unwrap_or_default())).transpose() {
            Ok(result) => AttemptStatus { result, ..AttemptStatus::succeeded() },
            Err(why) => unusable(&why),
        };
    }
    let via = redirected_to.map(|url| format!(" after a redirect to {}", url_text(&url)));
    let refusal = refusal.map(|refusal| format!("; {refusal}"));
    let (via, refusal) = (via.unwrap_or_default(), refusal.unwrap_or_default());
    AttemptStatus::failed(ErrorKind::Http, format!("{what} returned {status}{via}{refusal}"))
}

fn failed(what: &str, error: reqwest::Error) -> AttemptStatus {
    AttemptStatus::failed(ErrorKind::Http, format!("{what} failed: {}", error_text(error)))
}
