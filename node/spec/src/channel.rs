//! Channels: the places where alerts go. The API checks their settings with this module, and the dispatcher reads them with it.

use crate::error::{Cause, SpecError};
use lettre::message::Mailbox;
use lettre::transport::smtp::client::Certificate;
use relais_protocol::document::SecretRef;
use relais_worker::executor::payload::parse_url;
use serde_json::{Map, Value};

/// The most addresses that one mail goes to.
const RECIPIENTS_MAX: usize = 50;
/// Where PagerDuty takes events, except for its accounts in Europe.
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";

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
    /// The user, and the secret with the password.
    pub login: Option<(String, String)>,
    /// The sender.
    pub from: Mailbox,
    /// The recipients.
    pub to: Vec<Mailbox>,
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

fn wrong(field: &str, detail: impl Into<String>) -> SpecError {
    SpecError::field(Cause::Invalid, format!("/{}", crate::json::escaped(field)), detail)
}

struct Settings<'a>(&'a Map<String, Value>);

impl Settings<'_> {
    fn get(&self, field: &str) -> Option<&Value> {
        self.0.get(field).filter(|value| !value.is_null())
    }

    fn only(&self, known: &[&str]) -> Result<(), SpecError> {
        match self.0.keys().find(|field| *field != "type" && !known.contains(&field.as_str())) {
            Some(field) => {
                Err(wrong(field, format!("is not a known field; this channel type accepts {}", known.join(", "))))
            }
            None => Ok(()),
        }
    }

    fn text(&self, field: &str) -> Result<Option<&str>, SpecError> {
        self.get(field).map(|value| value.as_str().ok_or_else(|| wrong(field, "must be a string"))).transpose()
    }

    fn required(&self, field: &str) -> Result<&str, SpecError> {
        self.text(field)?.ok_or_else(|| wrong(field, "is missing"))
    }

    fn require_all(&self, fields: &[&str]) -> Result<(), SpecError> {
        let missing = fields.iter().filter(|field| self.get(field).is_none());
        let errors: Vec<_> = missing.flat_map(|field| wrong(field, "is missing").errors_under("")).collect();
        if errors.is_empty() { Ok(()) } else { Err(SpecError::Fields(Cause::Invalid, errors)) }
    }

    fn secret(&self, field: &str) -> Result<Option<String>, SpecError> {
        let Some(value) = self.get(field) else { return Ok(None) };
        let named = SecretRef::parse(&value.to_string()).filter(|named| named.prefix.is_empty() && !named.file);
        let detail = format!(
            "is a credential, so it must be written as {{\"secret\": \"name\"}}; store it with `relais secrets set \
             NAME`, and use `--secret {field}=NAME`"
        );
        named.map(|named| Some(named.secret)).ok_or_else(|| wrong(field, detail))
    }

    fn secret_url(&self) -> Result<String, SpecError> {
        self.secret("url")?.ok_or_else(|| wrong("url", "is missing; specify the secret that contains the webhook URL"))
    }

    fn address(&self) -> Result<Address, SpecError> {
        let Some(text) = self.get("url").and_then(Value::as_str) else { return self.secret_url().map(Address::Secret) };
        match parse_url(text) {
            Ok(url) if url.password().is_some() => {
                Err(wrong("url", "contains a password; store the whole URL in a secret"))
            }
            Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Address::Url(text.to_owned())),
            _ => Err(wrong("url", "must be an http or https URL, or {\"secret\": \"name\"}")),
        }
    }

    fn recipients(&self) -> Result<Vec<Mailbox>, SpecError> {
        let texts: Vec<&str> = match self.get("to") {
            Some(Value::String(text)) => text.split(',').collect(),
            Some(Value::Array(items)) => items.iter().map(|item| item.as_str().unwrap_or_default()).collect(),
            _ => Vec::new(),
        };
        if !(1..=RECIPIENTS_MAX).contains(&texts.len()) {
            return Err(wrong("to", format!("must be a list of 1 to {RECIPIENTS_MAX} email addresses")));
        }
        texts.into_iter().map(|text| mailbox("to", text)).collect()
    }

    fn email(&self) -> Result<Email, SpecError> {
        self.require_all(&["host", "from", "to"])?;
        let host = self.required("host")?;
        if host.is_empty() || !host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
            return Err(wrong("host", "must be the mail server's hostname without a port, such as smtp.example.org"));
        }
        let port = self.get("port").map(|port| port.as_str().map_or_else(|| port.to_string().parse(), str::parse));
        let port: Option<std::num::NonZeroU16> =
            port.transpose().map_err(|_| wrong("port", "must be between 1 and 65535"))?;
        let port = port.map(u16::from);
        let (tls, usual_port) = match self.text("tls")? {
            None if port == Some(465) => (Tls::Implicit, 465),
            None | Some("starttls") => (Tls::Starttls, 587),
            Some("implicit") => (Tls::Implicit, 465),
            Some("off") => (Tls::Off, 25),
            Some(_) => return Err(wrong("tls", "must be `starttls`, `implicit` or `off`")),
        };
        let login = match (self.text("user")?, self.secret("password")?) {
            (None, None) => None,
            (Some(_), Some(_)) if tls == Tls::Off => {
                return Err(wrong("tls", "is `off`, so the password would be sent unencrypted"));
            }
            (Some(user), Some(password)) => Some((user.to_owned(), password)),
            (user, _) => {
                return Err(wrong(
                    if user.is_some() { "password" } else { "user" },
                    "is missing; logging in requires \
                    both `user` and `password`",
                ));
            }
        };

        let ca = self.text("ca")?.map(str::to_owned);
        if ca
            .as_ref()
            .is_some_and(|pem| !pem.contains("BEGIN CERTIFICATE") || Certificate::from_pem(pem.as_bytes()).is_err())
        {
            return Err(wrong("ca", "must be a certificate in PEM format"));
        }

        let (from, to) = (mailbox("from", self.required("from")?)?, self.recipients()?);
        Ok(Email { host: host.to_owned(), port: port.unwrap_or(usual_port), tls, ca, login, from, to })
    }
}

fn mailbox(field: &str, text: &str) -> Result<Mailbox, SpecError> {
    let parsed = text.trim().parse().ok().filter(|_| !text.contains(char::is_control));
    parsed.ok_or_else(|| wrong(field, "contains an invalid email address; use the form ops@example.org"))
}

impl Channel {
    /// Reads the settings of a channel.
    ///
    /// # Errors
    /// The first field that is wrong. The message does not repeat its value, which may be a credential.
    pub fn parse(settings: &Map<String, Value>) -> Result<Self, SpecError> {
        let settings = Settings(settings);
        match settings.text("type")? {
            Some("slack") => settings.only(&["url"]).and_then(|()| settings.secret_url()).map(Self::Slack),
            Some("teams") => settings.only(&["url"]).and_then(|()| settings.secret_url()).map(Self::Teams),
            Some("webhook") => {
                settings.only(&["url", "secret"])?;
                Ok(Self::Webhook { url: settings.address()?, secret: settings.secret("secret")? })
            }
            Some("email") => {
                settings.only(&["host", "port", "tls", "ca", "user", "password", "from", "to"])?;
                Ok(Self::Email(Box::new(settings.email()?)))
            }
            Some("pagerduty") => {
                settings.only(&["routing_key", "url"])?;
                let missing =
                    || wrong("routing_key", "is missing; specify the secret that contains the integration key");
                let url = match settings.get("url") {
                    Some(_) => settings.address()?,
                    None => Address::Url(PAGERDUTY_URL.to_owned()),
                };
                Ok(Self::PagerDuty { url, routing_key: settings.secret("routing_key")?.ok_or_else(missing)? })
            }
            _ => Err(wrong("type", "must be `slack`, `teams`, `email`, `pagerduty` or `webhook`")),
        }
    }
}

/// Returns the names of the secrets in the settings of a channel.
#[must_use]
pub fn secrets_in(settings: &Map<String, Value>) -> Vec<String> {
    settings.values().filter_map(|value| value["secret"].as_str().map(str::to_owned)).collect()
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
            (mail("to", json!([])), "/to"),
            (mail("host", json!("smtp:25")), "/host"),
            (mail("port", json!(0)), "/port"),
            (mail("ca", json!("/etc/ca.pem")), "/ca"),
            (mail("cc", json!("c@example.org")), "/cc"),
        ] {
            let errors = parse(&settings).err().expect("an error").errors_under("");
            assert!(errors[0].pointer == pointer && !errors[0].detail.contains("hunter2"), "{settings}: {errors:?}");
        }
    }
}
