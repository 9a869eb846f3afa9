//! The settings of sign-on as an admin writes them, their checks, and their stored form.

use crate::auth::logins::{Policy, Rule, Who, stored_text};
use crate::http::problem::Problem;
use crate::resources::grants::{self, GrantSpec};
use crate::schema;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentId, DocumentKind};
use relais_protocol::time::parse_duration_ms;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

const DEFAULT_TTL_MS: u64 = 8 * 3_600_000;
/// Relais learns only at the next login that the provider has removed a person.
const TTL_MS: RangeInclusive<u64> = 1_000..=7 * 24 * 3_600_000;

/// The identity provider and the access rules.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = SignOnSettings)]
pub(crate) struct Settings {
    /// The provider's issuer, exactly as it appears in the discovery document.
    pub(super) issuer: String,
    client_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_secret: Option<SecretName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    device_client: Option<ClientSettings>,
    /// The web UI's addresses. The provider can only redirect browsers to these.
    #[serde(default)]
    pub(super) redirect_uris: Vec<String>,
    /// The provider's private CA certificate (PEM). If this is set, no other CA is trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ca: Option<String>,
    /// The scopes to request in addition to `openid`. Default: `email` and `profile`.
    #[serde(skip_serializing_if = "Option::is_none")]
    scopes: Option<Vec<String>>,
    /// The claim to use as a person's name. Default: `email`, which must be verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    name_claim: Option<String>,
    /// Accept email addresses that the provider hasn't verified. Only safe if people can't edit their own address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) trust_unverified_email: Option<bool>,
    /// The claim that contains a person's groups. Default: `groups`.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups_claim: Option<String>,
    /// How long a login lasts, at most 7d. Default: 8h.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<schema::Duration>)]
    ttl: Option<String>,
    /// The access rules. A person receives the grants from every rule that matches.
    rules: Vec<RuleSpec>,
}

/// A separate client for `relais login`, if the provider requires one for the device flow.
#[derive(Clone, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = SignOnClient)]
pub(crate) struct ClientSettings {
    pub(super) client_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) client_secret: Option<SecretName>,
}

/// The Relais secret that contains the client secret.
#[derive(Clone, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object whose `secret` field is the name of a secret")]
#[schema(as = SignOnSecret)]
pub(crate) struct SecretName {
    pub(super) secret: String,
}

/// A rule that grants roles to the members of a group, or to one person.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = SignOnRule)]
pub(crate) struct RuleSpec {
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    person: Option<String>,
    grants: Vec<GrantSpec>,
}

/// The document in the ledger. Requests with a login read only its policy.
#[derive(Deserialize, Serialize)]
pub(super) struct Stored {
    #[serde(flatten)]
    pub(super) policy: Policy,
    pub(super) ttl_ms: u64,
    pub(super) settings: Settings,
}

impl Stored {
    /// Returns `None` unless sign-on is on.
    pub(super) fn read(ledger: &Ledger) -> Option<Self> {
        serde_json::from_str(stored_text(ledger)?).ok()
    }
}

impl Settings {
    /// Makes all checks that need neither the cluster nor the provider.
    pub(super) fn check(mut self) -> Result<Stored, Problem> {
        check_address(&self.issuer, "/issuer")?;
        for (index, uri) in self.redirect_uris.iter_mut().enumerate() {
            // The page names its own address in this form.
            let normal = check_address(uri, &format!("/redirect_uris/{index}"))?;
            *uri = format!("{}/", normal.trim_end_matches('/'));
        }

        check_word(&self.client_id, "/client_id")?;
        check_word(&self.device_client().client_id, "/device_client/client_id")?;
        check_word(self.name_claim(), "/name_claim")?;
        check_word(self.groups_claim(), "/groups_claim")?;
        for (index, scope) in self.scopes.iter().flatten().enumerate() {
            check_word(scope, &format!("/scopes/{index}"))?;
        }

        let ttl_ms = self.ttl.as_deref().map(parse_duration_ms).transpose();
        let ttl_ms = ttl_ms.map_err(|why| Problem::invalid_field("/ttl", why))?.unwrap_or(DEFAULT_TTL_MS);
        if !TTL_MS.contains(&ttl_ms) {
            return Err(Problem::invalid_field(
                "/ttl",
                "must be between 1s and 7d; if a program needs access for longer, use an API token instead",
            ));
        }

        let rules = self.rules.iter().enumerate().map(|(index, rule)| rule.check(&format!("/rules/{index}")));
        let policy = Policy { issuer: self.issuer.clone(), rules: rules.collect::<Result<_, _>>()? };
        Ok(Stored { policy, ttl_ms, settings: self })
    }

    pub(super) fn page_client(&self) -> ClientSettings {
        ClientSettings { client_id: self.client_id.clone(), client_secret: self.client_secret.clone() }
    }

    pub(super) fn device_client(&self) -> ClientSettings {
        self.device_client.clone().unwrap_or_else(|| self.page_client())
    }

    pub(super) fn name_claim(&self) -> &str {
        self.name_claim.as_deref().unwrap_or("email")
    }

    pub(super) fn trusts_unverified_email(&self) -> bool {
        self.trust_unverified_email == Some(true)
    }

    pub(super) fn groups_claim(&self) -> &str {
        self.groups_claim.as_deref().unwrap_or("groups")
    }

    /// Returns the value of the parameter `scope`.
    pub(super) fn scope(&self) -> String {
        let Some(scopes) = &self.scopes else { return "openid email profile".to_owned() };
        let mut all = vec!["openid"];
        all.extend(scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
        all.join(" ")
    }

    /// Returns the secrets that the settings name, each with its field.
    pub(super) fn secrets(&self) -> Vec<(&'static str, DocumentId)> {
        let of_device = self.device_client.as_ref().and_then(|client| client.client_secret.as_ref());
        [("/client_secret", self.client_secret.as_ref()), ("/device_client/client_secret", of_device)]
            .into_iter()
            .filter_map(|(pointer, name)| Some((pointer, DocumentKind::Secret.named(&name?.secret))))
            .collect()
    }

    /// Returns whether names and groups mean the same under both settings.
    pub(super) fn identifies_like(&self, other: &Self) -> bool {
        self.issuer == other.issuer
            && self.client_id == other.client_id
            && self.name_claim() == other.name_claim()
            && self.groups_claim() == other.groups_claim()
            && self.trusts_unverified_email() == other.trusts_unverified_email()
    }
}

impl RuleSpec {
    fn check(&self, pointer: &str) -> Result<Rule, Problem> {
        let who = match (&self.group, &self.person) {
            (Some(group), None) if !group.is_empty() && group != "*" => Who::Group(group.clone()),
            (None, Some(person)) if person.contains('@') && !person.contains('*') => Who::Person(person.clone()),
            (Some(_), None) => {
                let detail = "must be a single group name, exactly as the provider sends it";
                return Err(Problem::invalid_field(format!("{pointer}/group"), detail));
            }
            (None, Some(_)) => {
                let detail = "must be one person's full login name, such as ada@example.com";
                return Err(Problem::invalid_field(format!("{pointer}/person"), detail));
            }
            _ => return Err(Problem::invalid_field(pointer, "must have either `group` or `person`")),
        };
        Ok(Rule { who, grants: grants::read(&self.grants, &format!("{pointer}/grants"))? })
    }
}

/// Returns a URL in its normal form.
fn check_address(text: &str, pointer: &str) -> Result<String, Problem> {
    check_word(text, pointer)?;
    let url = relais_oidc::check_url(text).map_err(|why| Problem::invalid_field(pointer, why))?;
    if url.query().is_some() || url.fragment().is_some() {
        return Err(Problem::invalid_field(pointer, "must not contain `?` or `#`"));
    }
    Ok(url.into())
}

fn check_word(text: &str, pointer: &str) -> Result<(), Problem> {
    if text.is_empty() || text.chars().any(|c| c.is_whitespace() || c.is_control()) {
        return Err(Problem::invalid_field(pointer, "must not be empty or contain spaces"));
    }
    Ok(())
}
