//! Signs in by the device flow. The command talks only to the cluster, and the browser may be on another machine.

use crate::shared::failure::{Failure, one_line};
use relais_client::{Client, Error, Request, types};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// What RFC 8628 adds to the interval when the provider asks for fewer polls.
const SLOWER: Duration = Duration::from_secs(5);

/// Asks the provider for a code. Many companies block this.
pub(super) async fn start(client: &Client) -> Result<types::DeviceLogin, Error> {
    client.send(&Request::post("/v1/login/device:start", "{}")).await?.json()
}

/// Waits until the person has signed in.
pub(super) async fn finish(client: &Client, started: types::DeviceLogin) -> Result<types::Login, Failure> {
    tell!("To sign in, open {}", one_line(&started.url));
    tell!("and enter or confirm the code {}", one_line(&started.user_code));

    let poll = Request::post("/v1/login/device", json!({"device_code": started.device_code}).to_string());
    let started_at = Instant::now();
    let mut interval = Duration::from_secs(started.interval_seconds);
    while started_at.elapsed().as_secs() < started.expires_in_seconds {
        sleep(interval).await;
        match client.send(&poll).await {
            Ok(response) if response.status == 202 => {
                if response.json::<types::PendingLogin>()?.slow_down {
                    interval += SLOWER;
                }
            }
            Ok(response) => return Ok(response.json()?),
            Err(error) if may_pass(&error) => tell!("relais: still waiting: {}", one_line(&error.to_string())),
            Err(error) => return Err(error.into()),
        }
    }
    Err(Failure::Local("the code expired before you signed in; run `relais login` again".to_owned()))
}

/// The code outlives a failover, and a short outage of the provider.
pub(super) fn may_pass(error: &Error) -> bool {
    match error {
        Error::Refused(problem) => [429, 502, 503, 504].contains(&problem.status),
        Error::Unreachable(_) | Error::OutcomeUnknown { .. } => true,
        _ => false,
    }
}
