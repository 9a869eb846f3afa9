//! `relais login`: stores how to reach a cluster, so that later commands need neither flags nor variables.

mod browser;
mod device;

use crate::shared::args::{bearer_token, read_token};
use crate::shared::contexts::{Context, Contexts};
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::utc_time;
use crate::shared::output::{Format, Printer};
use relais_client::trust::{Authority, Trust};
use relais_client::url::Address;
use relais_client::{BearerToken, Client, Request, types};
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

/// How long to wait for an answer of the node.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Log in to a cluster with single sign-on or an API token, and save the connection details
#[derive(clap::Args)]
#[command(after_help = "\
The command uses HTTPS unless the address starts with http://. If this machine doesn't trust the
cluster's certificate authority (CA), the command shows the CA's fingerprint and asks you to
confirm it. Compare the fingerprint with the output of `relais cluster ca` on a node.

If the cluster uses single sign-on, the command opens your browser. On a headless machine, it
prints a URL and a code instead. Without single sign-on, it prompts for an API token. A token on
standard input always takes precedence. The token is saved in ~/.config/relais/contexts.json, which
only you can read.

Examples:
  relais login 10.0.0.5:7700
  relais login 10.0.0.5:7700,10.0.0.6:7700 --context prod
  relais login 10.0.0.5:7700 --ca ca.pem < token.txt
  relais login                             # log in again after a session expires
  relais --context prod jobs")]
pub(crate) struct Login {
    /// Comma-separated node addresses [default: the context's addresses]
    #[arg(value_name = "HOST:PORT", value_delimiter = ',',  value_parser = encrypted_address)]
    addr: Vec<Address>,
    /// The name of the context [default: the address's host name]
    #[arg(long, value_name = "NAME", value_parser = context_name)]
    context: Option<String>,
    /// Trust the CA certificate in this file (PEM), from `relais cluster ca`
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Trust the CA with this SHA-256 fingerprint, from `relais cluster ca -o quiet`
    #[arg(long, value_name = "HEX", conflicts_with = "ca")]
    ca_fingerprint: Option<String>,
    /// Read the API token from this file
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Prompt for an API token, even if the cluster uses single sign-on
    #[arg(long)]
    with_token: bool,
    /// Use single sign-on, without checking standard input for a token
    #[arg(long, conflicts_with_all = ["with_token", "token_file"])]
    sign_on: bool,
    /// Like --sign-on, but always open a browser instead of showing a code. Set BROWSER to choose the browser
    #[arg(long, conflicts_with_all = ["with_token", "token_file"])]
    browser: bool,
    /// Like --sign-on, but always use a code, which you can confirm on any device
    #[arg(long, conflicts_with_all = ["with_token", "token_file", "browser"])]
    device: bool,
}

impl Login {
    pub(crate) async fn run(mut self) -> Result<u8, Failure> {
        let printer = Printer::new(Format::Table);
        let contexts = Contexts::load()?;
        let stored = if self.addr.is_empty() { Some(self.take_context(&contexts)?) } else { None };
        let name = self.name(&contexts)?;
        let authority = match stored {
            Some(Trust::Authority(known)) if self.ca.is_none() && self.ca_fingerprint.is_none() => Some(known),
            _ => self.authority(printer).await?,
        };
        let trust = authority.clone().map_or(Trust::Machine, Trust::Authority);
        let token = self.token(printer, &trust).await?;
        let context = Context {
            addr: self.addr.iter().map(Address::to_string).collect(),
            token,
            ca: authority.map(|authority| authority.pem()),
        };

        // A login can take minutes, in which another command may have changed the file.
        let mut contexts = Contexts::load()?;
        contexts.contexts.insert(name.clone(), context);
        contexts.in_use = Some(name.clone());
        contexts.save()?;
        printer.line(&format!("logged in to {}; now using the context `{name}`", self.addr[0]))?;
        contexts.warn_if_overridden();
        Ok(0)
    }

    /// Takes the name and the addresses of a stored context. Returns whom it trusts.
    fn take_context(&mut self, contexts: &Contexts) -> Result<Trust, Failure> {
        let name = contexts.name_or_in_use(self.context.take())?;
        let context = contexts.find(&name)?;
        self.addr = context.addresses()?;
        if self.addr.is_empty() {
            return Err(Failure::Usage(format!("the context `{name}` has no address; run `relais login HOST:PORT`")));
        }
        self.context = Some(name);
        context.trust()
    }

    /// Returns the name of the context. Only a given name replaces the context of another cluster.
    fn name(&self, contexts: &Contexts) -> Result<String, Failure> {
        if let Some(name) = &self.context {
            return Ok(name.clone());
        }
        let name = self.addr[0].host();
        match contexts.contexts.get(&name) {
            Some(other) if !other.addresses().is_ok_and(|stored| stored.contains(&self.addr[0])) => {
                Err(Failure::Usage(format!(
                    "the context `{name}` already exists for {}; choose another name with --context",
                    other.addr.join(",")
                )))
            }
            _ => Ok(name),
        }
    }

    /// Returns the certificate authority to trust, or `None` if this machine knows it.
    async fn authority(&self, printer: Printer) -> Result<Option<Authority>, Failure> {
        let address = &self.addr[0];
        if let Some(file) = &self.ca {
            return crate::shared::contexts::read_authority(file).map(Some);
        }
        if !address.is_encrypted() {
            return Ok(None);
        }
        if self.ca_fingerprint.is_none() && self.responds(&Trust::Machine).await.is_ok() {
            return Ok(None);
        }
        // The answer proves nothing yet, and the request has no secret.
        let response = self.client(None, &Trust::Anyone)?.send(&Request::get("/v1/cluster/ca")).await;
        let response = response.map_err(|error| match error.into() {
            Failure::Unreachable(errors) => Failure::Local(format!(
                "can't connect with HTTPS: {}; if the node has no certificate, use http://{}",
                errors.join(", "),
                address.to_string().trim_start_matches("https://")
            )),
            other => other,
        })?;
        let found = Authority::parse(&String::from_utf8_lossy(&response.body))
            .map_err(|error| Failure::Local(format!("{address} did not send a valid CA certificate: {error}")))?;
        let authority = match &self.ca_fingerprint {
            Some(wanted) => found.only(wanted).ok_or_else(|| {
                let found = found.fingerprints().join(" and ");
                Failure::Usage(format!(
                    "the CA presented by {address} has the fingerprint {found}, which doesn't match --ca-fingerprint; \
                     don't trust this CA until you know why the fingerprints differ"
                ))
            })?,
            None => found,
        };
        let trust = Trust::Authority(authority.clone());
        self.responds(&trust).await.map_err(|failure| {
            Failure::Local(format!(
                "the certificate presented by {address} can't be verified with the cluster's CA ({failure}); if the node \
                 uses a custom certificate, pass its CA with --ca"
            ))
        })?;
        if self.ca_fingerprint.is_none() {
            confirm(printer, address, &authority)?;
        }
        Ok(Some(authority))
    }

    async fn responds(&self, trust: &Trust) -> Result<(), Failure> {
        self.client(None, trust)?.send(&Request::probe("/livez", TIMEOUT)).await?;
        Ok(())
    }

    /// Returns a valid API token, or `None` if the cluster has none.
    async fn token(&self, printer: Printer, trust: &Trust) -> Result<Option<String>, Failure> {
        let request = Request::get("/v1/version");
        let token = match &self.token_file {
            Some(file) => read_token(file)?,
            None => match self.client(None, trust)?.send(&request).await {
                Ok(_) => return Ok(None),
                Err(relais_client::Error::Refused(problem)) if problem.status == 401 => {
                    self.ask(printer, trust).await?
                }
                Err(error) => return Err(error.into()),
            },
        };
        let token = token.trim().to_owned();
        self.client(Some(bearer_token(&token, "the input")?), trust)?.send(&request).await?;
        Ok(Some(token))
    }

    /// Lets the user sign in, or give an API token.
    async fn ask(&self, printer: Printer, trust: &Trust) -> Result<String, Failure> {
        let client = self.client(None, trust)?;
        let offer: types::LoginOffer = client.send(&Request::get("/v1/login")).await?.json()?;
        if self.sign_on || self.browser || self.device {
            return self.sign_in(&client, &offer).await;
        }
        if self.with_token || !offer.sign_on {
            return printer.ask_secret("API token:");
        }

        if !std::io::stdin().is_terminal() {
            let given = printer.ask_secret("API token:")?;
            if !given.trim().is_empty() {
                return Ok(given);
            }
        }
        self.sign_in(&client, &offer).await
    }

    /// Waits until the person has signed in, and returns the token.
    async fn sign_in(&self, client: &Client, offer: &types::LoginOffer) -> Result<String, Failure> {
        let may_use_browser = offer.browser && !self.device;
        let login = if self.browser || may_use_browser && browser::opener().is_some() {
            browser::sign_in(client).await?
        } else {
            match device::start(client).await {
                Ok(started) => device::finish(client, started).await?,
                Err(error) if may_use_browser && !device::may_pass(&error) => {
                    tell!("relais: can't sign in with a code: {}", one_line(&error.to_string()));
                    browser::sign_in(client).await?
                }
                Err(error) => return Err(error.into()),
            }
        };

        tell!(
            "signed in as {} until {}",
            one_line(&login.name),
            one_line(&utc_time(&login.expires_at.unwrap_or_default()))
        );
        Ok(login.token.unwrap_or_default())
    }

    fn client(&self, token: Option<BearerToken>, trust: &Trust) -> Result<Client, Failure> {
        Ok(Client::new(self.addr.clone(), token, trust, Duration::ZERO)?)
    }
}

/// Asks whether to trust an authority that this machine does not know.
fn confirm(printer: Printer, address: &Address, authority: &Authority) -> Result<(), Failure> {
    let fingerprints = authority.fingerprints();
    if !printer.can_ask() {
        return Err(Failure::Usage(format!(
            "this machine doesn't trust the CA presented by {address}; compare its fingerprint with the output of \
             `relais cluster ca` on a node, then add --ca-fingerprint {}",
            fingerprints.join(" or ")
        )));
    }
    tell!(
        "This machine doesn't trust the certificate authority presented by {address} yet. Its SHA-256 fingerprint is"
    );
    fingerprints.iter().for_each(|fingerprint| tell!("  {fingerprint}"));
    tell!(
        "Check that `relais cluster ca` on a node prints the same fingerprint. If not, someone may be intercepting this \
        connection."
    );
    if printer.confirm("Trust it?")? { Ok(()) } else { Err(Failure::Usage("nothing was stored".to_owned())) }
}

/// Parses an address. Without a scheme, it is one for HTTPS.
fn encrypted_address(text: &str) -> Result<Address, String> {
    let address: Address = text.parse()?;
    if text.contains("://") { Ok(address) } else { format!("https://{}", text.trim()).parse() }
}

fn context_name(text: &str) -> Result<String, String> {
    let is_valid = |c: char| c.is_alphanumeric() || "-_.:[]".contains(c);
    if text.is_empty() || text.starts_with('-') || !text.chars().all(is_valid) {
        return Err("not a valid name; use letters, digits, `-`, `_` and `.`".to_owned());
    }
    Ok(text.to_owned())
}
