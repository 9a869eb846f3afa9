//! Prepares the attempts of `message` steps on the dispatcher, which knows their channels and the secrets of those.

use crate::base::node::Node;
use crate::jobs::secrets::Access;
use relais_formats::MessagePayload;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::secret::Plaintext;
use relais_protocol::message::AttemptInput;
use relais_spec::access::secrets_of;
use relais_worker::executor::InputError;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// All that a node needs to send a message. It holds the values of secrets, so it does not implement `Debug`.
#[derive(Serialize, Deserialize)]
pub(crate) struct MessageTask {
    pub(crate) message: MessagePayload,
    /// The settings of the channels, by name.
    pub(crate) channels: BTreeMap<String, Map<String, Value>>,
    pub(crate) secrets: BTreeMap<String, String>,
    pub(crate) sender: Sender,
}

/// Where a message comes from.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sender {
    pub(crate) cluster: String,
    pub(crate) workflow: Option<String>,
    pub(crate) run: Option<String>,
    pub(crate) step: Option<String>,
    /// The page of its run.
    pub(crate) url: String,
}

fn refused(error: impl ToString) -> InputError {
    InputError::Refused(error.to_string())
}

/// Returns the input of an attempt. Its payload is a [`MessageTask`].
pub(crate) async fn input(node: &Node, access: &mut Access<'_>) -> Result<AttemptInput, InputError> {
    let job = access.job;
    let message = MessagePayload::parse_text(&job.spec.payload).map_err(refused)?;

    let mut channels = BTreeMap::new();
    let mut secrets = BTreeMap::new();
    for name in &message.to {
        let (stored, _) = access.document(DocumentKind::Channel.named(name))?;
        let settings: Map<String, Value> = serde_json::from_str(&stored.text).map_err(refused)?;
        for secret in
            secrets_of(&stored).map_err(|_| refused(format!("the channel `{name}` is unreadable; set it again")))?
        {
            let value = access.secret_of_channel(&secret.name).await?;
            secrets.insert(secret.name, value.0);
        }
        channels.insert(name.clone(), settings);
    }

    let own_page = node.facts.read().http.clone();
    let ledger = node.ledger.read();
    let page = ledger.settings().page_url.as_ref().unwrap_or(&own_page).trim_end_matches('/');
    let step = job.role().step();
    let sender = Sender {
        cluster: ledger.settings().name.clone(),
        workflow: step.map(|step| step.run.schedule.clone()),
        run: step.map(|step| step.run.id.to_string()),
        step: step.map(|step| step.name.clone()),
        url: step.map_or_else(|| format!("{page}/jobs/{}", job.id), |step| format!("{page}/runs/{}", step.run.id)),
    };

    let masked = secrets.values().cloned().map(Plaintext).collect();
    let task = serde_json::to_string(&MessageTask { message, channels, secrets, sender }).map_err(refused)?;
    Ok(AttemptInput { payload: Some(Plaintext(task)), secrets: masked, ..AttemptInput::default() })
}
