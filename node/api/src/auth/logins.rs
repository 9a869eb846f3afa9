//! The rights of a login. A login is a token with a person's name and groups.
//!
//! Each request gets its grants from the rules and from the person's record as they are now. So a change of either also holds for
//! a login that was made at the same moment, or on the other side of a split.

use parking_lot::Mutex;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentId, DocumentKind};
use relais_protocol::access::token::{Grant, Person, SIGN_ON, Token};
use relais_protocol::fields::field;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Who gets which grants.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Policy {
    pub(crate) issuer: String,
    pub(crate) rules: Vec<Rule>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Rule {
    pub(crate) who: Who,
    pub(crate) grants: Vec<Grant>,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Who {
    Group(String),
    Person(String),
}

impl Policy {
    /// Returns the subject of a [`Person`] with this id at the provider.
    pub(crate) fn subject(&self, id: &str) -> String {
        format!("{} {id}", self.issuer)
    }

    /// Returns the grants of all rules that match.
    pub(crate) fn grants(&self, name: &str, person: &Person) -> Vec<Grant> {
        if !person.subject.starts_with(&self.subject("")) {
            return Vec::new();
        }
        let matching = self.rules.iter().filter(|rule| match &rule.who {
            Who::Group(group) => person.groups.contains(group),
            Who::Person(named) => named.eq_ignore_ascii_case(name),
        });

        let mut grants = Vec::new();
        for grant in matching.flat_map(|rule| &rule.grants) {
            if !grants.contains(grant) {
                grants.push(grant.clone());
            }
        }
        grants
    }

    /// Returns a login with its present grants. `None` if it has none, or is no login.
    pub(crate) fn apply(&self, ledger: &Ledger, login: &Token) -> Option<Token> {
        let Profile { name, person } = Profile::current(ledger, &login.name, login.fields.person()?);
        let grants = self.grants(&name, &person);
        if grants.is_empty() {
            return None;
        }

        let mut login = Token { name, ..login.clone() };
        login.fields.set(field::Person(Box::new(person)));
        login.set_grants(grants);
        Some(login)
    }
}

/// What the provider has said about a person.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) name: String,
    pub(crate) person: Person,
}

impl Profile {
    /// Returns the record of the person with this subject.
    pub(crate) fn stored(ledger: &Ledger, subject: &str) -> Option<Self> {
        serde_json::from_str(ledger.own_document(&record_id(subject))?).ok()
    }

    /// Returns the last answer of the provider. A person who has not signed in since version 0.7.0 has no record.
    pub(crate) fn current(ledger: &Ledger, name: &str, of_login: &Person) -> Self {
        if ledger.own_document(&record_id(&of_login.subject)).is_none() {
            return Self { name: name.to_owned(), person: of_login.clone() };
        }

        // An unreadable record may have taken rights away, so the login's older name and groups can't stand in for it.
        let nobody = || Self { name: String::new(), person: Person { groups: Vec::new(), ..of_login.clone() } };
        Self::stored(ledger, &of_login.subject).unwrap_or_else(nobody)
    }
}

/// Returns the id of a person's record. A subject can be long, so the name is its hash.
pub(crate) fn record_id(subject: &str) -> DocumentId {
    DocumentKind::Person.named(&hex::encode(super::hash_of(subject)))
}

/// The policy, and the text that it was parsed from.
#[derive(Default)]
pub(crate) struct PolicyCache(Mutex<(String, Arc<Policy>)>);

impl PolicyCache {
    /// Returns the current policy. Without sign-on, or if it is unreadable, it has no rules and so grants nothing.
    pub(crate) fn read(&self, ledger: &Ledger) -> Arc<Policy> {
        let text = stored_text(ledger).unwrap_or_default();
        let mut cached = self.0.lock();
        if cached.0 != text {
            *cached = (text.to_owned(), Arc::new(serde_json::from_str(text).unwrap_or_default()));
        }
        cached.1.clone()
    }
}

/// Returns the text of the document [`SIGN_ON`], which has the [`Policy`].
pub(crate) fn stored_text(ledger: &Ledger) -> Option<&str> {
    // A node without a replica gets the cluster's state in the form of settings.
    let as_setting = || ledger.setting_row(SIGN_ON).map(|row| row.value.as_str());
    ledger.own_document(&DocumentKind::State.named(SIGN_ON)).or_else(as_setting)
}

pub(crate) fn is_login(token: &Token) -> bool {
    token.fields.person().is_some()
}
