//! Finds the endpoints of a provider, and sends requests to them.

use crate::Error;
use openidconnect::url::{Host, Url, form_urlencoded};
use reqwest::header::{ACCEPT, CONNECTION};
use reqwest::{RequestBuilder, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// A login usually makes up to four requests, and the command line waits 20 seconds for it.
const TIMEOUT: Duration = Duration::from_millis(4_500);
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// How much of the provider's own words an error repeats.
const QUOTE_CHARS_MAX: usize = 300;

/// The answers that refuse the client's credentials. The code of a login is still unused then.
const OF_CREDENTIALS: [&str; 4] = ["invalid_client", "unauthorized_client", "401", "403"];

/// Relais, as it is registered at the provider.
pub struct Client {
    /// The client id.
    pub id: String,
    /// The client secret. A public client has none.
    pub secret: Option<String>,
}

/// A provider whose endpoints are known.
pub struct Provider {
    pub(crate) http: reqwest::Client,
    pub(crate) metadata: Metadata,
}

#[derive(Deserialize)]
pub(crate) struct Metadata {
    pub(crate) issuer: String,
    pub(crate) authorization_endpoint: Url,
    pub(crate) token_endpoint: Url,
    pub(crate) jwks_uri: Url,
    pub(crate) userinfo_endpoint: Option<Url>,
    pub(crate) device_authorization_endpoint: Option<Url>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// What the provider hands out at the end of a flow. Only [`Provider::identify`] can read it.
#[derive(Deserialize)]
pub struct Tokens {
    pub(crate) id_token: String,
    pub(crate) access_token: Option<String>,
    /// The nonce that the ID token must have. The device flow has none.
    #[serde(skip)]
    pub(crate) expected_nonce: Option<String>,
}

/// Where a request has the client secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecretIn {
    /// In the header, escaped as RFC 6749 says.
    Header,
    Form,
    /// In the header, for a provider that does not undo the escapes.
    LiteralHeader,
}

#[derive(Deserialize)]
struct Refusal {
    error: String,
    error_description: Option<String>,
}

/// Checks that codes and secrets may be sent to a URL, and returns it.
///
/// # Errors
/// Says what the URL must be like.
pub fn check_url(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text).map_err(|_| "must be a URL that begins with https://")?;
    let is_loopback = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };

    let is_private = url.scheme() == "https" || (url.scheme() == "http" && is_loopback);
    if !is_private {
        return Err("must begin with https://; only loopback addresses may use http://");
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("must not contain a user name or password");
    }
    Ok(url)
}

impl Provider {
    /// Reads the discovery document of an issuer. `http` must not follow redirects.
    ///
    /// # Errors
    /// If the document can't be read, belongs to another issuer, or names an unencrypted endpoint.
    pub async fn discover(http: reqwest::Client, issuer: &str) -> Result<Self, Error> {
        Self::discover_with(http, issuer, &[]).await
    }

    pub(crate) async fn discover_with(
        http: reqwest::Client,
        issuer: &str,
        query: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let metadata: Metadata = read(http.get(url).query(query), "discovery document").await?;
        if metadata.issuer != issuer {
            let found = quote(&metadata.issuer);
            return Err(Error::Unusable(format!("the provider reports its issuer as `{found}`, not `{issuer}`")));
        }

        let required = [&metadata.authorization_endpoint, &metadata.token_endpoint, &metadata.jwks_uri];
        let optional = metadata.userinfo_endpoint.iter().chain(&metadata.device_authorization_endpoint);
        for endpoint in required.into_iter().chain(optional) {
            let unusable =
                |why: &str| Error::Unusable(format!("the provider's endpoint {} {why}", quote(endpoint.as_str())));
            check_url(endpoint.as_str()).map_err(unusable)?;

            // A provider elsewhere must not direct the node to the services of the node's own machine.
            if issuer.starts_with("https:") && endpoint.scheme() != "https" {
                return Err(unusable("must begin with https://, because the issuer URL does"));
            }
        }
        Ok(Self { http, metadata })
    }

    /// Sends a request to the token endpoint.
    pub(crate) async fn ask_for_tokens(&self, client: &Client, fields: &[(&str, &str)]) -> Result<Tokens, Error> {
        self.post(&self.metadata.token_endpoint, client, fields, SecretIn::Header, "token").await
    }

    /// Posts a form with the credentials of the client. A provider lists the ways of sending them that it knows, but a client may
    /// be registered for only one. So this begins with `first`, and tries the others if that is refused.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        url: &Url,
        client: &Client,
        fields: &[(&str, &str)],
        first: SecretIn,
        what: &str,
    ) -> Result<T, Error> {
        let mut ways = self.ways_to_send(client);
        ways.sort_by_key(|way| *way != first);

        let mut answer = read(self.form(url, client, fields, ways[0]), what).await;
        for way in &ways[1..] {
            if matches!(&answer, Err(Error::Refused { code, .. }) if OF_CREDENTIALS.contains(&code.as_str())) {
                answer = read(self.form(url, client, fields, *way), what).await;
            }
        }
        answer
    }

    /// Returns at least one way.
    fn ways_to_send(&self, client: &Client) -> Vec<SecretIn> {
        let listed = self.metadata.token_endpoint_auth_methods_supported.as_ref();
        let knows = |method: &str| listed.is_none_or(|methods| methods.iter().any(|known| known == method));
        let Some(secret) = client.secret.as_ref().filter(|_| knows("client_secret_basic")) else {
            return vec![SecretIn::Form];
        };

        let has_escapes = [&client.id, secret].into_iter().any(|text| form_encoded(text) != *text);
        let others = [(SecretIn::Form, knows("client_secret_post")), (SecretIn::LiteralHeader, has_escapes)];
        let others = others.into_iter().filter_map(|(way, may_help)| may_help.then_some(way));
        std::iter::once(SecretIn::Header).chain(others).collect()
    }

    fn form(&self, url: &Url, client: &Client, fields: &[(&str, &str)], way: SecretIn) -> RequestBuilder {
        let request = self.http.post(url.clone());
        let secret = client.secret.as_deref();
        match way {
            SecretIn::Header => request.basic_auth(form_encoded(&client.id), secret.map(form_encoded)).form(fields),
            SecretIn::LiteralHeader => request.basic_auth(&client.id, secret).form(fields),
            SecretIn::Form => {
                let mut fields = fields.to_vec();
                fields.retain(|(name, _)| *name != "client_id");
                fields.push(("client_id", client.id.as_str()));
                fields.extend(secret.map(|secret| ("client_secret", secret)));
                request.form(&fields)
            }
        }
    }
}

/// RFC 6749 wants this for both parts of the header.
fn form_encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Sends a request, and parses the answer. `what` names the endpoint in errors.
pub(crate) async fn read<T: DeserializeOwned>(request: RequestBuilder, what: &str) -> Result<T, Error> {
    let body = read_bytes(request, what).await?;
    serde_json::from_slice(&body).map_err(|error| {
        Error::Unusable(format!("the provider's {what} has an unexpected format: {}", quote(&error.to_string())))
    })
}

async fn read_bytes(request: RequestBuilder, what: &str) -> Result<Vec<u8>, Error> {
    // A code works once, so its request can't be repeated if the provider closes an idle connection at that moment.
    let request = request.header(CONNECTION, "close");
    let mut response = request.header(ACCEPT, "application/json").timeout(TIMEOUT).send().await?;
    let status = response.status();
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await? {
        body.extend_from_slice(&piece);
        if body.len() > ANSWER_BYTES_MAX {
            return Err(Error::Unusable(format!("the provider's {what} is larger than 1 MiB")));
        }
    }

    if status.is_success() {
        return Ok(body);
    }
    match serde_json::from_slice::<Refusal>(&body) {
        Ok(refusal) if status.is_client_error() => Err(Error::Refused {
            code: quote(&refusal.error),
            description: quote(refusal.error_description.as_deref().unwrap_or("no description")),
        }),
        _ if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) => Err(Error::Refused {
            code: status.as_str().to_owned(),
            description: format!("in response to the request for its {what}"),
        }),
        _ => Err(Error::Unusable(format!("the request for the provider's {what} failed with status {status}"))),
    }
}

/// Makes foreign text fit for a message.
pub(crate) fn quote(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(QUOTE_CHARS_MAX).collect()
}
