//! `relais events`: prints the cluster's events, and follows them across failovers and from node to node.

use crate::shared::args::ClientOptions;
use crate::shared::event_stream;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use relais_client::url::Query;
use relais_client::{Client, Request};
use serde_json::Value;
use sse_core::{MessageEvent, SseDecoder};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// If a stream has no bytes for this long, the connection is considered broken. Keep-alive comments count as bytes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Show or follow recent cluster events
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais events
  relais events -f --types node,cluster
  relais events -f --job 019abf3c-7d0a-7cc2-b0a4-2f1f1f0b9a11 -o jsonl")]
pub(crate) struct Events {
    /// Print new events as they happen, until you press Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Only events of these types, separated by commas
    #[arg(long, value_name = "TYPE", value_delimiter = ',', value_parser = ["job", "node", "schedule", "service", "cluster"])]
    types: Vec<String>,
    /// Only events for this job
    #[arg(long, value_name = "ID")]
    job: Option<String>,
    #[command(flatten)]
    options: ClientOptions,
}

impl Events {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        let request = Request::stream(self.path(), client.retry_for_waiting());
        if self.follow {
            unless_interrupted(follow(&client, &request, printer)).await.unwrap_or(Ok(()))?;
        } else {
            let response = client.open_stream(&request, None).await?;
            print_stream(response, &mut event_stream::decoder(), printer).await?;
        }
        Ok(0)
    }

    fn path(&self) -> String {
        let mut query = Query::default();
        if !self.types.is_empty() {
            query.append_pair("types", &self.types.join(","));
        }
        if let Some(job) = &self.job {
            query.append_pair("job", job);
        }
        if !self.follow {
            query.append_pair("follow", "false");
        }
        query.path("/v1/events")
    }
}

/// Prints events without end. If the stream breaks, it reconnects, to another node if there is one, and resumes after
/// the last event.
async fn follow(client: &Client, request: &Request, printer: Printer) -> Result<(), Failure> {
    let mut decoder = event_stream::decoder();
    let mut last_received = Instant::now();
    loop {
        let last_id = decoder.last_event_id().cloned();
        let response = client.open_stream(request, last_id.as_deref()).await?;
        if print_stream(response, &mut decoder, printer).await? {
            last_received = Instant::now();
        } else if last_received.elapsed() > client.retry_for_waiting() {
            let message = "the nodes keep closing the event stream; check them with `relais nodes`";
            return Err(Failure::Local(message.to_owned()));
        }
        client.switch_node();
        decoder.reconnect();
        sleep(RECONNECT_DELAY).await;
    }
}

/// Prints events until the stream ends. Returns true if it received any bytes.
async fn print_stream(
    mut response: reqwest::Response,
    decoder: &mut SseDecoder,
    printer: Printer,
) -> Result<bool, Failure> {
    let mut received_bytes = false;
    while let Ok(Ok(Some(bytes))) = timeout(IDLE_TIMEOUT, response.chunk()).await {
        received_bytes = true;
        for event in event_stream::decode(decoder, &bytes)? {
            printer.line(&format_event(&event, printer)?)?;
        }
    }
    Ok(received_bytes)
}

/// Formats an event as one line: JSON with the event's name added, or text.
fn format_event(event: &MessageEvent, printer: Printer) -> Result<String, Failure> {
    let mut data: Value = serde_json::from_str(&event.data).map_err(relais_client::Error::from)?;
    if matches!(printer.format, Format::Json | Format::Jsonl) {
        data["event"] = event.event.clone().into();
        return Ok(data.to_string());
    }
    let time = data["at"].as_str().unwrap_or("-").to_owned();
    let mut fields = Vec::new();
    for (name, value) in data.as_object().into_iter().flatten().filter(|(name, _)| *name != "at" && *name != "state") {
        fields.push(format!("{name}={}", value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    }
    Ok(format!("{time}  {:<22} {}", event.event, crate::shared::failure::one_line(&fields.join(" "))))
}
