//! The text of an alert, as all channels show it. It has users' text, so each [format](super::formats) must escape it.

use crate::base::node::Node;
use relais_protocol::alert::{Alert, AlertEvent, Subject};
use relais_protocol::alert_message::AlertMessage;
use relais_protocol::time::UnixMs;

/// The text of an alert.
pub(super) struct Notice {
    /// The same in each try.
    pub(super) id: String,
    pub(super) alert: Alert,
    pub(super) is_reminder: bool,
    pub(super) at: UnixMs,
    /// The name of the cluster.
    pub(super) cluster: String,
    /// The page that says more.
    pub(super) link: String,
}

impl Notice {
    pub(super) fn of(node: &Node, name: &str, message: &AlertMessage) -> Self {
        let own_page = node.facts.read().http.clone();
        let (ledger, alert) = (node.ledger.read(), message.alert.clone());
        let path = match (alert.cause.job, &alert.subject) {
            (Some(id), _) if ledger.group_with_id(id).is_some() => format!("jobs?group={id}"),
            (_, Subject::Service(_)) => "services".to_owned(),
            (Some(id), Subject::Workflow(_)) => format!("runs/{id}"),
            (None, Subject::Workflow(name)) => format!("workflows/{name}"),
            (Some(id), _) => format!("jobs/{id}"),
            (None, Subject::Schedule(name)) => format!("schedules?name={name}"),
            (None, Subject::Node(name)) => format!("nodes/{name}"),
            (None, _) => String::new(),
        };
        let page = ledger.settings().page_url.as_ref().unwrap_or(&own_page).trim_end_matches('/');
        let (cluster, link) = (ledger.settings().name.clone(), format!("{page}/{path}"));
        Self { id: format!("alert_{name}"), alert, is_reminder: message.is_reminder, at: message.at, cluster, link }
    }

    /// Returns the headline, on one line.
    pub(super) fn title(&self) -> String {
        let reminder = if self.is_reminder { "reminder: " } else { "" };
        printable(&format!("{}: {reminder}{}", self.cluster, self.alert)).replace(['\n', '\t'], " ")
    }

    /// Returns the error, and since when the trouble lasts.
    pub(super) fn details(&self) -> String {
        let Alert { event, since, count, cause, .. } = &self.alert;
        let history = match (event, count) {
            (AlertEvent::Test, _) => String::new(),
            (_, 1) => format!("The trouble began at {since}."),
            (_, count) => format!("The trouble began at {since}, and has come up {count} times."),
        };
        printable(format!("{}\n{history}", cause.text).trim())
    }

    /// Returns the last lines of the job's output.
    pub(super) fn output(&self) -> String {
        printable(&self.alert.cause.output)
    }
}

/// Drops the colours of terminals, and the control characters besides line ends and tabs.
fn printable(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let first = parts.next().unwrap_or_default();
    let after_codes = parts.map(|part| part.split_once(|c: char| c.is_ascii_alphabetic()).map_or("", |(_, rest)| rest));
    let is_kept = |c: &char| !c.is_control() || matches!(c, '\n' | '\t');
    [first].into_iter().chain(after_codes).flat_map(str::chars).filter(is_kept).collect()
}
