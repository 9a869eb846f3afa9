//! The steps of a login in the browser and on the command line. They need no token.

use super::logins;
use super::settings::{Settings, Stored};
use super::{not_set_up, person, provider, refused, terminal};
use crate::auth::logins::{Profile, stored_text};
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::hidden::ask_dispatcher;
use crate::{Api, read};
use actix_web::http::StatusCode;
use relais_oidc::{Client, Poll, Provider, Tokens, Verifier};
use relais_spec::json;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use utoipa::ToSchema;

/// The default of RFC 8628.
const POLL_INTERVAL_S: u32 = 5;
/// For a provider that does not say how long its codes last.
const CODE_LIFETIME_S: u32 = 600;

#[derive(Serialize, ToSchema)]
pub(crate) struct LoginOffer {
    /// Whether people can sign in.
    sign_on: bool,
    /// Whether `relais login` can use a browser on the same machine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    browser: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct LoginStart {
    /// One of the configured `redirect_uris`. With `local_port`, defaults to the first one.
    redirect_uri: Option<String>,
    /// For a program on the same machine as the browser: the node redirects the browser to this port on 127.0.0.1.
    #[schema(minimum = 1024, maximum = 65535)]
    local_port: Option<u16>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct StartedLogin {
    /// The URL to open in the browser.
    url: String,
    /// A secret that the browser must keep until the provider redirects it back.
    verifier: String,
    /// Where the provider redirects the browser. Send the same value in the final request.
    redirect_uri: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct LoginFinish {
    redirect_uri: String,
    verifier: String,
    code: String,
    state: String,
    /// The `iss` parameter, if the provider sent it.
    iss: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DeviceLogin {
    /// The secret to send when polling.
    device_code: String,
    /// The code that the person enters or confirms at `url`.
    user_code: String,
    url: String,
    expires_in_seconds: u32,
    interval_seconds: u32,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct DevicePoll {
    device_code: String,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PendingLogin {
    /// Whether the client must increase its polling interval by five seconds.
    slow_down: bool,
}

/// `GET /v1/login`.
pub(crate) async fn offer(api: &Api) -> HandlerResult {
    read::refresh(api, false).await;
    let ledger = api.backend.ledger();
    let sign_on = stored_text(&ledger).is_some_and(|text| !text.is_empty());
    let browser = Stored::read(&ledger).is_some_and(|stored| !stored.settings.redirect_uris.is_empty());
    Response::json(&LoginOffer { sign_on, browser })
}

/// `POST /v1/login:start`.
pub(crate) async fn start(api: &Api, request: &Request) -> HandlerResult {
    let body: LoginStart = json::read(&request.body)?;
    let settings = admit(api, request).await?.settings;
    let default_uri = body.local_port.and(settings.redirect_uris.first().cloned());
    let redirect_uri = body.redirect_uri.or(default_uri).unwrap_or_default();
    check_redirect(&settings, &redirect_uri)?;

    let provider = provider::find(api, &settings).await?;
    let verifier = Verifier::new([api.backend.random(), api.backend.random()]);
    let client_id = settings.page_client().client_id;
    let state = terminal::state_with_port(verifier.state(), body.local_port)?;
    let url = provider.authorization_url(&client_id, &settings.scope(), &redirect_uri, &verifier, &state);
    Response::json(&StartedLogin { url, verifier: verifier.secret().to_owned(), redirect_uri })
}

/// `POST /v1/login`.
pub(crate) async fn finish(api: &Api, request: &Request) -> HandlerResult {
    let body: LoginFinish = json::read(&request.body)?;
    let stored = admit(api, request).await?;
    check_redirect(&stored.settings, &body.redirect_uri)?;

    let verifier =
        Verifier::parse(&body.verifier).filter(|verifier| verifier.state() == terminal::split(&body.state).0);
    let verifier = verifier.ok_or_else(|| {
        refused("the `state` parameter doesn't match a login started in this browser tab; sign in again")
    })?;
    if body.iss.as_ref().is_some_and(|issuer| *issuer != stored.settings.issuer) {
        return Err(refused("the authorization code came from a different issuer; sign in again"));
    }

    let Some(client) = provider::client(api, stored.settings.page_client()).await? else {
        return ask_dispatcher(api, request).await;
    };
    let provider = provider::find(api, &stored.settings).await?;
    let tokens = provider.redeem(&client, &body.code, &body.redirect_uri, &verifier).await?;
    let profile = prove(api, &stored, &provider, &client, &tokens).await?;
    logins::create(api, request, &stored, profile, verifier.secret()).await
}

/// `POST /v1/login/device:start`.
pub(crate) async fn start_device(api: &Api, request: &Request) -> HandlerResult {
    let settings = admit(api, request).await?.settings;
    let Some(client) = provider::client(api, settings.device_client()).await? else {
        return ask_dispatcher(api, request).await;
    };

    let provider = provider::find(api, &settings).await?;
    let verifier = Verifier::new([api.backend.random(), api.backend.random()]);
    let code = provider.device_code(&client, &settings.scope(), &verifier).await?;
    Response::json(&DeviceLogin {
        device_code: code.device_code,
        user_code: code.user_code,
        url: code.verification_uri_complete.unwrap_or(code.verification_uri),
        expires_in_seconds: code.expires_in.unwrap_or(CODE_LIFETIME_S),
        interval_seconds: code.interval.unwrap_or(POLL_INTERVAL_S).max(1),
    })
}

/// `POST /v1/login/device`.
pub(crate) async fn poll_device(api: &Api, request: &Request) -> HandlerResult {
    let body: DevicePoll = json::read(&request.body)?;
    let stored = admit(api, request).await?;
    let Some(client) = provider::client(api, stored.settings.device_client()).await? else {
        return ask_dispatcher(api, request).await;
    };

    let provider = provider::find(api, &stored.settings).await?;
    let tokens = match provider.poll(&client, &body.device_code).await? {
        Poll::Done(tokens) => tokens,
        Poll::Pending => return Response::json_with_status(StatusCode::ACCEPTED, &PendingLogin { slow_down: false }),
        Poll::SlowDown => return Response::json_with_status(StatusCode::ACCEPTED, &PendingLogin { slow_down: true }),
    };
    let profile = prove(api, &stored, &provider, &client, &tokens).await?;
    logins::create(api, request, &stored, profile, &body.device_code).await
}

/// Returns the current settings, if the node takes another step of a login now.
async fn admit(api: &Api, request: &Request) -> Result<Stored, Problem> {
    // Without a dispatcher, the code would be used up for a login that can't be stored.
    read::refresh(api, false).await.require_current()?;
    if stored_text(&api.backend.ledger()).is_some() {
        api.provider.throttle.lock().admit(request.caller.details.address, api.backend.now())?;
    }
    Stored::read(&api.backend.ledger()).ok_or_else(not_set_up)
}

fn check_redirect(settings: &Settings, uri: &str) -> Result<(), Problem> {
    if settings.redirect_uris.iter().any(|allowed| allowed == uri) {
        return Ok(());
    }
    let instead = settings.redirect_uris.first().map(|first| format!("open {first}, or ")).unwrap_or_default();
    let detail =
        format!("is not an allowed sign-on address; {instead}ask an admin to add this address to `redirect_uris`");
    Err(Problem::invalid_field("/redirect_uri", detail))
}

/// Returns a person for whom the provider vouches, and whom a rule lets in.
async fn prove(
    api: &Api,
    stored: &Stored,
    provider: &Provider,
    client: &Client,
    tokens: &Tokens,
) -> Result<Profile, Problem> {
    let wanted = person::wanted_claims(&stored.settings);
    let now = Duration::from_millis(api.backend.now().0);
    let identity = provider.identify(&client.id, tokens, &wanted, now).await?;

    let person = person::read(&identity, stored);
    let admitted = person::name(&identity, &stored.settings).and_then(|name| {
        let profile = Profile { name, person: person.clone() };
        person::check_access(&identity, &profile, stored).map(|()| profile)
    });
    if admitted.is_err() {
        logins::shut_out(api, person).await?;
    }
    admitted
}
