//! `relais cluster rotate-ca`: replaces the certificate authority and waits until all nodes use the new one.

use crate::shared::failure::{Failure, one_line};
use crate::shared::output::{Format, Printer};
use relais_client::{Client, Request, types};
use std::time::Duration;

const POLL_DELAY: Duration = Duration::from_millis(500);

/// Begins the replacement, or joins one that is under way.
pub(super) async fn run(printer: Printer, client: &Client, no_wait: bool) -> Result<(), Failure> {
    let mut response = client.send(&Request::post("/v1/cluster:rotate-ca", String::new())).await?;
    let mut told = String::new();
    loop {
        let certificates: types::Certificates = response.json()?;
        let Some(rotation) = certificates.rotation.filter(|_| !no_wait) else { break };
        let text = describe(&rotation);
        if text != told {
            printer.note(&text);
            told = text;
        }
        tokio::time::sleep(POLL_DELAY).await;
        response = client.send(&Request::get("/v1/cluster/certificates")).await?;
    }
    if let Format::Json | Format::Jsonl = printer.format {
        return printer.json(&response);
    }
    let certificates: types::Certificates = response.json()?;
    let text = match &certificates.rotation {
        Some(rotation) => describe(rotation),
        None => format!(
            "all nodes now use the new CA, which is valid until {}; existing join tokens no longer work",
            certificates.authority.expires_at
        ),
    };
    if printer.format == Format::Quiet { Ok(()) } else { printer.line(&one_line(&text)) }
}

/// Describes the current step, and what it waits for.
pub(crate) fn describe(rotation: &types::AuthorityRotation) -> String {
    let step = match rotation.step.as_str() {
        "distribute" => "distributing the new CA to the nodes",
        _ => "issuing node certificates from the new CA",
    };
    match rotation.waiting_for.as_slice() {
        [] => step.to_owned(),
        nodes => format!("{step}; waiting for {}", nodes.join(", ")),
    }
}
