//! Reads a person's name and groups from the provider's claims.

use super::refused;
use super::settings::{Settings, Stored};
use crate::auth::logins::{Profile, Who};
use crate::http::problem::Problem;
use relais_oidc::Identity;
use relais_protocol::access::token::Person;
use relais_protocol::jobs::spec::NAME_CHARS_MAX;
use reqwest::Url;
use serde_json::Value;

const EMAIL: &str = "email";
/// The groups are in the journal, and travel with each forwarded request.
const GROUPS_BYTES_MAX: usize = 32 << 10;

fn needs_verified_email(settings: &Settings) -> bool {
    settings.name_claim() == EMAIL && !settings.trusts_unverified_email()
}

/// Returns the claims that [`name`] and [`read`] look at.
pub(super) fn wanted_claims(settings: &Settings) -> Vec<&str> {
    let mut wanted = vec![settings.name_claim(), settings.groups_claim()];
    if needs_verified_email(settings) {
        wanted.push("email_verified");
    }
    wanted
}

/// Returns the name under which the person acts. It has an `@`, unlike the name of a new API token. It has no `/`, unlike the
/// names under which schedules and services submit.
pub(super) fn name(identity: &Identity, settings: &Settings) -> Result<String, Problem> {
    let claim = settings.name_claim();
    let given = if needs_verified_email(settings) {
        let detail = "the provider didn't send a verified email address; verify your address with the provider. If the provider \
            doesn't verify addresses, ask an admin to set `trust_unverified_email: true` or a different `name_claim`";
        identity.verified_email().ok_or_else(|| refused(detail))?
    } else {
        let detail =
            format!("the provider didn't send the `{claim}` claim; ask an admin to check `name_claim` and `scopes`");
        identity.claim(claim).and_then(Value::as_str).ok_or_else(|| refused(detail))?
    };

    let mut name = given.to_ascii_lowercase();
    if !name.contains('@') {
        let issuer = Url::parse(&settings.issuer).ok();
        name = format!("{name}@{}", issuer.as_ref().and_then(Url::domain).unwrap_or("sign-on"));
    }

    let is_plain = |c: char| c.is_alphanumeric() || "@.-_+'#=|~&".contains(c);
    if name.starts_with('@') || name.chars().count() > NAME_CHARS_MAX || !name.chars().all(is_plain) {
        return Err(refused(format!(
            "your `{claim}` can't be used as a name, because it is empty, is too long, or contains characters such as `/`, `:` \
             or spaces; change it at the provider, or ask an admin to set a different `name_claim`"
        )));
    }
    Ok(name)
}

/// Returns the subject and the groups of a person.
pub(super) fn read(identity: &Identity, stored: &Stored) -> Person {
    let claim = stored.settings.groups_claim();
    let mut groups: Vec<String> = match identity.claim(claim) {
        Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        // Zitadel sends each role with the organizations that have given it.
        Some(Value::Object(roles)) => roles.keys().cloned().collect(),
        Some(Value::String(only)) => vec![only.clone()],
        _ => Vec::new(),
    };
    groups.sort();
    groups.dedup();

    if groups.iter().map(String::len).sum::<usize>() > GROUPS_BYTES_MAX {
        let rules = &stored.policy.rules;
        groups.retain(|group| rules.iter().any(|rule| matches!(&rule.who, Who::Group(named) if named == group)));
    }

    Person { subject: stored.policy.subject(identity.subject()), groups }
}

/// Refuses a person whom no rule lets in.
pub(super) fn check_access(identity: &Identity, profile: &Profile, stored: &Stored) -> Result<(), Problem> {
    let Profile { name, person } = profile;
    if stored.policy.grants(name, person).is_empty() {
        tracing::warn!(person = name, "a person signed in, but no rule gives them access");
        let why = why_no_rule(identity, stored.settings.groups_claim(), &person.groups);
        return Err(refused(format!("no rule gives {name} access: {why}")));
    }
    Ok(())
}

fn why_no_rule(identity: &Identity, claim: &str, groups: &[String]) -> String {
    const NAMED_MAX: usize = 20;

    if identity.is_left_out(claim) {
        return "you are in too many groups, so the provider didn't send any of them; ask the provider's admin to send only the \
            groups that are assigned to this application, or to use app roles"
            .to_owned();
    }
    if let Some(refusal) = identity.refusal_of_user_info().filter(|_| groups.is_empty()) {
        return format!(
            "the ID token has no `{claim}` claim, and {refusal}; ask an admin to add the claim to the ID token"
        );
    }
    if groups.is_empty() {
        return format!(
            "the provider sent no groups in the `{claim}` claim; ask an admin to check `groups_claim` and `scopes`, or to add a \
             rule with `person`"
        );
    }
    let named = &groups[..groups.len().min(NAMED_MAX)];
    format!("your groups include {named:?}; ask an admin to add a rule for one of these groups")
}
