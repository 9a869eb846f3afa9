//! Channels: the places where alerts go. The API checks their settings with this module, and the dispatcher reads them with it.

use crate::description::types::{self, integer, one_or_more, or_secret, plain, texts};
use crate::request::parse_url;
use crate::written::syntax::{Syntax, custom, name, parsed, unchecked};
use crate::written::{Input, Invalid, Parsed, Record, Templated};
use crate::{path, record};
use lettre::message::Mailbox;
use lettre::transport::smtp::client::Certificate;
use relais_protocol::access::document::SecretRef;
use relais_protocol::json_text::Json;
use serde_json::{Map, Value};

/// The most addresses that one mail goes to.
const RECIPIENTS_MAX: usize = 50;
/// Where PagerDuty takes events, except for its accounts in Europe.
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";

const EMAIL: &[&str] = &["email"];

record! {
    /// The fields of a channel. Each names the types that have it. No error repeats a value, which may be a credential.
    pub struct ChannelFields {
        /// The type, which determines the other available fields.
        r#type: Templated<String> = custom(plain("string"), text).required(),
        // The API stores this beside the settings.
        /// Restricts access to jobs in these queues.
        queues: Templated<Json> = unchecked(texts()).only_for(&["request"]),
        /// The server's hostname or IP address.
        host: Templated<String> = custom(types::text(), host).only_for(EMAIL),
        /// The server's port.
        port: Templated<u16> = custom(integer(1..=65_535), port).only_for(EMAIL),
        /// How the connection to the server is encrypted.
        tls: Templated<Tls> = custom(plain("string"), tls).only_for(EMAIL),
        /// The CA certificate used to verify the server, in PEM format.
        ca: Templated<String> = custom(types::text(), certificate).only_for(EMAIL),
        /// The username to log in with.
        user: Templated<String> = custom(types::text(), text).only_for(EMAIL),
        /// The password to log in with.
        password: Templated<String> = credential().only_for(EMAIL),
        /// The tenant ID of a service principal that logs in to Microsoft 365.
        tenant_id: Templated<String> = name().only_for(EMAIL),
        /// The service principal's client ID.
        client_id: Templated<String> = name().only_for(EMAIL),
        /// The service principal's client secret.
        client_secret: Templated<String> = credential().only_for(EMAIL),
        /// The URL used to authenticate the service principal.
        login_endpoint: Templated<String> =
            parsed(types::text(), path::endpoint).or(path::ENTRA_ENDPOINT.to_owned()).only_for(EMAIL),
        /// The URL that receives the messages.
        url: Templated<Address> =
            custom(or_secret(types::text()), address).only_for(&["slack", "teams", "webhook", "pagerduty"]),
        /// The key used to sign webhook requests.
        secret: Templated<String> = credential().only_for(&["webhook"]),
        /// The PagerDuty integration key.
        routing_key: Templated<String> = credential().only_for(&["pagerduty"]),
        /// The sender's email address.
        from: Templated<Mailbox> = custom(types::text(), |from| mailbox(from, &text(from)?)).only_for(EMAIL),
        /// The recipients' email addresses.
        to: Templated<Vec<Mailbox>> = custom(one_or_more(), recipients).only_for(EMAIL),
    }
}

/// A place where alerts go.
pub enum Channel {
    /// An incoming webhook of Slack. This secret has its URL.
    Slack(String),
    /// A webhook of Microsoft Teams. This secret has its URL.
    Teams(String),
    /// Any receiver of JSON.
    Webhook {
        /// Its URL.
        url: Address,
        /// The secret with which messages are signed.
        secret: Option<String>,
    },
    /// A mail server.
    Email(Box<Email>),
    /// Version 2 of PagerDuty's Events API.
    PagerDuty {
        /// Its URL.
        url: Address,
        /// The secret with the integration key.
        routing_key: String,
    },
}

/// The URL of a webhook.
#[derive(Clone)]
pub enum Address {
    /// This one.
    Url(String),
    /// The one in this secret.
    Secret(String),
}

/// How to send mail.
pub struct Email {
    /// The name of the server.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// How the connection is encrypted.
    pub tls: Tls,
    /// A certificate authority to trust besides those of the machine, or the server's own certificate, as PEM.
    pub ca: Option<String>,
    /// How to log in.
    pub login: Option<MailLogin>,
    /// The sender.
    pub from: Mailbox,
    /// The recipients.
    pub to: Vec<Mailbox>,
}

/// The login to a mail server.
pub struct MailLogin {
    /// The user, or the mailbox as which a service principal sends.
    pub user: String,
    /// The secret with the password or the client secret.
    pub secret: String,
    /// For a service principal: its token URL and its client ID.
    pub principal: Option<(String, String)>,
}

/// How a connection to a mail server is encrypted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tls {
    /// After the command STARTTLS. A server without it is refused.
    Starttls,
    /// From the first byte.
    Implicit,
    /// Not at all.
    Off,
}

fn text(field: &Input) -> Parsed<String> {
    field.text().map_err(|_| field.invalid("must be a string"))
}

fn credential() -> Syntax<String> {
    custom(or_secret(types::text()), secret)
}

fn secret(field: &Input) -> Parsed<String> {
    let named = SecretRef::parse(field.json().text()).filter(|named| named.prefix.is_empty() && !named.file);
    named.map(|named| named.secret).ok_or_else(|| {
        field.invalid(format!(
            "is a credential, so it must be written as {{\"secret\": \"name\"}}; store it with `relais secrets set \
             NAME`, and use `--secret {}=NAME`",
            field.name()
        ))
    })
}

fn address(field: &Input) -> Parsed<Address> {
    let Some(text) = field.as_str() else { return secret(field).map(Address::Secret) };
    match parse_url(&text) {
        Ok(url) if url.password().is_some() => {
            Err(field.invalid("contains a password; store the whole URL in a secret"))
        }
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Address::Url(text.into_owned())),
        _ => Err(field.invalid("must be an http or https URL, or {\"secret\": \"name\"}")),
    }
}

fn host(field: &Input) -> Parsed<String> {
    let host = text(field)?;
    if host.is_empty() || !host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
        return Err(field.invalid("must be the mail server's hostname without a port, such as smtp.example.org"));
    }
    Ok(host)
}

fn port(field: &Input) -> Parsed<u16> {
    field.number(1..=65_535).map(|port| port as u16).map_err(|_| field.invalid("must be between 1 and 65535"))
}

fn tls(field: &Input) -> Parsed<Tls> {
    let modes = [("starttls", Tls::Starttls), ("implicit", Tls::Implicit), ("off", Tls::Off)];
    field.choice(&modes).map_err(|_| field.invalid("must be `starttls`, `implicit` or `off`"))
}

fn certificate(field: &Input) -> Parsed<String> {
    let pem = text(field)?;
    if !pem.contains("BEGIN CERTIFICATE") || Certificate::from_pem(pem.as_bytes()).is_err() {
        return Err(field.invalid("must be a certificate in PEM format"));
    }
    Ok(pem)
}

fn recipients(field: &Input) -> Parsed<Vec<Mailbox>> {
    let texts: Vec<String> = match field.as_str() {
        Some(text) => text.split(',').map(str::to_owned).collect(),
        None => field.json().items().map(|item| item.as_str().unwrap_or_default().into_owned()).collect(),
    };
    if !(1..=RECIPIENTS_MAX).contains(&texts.len()) {
        return Err(field.invalid(format!("must be a list of 1 to {RECIPIENTS_MAX} email addresses")));
    }
    texts.iter().map(|text| mailbox(field, text)).collect()
}

fn mailbox(field: &Input, text: &str) -> Parsed<Mailbox> {
    let parsed = text.trim().parse().ok().filter(|_| !text.contains(char::is_control));
    parsed.ok_or_else(|| field.invalid("contains an invalid email address; use the form ops@example.org"))
}

fn missing_url(fields: &ChannelFields) -> Invalid {
    fields.url.invalid("is missing; specify the secret that contains the webhook URL")
}

fn secret_url(fields: &ChannelFields) -> Parsed<String> {
    fields.url.given(secret)?.ok_or_else(|| missing_url(fields))
}

fn webhook(fields: &ChannelFields) -> Parsed<Channel> {
    let url = fields.url.optional()?.ok_or_else(|| missing_url(fields))?;
    Ok(Channel::Webhook { url, secret: fields.secret.optional()? })
}

fn pagerduty(fields: &ChannelFields) -> Parsed<Channel> {
    let url = fields.url.optional()?.unwrap_or_else(|| Address::Url(PAGERDUTY_URL.to_owned()));
    let missing = || fields.routing_key.invalid("is missing; specify the secret that contains the integration key");
    Ok(Channel::PagerDuty { url, routing_key: fields.routing_key.optional()?.ok_or_else(missing)? })
}

fn email(fields: &ChannelFields) -> Parsed<Channel> {
    let (host, port) = (fields.host.get()?, fields.port.optional()?);
    let tls = fields.tls.optional()?.unwrap_or(if port == Some(465) { Tls::Implicit } else { Tls::Starttls });
    let usual_port = match tls {
        Tls::Starttls => 587,
        Tls::Implicit => 465,
        Tls::Off => 25,
    };

    let login = login(fields)?;
    if login.is_some() && tls == Tls::Off {
        return Err(fields.tls.invalid("is `off`, so the password or token would be sent unencrypted"));
    }

    let (ca, from, to) = (fields.ca.optional()?, fields.from.get()?, fields.to.get()?);
    Ok(Channel::Email(Box::new(Email { host, port: port.unwrap_or(usual_port), tls, ca, login, from, to })))
}

fn login(fields: &ChannelFields) -> Parsed<Option<MailLogin>> {
    let (user, password) = (fields.user.optional()?, fields.password.optional()?);
    let of_principal: [&Input; 4] =
        [&fields.tenant_id, &fields.client_id, &fields.client_secret, &fields.login_endpoint];
    if of_principal.into_iter().any(Input::is_given) {
        if password.is_some() {
            return Err(fields.password.invalid("can't be combined with a service principal; remove one of them"));
        }
        let token_url = path::token_url(&fields.login_endpoint.get()?, &fields.tenant_id.get()?);
        let principal = Some((token_url, fields.client_id.get()?));
        let user = user.map_or_else(|| fields.from.get().map(|from| from.email.to_string()), Ok)?;
        return Ok(Some(MailLogin { user, secret: fields.client_secret.get()?, principal }));
    }

    let half_missing = "is missing; logging in requires both `user` and `password`";
    match (user, password) {
        (None, None) => Ok(None),
        (Some(user), Some(secret)) => Ok(Some(MailLogin { user, secret, principal: None })),
        (Some(_), None) => Err(fields.password.invalid(half_missing)),
        (None, Some(_)) => Err(fields.user.invalid(half_missing)),
    }
}

impl Channel {
    /// Reads the settings of a channel.
    ///
    /// # Errors
    /// The first field that is wrong, or all that are missing.
    pub fn parse(settings: &Map<String, Value>) -> Result<Self, Vec<Invalid>> {
        Self::read(&ChannelFields::of(Json::of(settings)))
    }

    /// Parses the text of a stored channel.
    ///
    /// # Errors
    /// If it is unreadable, for example because a newer release wrote it.
    pub fn stored(text: &str) -> Result<Self, Vec<Invalid>> {
        let unreadable = |_| vec![Invalid::new("", "the stored channel is unreadable; set it again")];
        Self::read(&ChannelFields::of(Json::parse(text).map_err(unreadable)?))
    }

    fn read(fields: &ChannelFields) -> Result<Self, Vec<Invalid>> {
        let kind = fields.r#type.as_written();
        let (read, required): (fn(&ChannelFields) -> Parsed<Self>, &[&Input]) = match kind.as_str() {
            "slack" => (|fields| secret_url(fields).map(Self::Slack), &[]),
            "teams" => (|fields| secret_url(fields).map(Self::Teams), &[]),
            "webhook" => (webhook, &[]),
            "pagerduty" => (pagerduty, &[]),
            "email" => (email, &[&fields.host, &fields.from, &fields.to]),
            _ => {
                return Err(vec![fields.r#type.invalid("must be `slack`, `teams`, `email`, `pagerduty` or `webhook`")]);
            }
        };

        let known = ChannelFields::names_for(&kind);
        if let Some(unknown) = fields.unknown_member(&known) {
            let why = format!("is not a known field; this channel type accepts {}", known[1..].join(", "));
            return Err(vec![unknown.invalid(why)]);
        }
        let missing: Vec<_> =
            required.iter().filter(|field| !field.is_given()).map(|field| field.invalid("is missing")).collect();
        if missing.is_empty() { read(fields).map_err(|wrong| vec![wrong]) } else { Err(missing) }
    }

    /// Returns the names of the secrets that the channel needs.
    #[must_use]
    pub fn secrets(&self) -> Vec<&str> {
        let (url, own) = match self {
            Self::Slack(secret) | Self::Teams(secret) => (None, Some(secret)),
            Self::Webhook { url, secret } => (Some(url), secret.as_ref()),
            Self::Email(email) => (None, email.login.as_ref().map(|login| &login.secret)),
            Self::PagerDuty { url, routing_key } => (Some(url), Some(routing_key)),
        };
        let of_url = if let Some(Address::Secret(secret)) = url { Some(secret) } else { None };
        own.into_iter().chain(of_url).map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn wrong_settings_are_named_without_their_values() {
        let mail = |field: &str, value: Value| {
            let mut all =
                json!({"type": "email", "host": "smtp", "from": "a@example.org", "to": ["Ops <b@example.org>"]});
            all[field] = value;
            all
        };
        let parse = |settings: &Value| Channel::parse(settings.as_object().unwrap());
        assert!(matches!(parse(&mail("port", json!("465"))), Ok(Channel::Email(email)) if email.tls == Tls::Implicit));
        for (settings, pointer) in [
            (json!({"type": "sms"}), "/type"),
            (json!({"type": "slack", "url": "https://example.org/hunter2"}), "/url"),
            (json!({"type": "pagerduty"}), "/routing_key"),
            (json!({"type": "pagerduty", "routing_key": "hunter2"}), "/routing_key"),
            (json!({"type": "teams"}), "/url"),
            (json!({"type": "webhook", "url": "https://a:hunter2@example.org"}), "/url"),
            (json!({"type": "webhook", "url": "https://example.org", "secret": "hunter2"}), "/secret"),
            (mail("password", json!("hunter2")), "/password"),
            (mail("user", json!("a")), "/password"),
            (mail("to", json!(["b@example.org\r\nBcc: c@example.org"])), "/to"),
            (mail("tenant_id", json!("contoso")), "/client_id"),
            (mail("to", json!([])), "/to"),
            (mail("host", json!("smtp:25")), "/host"),
            (mail("port", json!(0)), "/port"),
            (mail("ca", json!("/etc/ca.pem")), "/ca"),
            (mail("cc", json!("c@example.org")), "/cc"),
        ] {
            let errors = parse(&settings).err().expect("an error");
            assert!(errors[0].pointer == pointer && !errors[0].detail.contains("hunter2"), "{settings}: {errors:?}");
        }
    }
}
