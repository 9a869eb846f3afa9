//! Connects to the nodes that the cluster lists, as opposed to those whose addresses the user gave.
//!
//! A token only goes to such a node over HTTPS. It never goes to a worker-only node, whose owner could keep it.

use crate::shared::args::{ClientOptions, Target};
use crate::shared::failure::Failure;
use relais_client::trust::{Authority, Trust};
use relais_client::url::Address;
use relais_client::{Client, Request, types};
use std::time::Duration;

/// The nodes to which a load test may send requests with the user's token.
pub(crate) struct Peers {
    target: Target,
}

impl Peers {
    /// Chooses an address for each of `nodes`. If none is usable, it keeps the addresses that the user gave.
    ///
    /// # Errors
    /// If the cluster's CA certificate is needed and can't be read.
    pub(crate) async fn of(options: &ClientOptions, client: &Client, nodes: &[types::Node]) -> Result<Self, Failure> {
        let given = options.target()?;
        let addresses: Vec<Address> = nodes.iter().filter_map(|node| safe_address(&given, client, node)).collect();
        if addresses.is_empty() {
            return Ok(Self { target: given });
        }

        let is_plain = |address: &Address| !address.is_encrypted();
        let switches_to_https = given.addresses.iter().all(is_plain) && !addresses.iter().all(is_plain);
        let trust = match given.trust {
            // The address that already receives the token is trusted to name the CA, too.
            Trust::Machine if switches_to_https => Trust::Authority(read_authority(client).await?),
            trust => trust,
        };
        Ok(Self { target: Target { addresses, token: given.token, trust } })
    }

    /// Returns the addresses of the nodes. There is at least one.
    pub(crate) fn addresses(&self) -> &[Address] {
        &self.target.addresses
    }

    /// Creates a client for some of [`Peers::addresses`].
    ///
    /// # Errors
    /// If TLS can't be set up.
    pub(crate) fn client(&self, addresses: Vec<Address>, retry_for: Duration) -> Result<Client, Failure> {
        Ok(Client::new(addresses, self.target.token.clone(), &self.target.trust, retry_for)?)
    }
}

fn safe_address(given: &Target, client: &Client, node: &types::Node) -> Option<Address> {
    let usual = client.address_of(node)?;
    if given.addresses.contains(&usual) {
        return Some(usual);
    }
    if node.worker_only {
        return None;
    }
    if given.token.is_none() { Some(usual) } else { node.https.as_deref()?.parse().ok() }
}

async fn read_authority(client: &Client) -> Result<Authority, Failure> {
    let response = client.send(&Request::get("/v1/cluster/ca")).await?;
    Authority::parse(&String::from_utf8_lossy(&response.body))
        .map_err(|error| Failure::Local(format!("the cluster didn't send a valid CA certificate: {error}")))
}

/// Creates a client without a token, for a node's health check at `address`.
///
/// # Errors
/// If a setting or a file that it names is invalid.
pub(crate) fn probe_client(options: &ClientOptions, node: &types::Node, address: &Address) -> Result<Client, Failure> {
    let https = node.https.as_deref().and_then(|url| url.parse().ok());
    let (addresses, trust) = match https {
        // The cluster may reject plain HTTP from other machines. The probe has no secret, so any certificate will do.
        Some(https) if !address.is_encrypted() && !address.is_loopback() => {
            (vec![https, address.clone()], Trust::Anyone)
        }
        _ => (vec![address.clone()], options.target()?.trust),
    };
    Ok(Client::new(addresses, None, &trust, Duration::ZERO)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_client::BearerToken;
    use serde_json::json;

    #[test]
    fn a_token_only_travels_unencrypted_to_an_address_that_the_user_gave() {
        for (token, host, worker_only, expected) in [
            (Some("rlt_1"), "given.test", false, Some("http://given.test:7700")),
            (Some("rlt_1"), "other.test", false, Some("https://other.test:7700")),
            (Some("rlt_1"), "127.0.0.1", false, Some("https://127.0.0.1:7700")),
            (Some("rlt_1"), "plant.test", true, None),
            (None, "other.test", false, Some("http://other.test:7700")),
        ] {
            let addresses = vec!["http://given.test:7700".parse().unwrap()];
            let given = Target { addresses, token: token.and_then(BearerToken::new), trust: Trust::Anyone };
            let client = Client::new(given.addresses.clone(), None, &given.trust, Duration::ZERO).unwrap();
            let node = json!({
                "http": format!("http://{host}:7700"),
                "https": format!("https://{host}:7700"),
                "worker_only": worker_only,
            });

            let chosen = safe_address(&given, &client, &serde_json::from_value(node).unwrap());
            assert_eq!(chosen, expected.map(|url| url.parse().unwrap()), "{host}");
        }
    }
}
