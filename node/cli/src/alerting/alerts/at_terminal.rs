//! Keeps a failure from paging anybody if the person who started the job saw it fail.
//!
//! The submit asks the cluster to hold the job's alert for a moment, and this program dismisses the alert after it has shown the
//! failure. If the person presses Ctrl-C or the terminal closes, nobody dismisses the alert, and it is sent as usual.

use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use relais_client::types::{Alert, AlertPage};
use relais_client::{Client, Request, Response};
use serde_json::{Value, json};

/// A person at a terminal who is waiting for a job or an array to end.
#[derive(Clone, Copy)]
pub(crate) struct Follower {
    is_present: bool,
}

impl Follower {
    pub(crate) fn new(printer: Printer, waits: bool) -> Self {
        Self { is_present: waits && printer.error_terminal }
    }

    /// Asks the cluster to hold the alert of the job that this request submits.
    pub(crate) fn announce(self, submit: Request) -> Request {
        if self.is_present { submit.prefer("alert=delayed") } else { submit }
    }

    /// Dismisses the alerts about a submit whose failure has been shown. If that fails, they are sent, which is the safe outcome.
    pub(crate) async fn acknowledge(self, client: &Client, submitted: &Response) {
        if self.is_present {
            drop(dismiss_alerts(client, submitted).await);
        }
    }
}

async fn dismiss_alerts(client: &Client, submitted: &Response) -> Result<(), Failure> {
    let submitted: Value = submitted.json()?;
    // A deduplicated job may belong to somebody else.
    if submitted["deduplicated"] == true {
        return Ok(());
    }
    let id = submitted["group"].as_str().or(submitted["id"].as_str());

    // The subject is `job` if the person asked for an alert. A higher count means that other jobs failed too.
    let is_only_about_it = |alert: &&Alert| {
        alert.subject == "queue"
            && alert.event == "failed"
            && alert.count == 1
            && id.is_some()
            && alert.whole.as_deref() == id
    };
    let page: AlertPage = client.send(&Request::get("/v1/alerts")).await?.json()?;
    let ids: Vec<&String> = page.alerts.iter().filter(is_only_about_it).map(|alert| &alert.id).collect();
    if !ids.is_empty() {
        let body = json!({"ids": ids, "note": "seen at the terminal"});
        client.send(&Request::post("/v1/alerts:dismiss", body.to_string())).await?;
    }
    Ok(())
}
