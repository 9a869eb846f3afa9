//! The right to manage tokens: an admin token, or the secret in the data directory of a node on this machine.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use relais_client::trust::Trust;
use relais_client::url::Address;
use relais_client::{BearerToken, Client, Request, Response};
use relais_host::data_dir::LocalAccess;
use std::path::Path;
use std::time::Duration;

/// A client for requests about tokens.
pub(super) struct Access {
    pub(super) client: Client,
    addresses: Vec<Address>,
}

impl Access {
    /// Uses the node that runs with `data_dir` if there is one, and otherwise the cluster of the options.
    pub(super) fn new(options: &ClientOptions, data_dir: Option<&Path>) -> Result<Self, Failure> {
        let Some(data_dir) = data_dir else {
            return Ok(Self { client: options.client()?, addresses: options.addresses()? });
        };
        let access = LocalAccess::read(data_dir).map_err(|error| {
            Failure::Usage(format!(
                "{error}; set --data-dir to the directory of a node running on this machine, and run this command as that \
                 node's user or as root"
            ))
        })?;
        Ok(Self { client: owner_client(&access, options.retry_for)?, addresses: Vec::new() })
    }

    /// Sends a request. If there is no valid admin token, the node names its data directory, and the request is sent
    /// again with the secret from there.
    pub(super) async fn send(&mut self, request: &Request) -> Result<Response, Failure> {
        let result = self.client.send(request).await.map_err(Failure::from);
        let Err(Failure::Refused(problem)) = &result else { return result };
        let found = problem.data_dir.as_deref().and_then(|dir| LocalAccess::read(dir.as_ref()).ok());
        // At the far end of a tunnel, the same path belongs to another node.
        let is_asked = |access: &LocalAccess| {
            self.addresses.iter().any(|address| address.is_loopback() && address.port() == Some(access.http.port()))
        };
        let Some(access) = found.filter(is_asked) else { return result };
        self.client = owner_client(&access, self.client.retry_for())?;
        Ok(self.client.send(request).await?)
    }

    /// Ends all logins of a person. Returns whether there were any.
    pub(super) async fn end_logins(&mut self, printer: Printer, name: &str) -> Result<bool, Failure> {
        // The name of a guest of Entra ID has a `#`.
        let escaped: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
        match self.send(&Request::delete(format!("/v1/logins/{escaped}"))).await {
            Ok(response) => {
                printer.changed(&response, name, &format!("{name} was signed out everywhere"))?;
                printer.note("they can sign in again as long as the provider and the sign-on rules allow it");
                Ok(true)
            }
            Err(Failure::Refused(problem)) if problem.status == 404 => Ok(false),
            Err(failure) => Err(failure),
        }
    }
}

/// Returns a client that may manage tokens, and nothing else.
fn owner_client(access: &LocalAccess, retry_for: Duration) -> Result<Client, Failure> {
    let mut schemes = vec!["http"];
    if !access.http.ip().is_loopback() {
        // The cluster may refuse plain HTTP here. The address belongs to this machine, so the secret does not leave it.
        schemes.insert(0, "https");
    }
    let addresses = schemes.iter().map(|scheme| format!("{scheme}://{}", access.http).parse());
    let addresses = addresses.collect::<Result<_, _>>().map_err(Failure::Local)?;
    Ok(Client::new(addresses, BearerToken::new(&access.secret), &Trust::Anyone, retry_for)?)
}
