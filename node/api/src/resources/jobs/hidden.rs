//! Puts the hidden values of a stored job back where a new spec says `(left out)`: for a clone, and for a changed
//! schedule.
//!
//! Whoever decides what a job does, or where, can make it print its values. So only the cluster's admin, who can download all keys
//! anyway, may change that and keep them.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::HandlerResult;
use crate::{Api, audit, forwarding};
use relais_protocol::access::redaction::{HIDDEN, PRIVATE, has_hidden_password, replaced, without_passwords};
use relais_protocol::access::secret::{Plaintext, SealedFor, with_opened};
use relais_protocol::fields::field;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::json_text::members::{self, Members, find, is_same};
use relais_protocol::json_text::{self, Token};
use relais_spec::job::placeholder_in;
use serde_json::Value;
use std::collections::{HashMap, VecDeque};

/// The fields that decide what a job does and where, with their defaults.
const WORK: [(&str, &str); 8] = [
    ("kind", "null"),
    ("payload", "null"),
    ("files", "[]"),
    ("array", "null"),
    ("queue", "\"default\""),
    ("requires/labels", "{}"),
    ("requires/resources", "null"),
    ("placement", "\"spread\""),
];
const WEBHOOK_URL: &str = "notify/webhook/url";
const WEBHOOK_SECRET: &str = "notify/webhook/secret";

/// For which jobs a caller may use the hidden values of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reuse {
    Any,
    /// For the same work at the same place.
    SameWork,
    /// For none, because this field outside of the job is changed.
    Changed(&'static str),
    None,
}

impl Reuse {
    /// `may_repeat` says whether the caller could run the stored job again as it is.
    pub(crate) fn of(caller: &Caller, may_repeat: bool) -> Self {
        match may_repeat {
            _ if caller.is_cluster_admin() => Self::Any,
            true => Self::SameWork,
            false => Self::None,
        }
    }

    /// Checks that the value at `path` may be used. Only texts without hidden values are compared, so that the answer
    /// can't confirm a guess.
    fn check(self, path: &str, new: &Members<'_>, shown: &Members<'_>) -> Result<(), Problem> {
        let url = (path == WEBHOOK_SECRET).then_some((WEBHOOK_URL, "null"));
        let differs = |(field, default): &(&str, &str)| {
            !is_same(find(new, field).unwrap_or(default), find(shown, field).unwrap_or(default))
        };
        let why = match self {
            Self::Any => return Ok(()),
            Self::None => "the job was submitted with another token and has already succeeded".to_owned(),
            Self::Changed(field) => format!("`{field}` was changed"),
            Self::SameWork => match WORK.into_iter().chain(url).find(differs) {
                Some((field, _)) => format!("`{field}` was changed"),
                None => return Ok(()),
            },
        };
        let detail = format!(
            "contains a hidden value. Because {why}, only a cluster admin can reuse that value; send the real value \
                instead"
        );
        Err(Problem::of_field(ProblemKind::Forbidden, format!("/{path}"), detail))
    }
}

/// Why the hidden values were not put back.
pub(crate) enum NotRestored {
    Refused(Problem),
    /// This node can't open them. See [`ask_dispatcher`].
    NoKeys,
}

impl From<Problem> for NotRestored {
    fn from(problem: Problem) -> Self {
        Self::Refused(problem)
    }
}

/// Returns whether a stored job is the same as one that is not sealed yet.
pub(crate) async fn is_same_job(api: &Api, stored: &JobSpec, new: &JobSpec) -> Result<bool, NotRestored> {
    let mut opened = stored.clone();
    let mut next = Some((&mut opened, new));
    while let Some((spec, new)) = next {
        match real_value(api, spec, "payload").await {
            Ok(payload) if is_same(&payload, &new.payload) => spec.payload.clone_from(&new.payload),
            Err(NotRestored::NoKeys) => return Err(NotRestored::NoKeys),
            _ => return Ok(false),
        }
        spec.fields.remove::<field::Sealed>();
        spec.fields.remove::<field::OldForm>();
        let Some(options) = spec.options.as_deref_mut() else { break };
        if let Some(webhook) = &mut options.notify
            && let Some(sealed) = webhook.fields.sealed()
        {
            webhook.secret = Some(open(api, sealed).await?.0);
            webhook.fields.remove::<field::Sealed>();
        }
        next = options.on_complete.as_deref_mut().zip(new.options().on_complete.as_deref());
    }
    Ok(opened == *new)
}

/// Returns `new` with the hidden values of `stored`, which the API shows as `shown`. A placeholder without such a value
/// stays, and the checks of the spec refuse it.
pub(crate) async fn restore(
    api: &Api,
    new: &str,
    shown: &str,
    stored: &JobSpec,
    reuse: Reuse,
) -> Result<String, NotRestored> {
    let (mut parts, mut pointer) = (Vec::new(), String::new());
    let mut next = Some((new, shown, stored));
    while let Some((new, shown, stored)) = next {
        let Some((new, shown)) = members::of(new).zip(members::of(shown)) else { break };
        for path in ["payload", WEBHOOK_URL, WEBHOOK_SECRET] {
            let Some((given, before)) = find(&new, path).zip(find(&shown, path)) else { continue };
            if !has_placeholder(before) || !has_placeholder(given) {
                continue;
            }
            let refused = |problem: Problem| NotRestored::Refused(problem.with_pointer_prefix(&pointer));
            reuse.check(path, &new, &shown).map_err(refused)?;
            let real = real_value(api, stored, path).await?;
            parts.push((given, if is_same(given, before) { real } else { with_values_of(given, &real) }));
        }
        let follows = find(&new, "on_complete").zip(find(&shown, "on_complete"));
        next = follows.zip(stored.options().on_complete.as_deref()).map(|((new, shown), stored)| (new, shown, stored));
        pointer.push_str("/on_complete");
    }
    Ok(with_parts(new, parts))
}

/// Lets the dispatcher answer a request for which this node lacks the keys.
pub(crate) async fn ask_dispatcher(api: &Api, request: &Request) -> HandlerResult {
    // A forwarded request has tried the dispatcher already.
    if request.caller.details.entry.is_some() {
        let detail = "none of the nodes that can decrypt the hidden values is responding; try again in a moment";
        return Err(Problem::new(ProblemKind::NoDispatcher, detail));
    }
    audit::nothing_changed();
    forwarding::forward(api, request).await
}

fn has_placeholder(json: &str) -> bool {
    let Some(value) = members::value(json) else { return false };
    match value.as_str() {
        Some(text) => text == HIDDEN || has_hidden_password(&text),
        None => {
            matches!(placeholder_in(json), Ok(Some(_))) || PRIVATE.iter().any(|field| value.get(field) == HIDDEN.into())
        }
    }
}

/// Returns the JSON text at a path of the job, as it was submitted.
async fn real_value(api: &Api, stored: &JobSpec, path: &str) -> Result<String, NotRestored> {
    let Some(webhook) = stored.options().notify.as_ref().filter(|_| path != "payload") else {
        let Some(sealed) = stored.fields.sealed() else { return Ok(stored.payload.clone()) };
        let opened = with_opened(&stored.payload, &open(api, sealed).await?);
        return opened.ok_or_else(|| unreadable("they don't match the job"));
    };
    if let Some(name) = webhook.fields.secret_name().filter(|_| path != WEBHOOK_URL) {
        return Ok(serde_json::json!({ "secret": name }).to_string());
    }
    let text = match webhook.fields.sealed() {
        _ if path == WEBHOOK_URL => webhook.url.clone(),
        Some(sealed) => open(api, sealed).await?.0,
        None => webhook.secret.clone().unwrap_or_default(),
    };
    Ok(Value::from(text).to_string())
}

async fn open(api: &Api, sealed: &str) -> Result<Plaintext, NotRestored> {
    api.backend
        .open_sealed(SealedFor::Job, sealed.to_owned())
        .await
        .ok_or(NotRestored::NoKeys)?
        .map_err(|why| unreadable(&why))
}

fn unreadable(why: &str) -> NotRestored {
    let detail = format!("can't decrypt the hidden values: {why}. Send the real values instead of `{HIDDEN}`");
    NotRestored::Refused(Problem::new(ProblemKind::Conflict, detail))
}

/// Fills the placeholders of a changed payload: variables and headers by their names, and the passwords of URLs by the
/// text around them. So each value comes to a place where it is hidden again.
fn with_values_of(given: &str, real: &str) -> String {
    let is_hidden = |json: &str| serde_json::from_str::<String>(json).is_ok_and(|text| text == HIDDEN);
    let (new, old) = (members::of(given).unwrap_or_default(), members::of(real).unwrap_or_default());
    let mut parts = Vec::new();
    for (new, old) in PRIVATE.iter().filter_map(|field| find(&new, field).zip(find(&old, field))) {
        if is_hidden(new) {
            parts.push((new, old.to_owned()));
        }
        let old = members::of(old).unwrap_or_default();
        let hidden = members::of(new).into_iter().flatten().filter(|(_, json)| is_hidden(json));
        parts.extend(hidden.filter_map(|(name, json)| Some((json, (*old.get(&name)?).to_owned()))));
    }
    let mut urls: HashMap<String, VecDeque<String>> = HashMap::new();
    json_text::replace(real, |token| {
        if let Token::Text(text) = token
            && without_passwords(text) != text
        {
            urls.entry(without_passwords(text).into_owned()).or_default().push_back(text.to_owned());
        }
        None
    });
    let filled = with_parts(given, parts);
    let real_url = |token: Token<'_>| match token {
        Token::Text(text) => Some(urls.get_mut(text)?.pop_front()?.into()),
        _ => None,
    };
    json_text::replace(&filled, real_url).unwrap_or(filled)
}

/// Replaces slices of a text, which may be in any order.
fn with_parts<'a>(text: &'a str, mut parts: Vec<(&'a str, String)>) -> String {
    parts.sort_by_key(|(old, _)| old.as_ptr());
    replaced(text, parts)
}
