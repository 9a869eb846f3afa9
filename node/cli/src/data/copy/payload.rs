//! Builds the payload of a copy from the options that were given.

use crate::shared::definitions;
use relais_formats::{CopyFields, Input};
use serde::Serialize;
use serde_json::{Value, json};

/// A source or a target.
#[derive(Clone, Default)]
pub(super) struct End {
    pub(super) connection: Option<String>,
    pub(super) url: Option<String>,
    path: Option<String>,
}

/// Parses a source or a target.
pub(super) fn end(text: &str) -> Result<End, String> {
    match text.split_once(':').filter(|(name, _)| !name.contains('/')) {
        Some(("http" | "https", rest)) if rest.starts_with("//") => {
            Ok(End { url: Some(text.into()), ..End::default() })
        }
        Some((name, path)) if !path.starts_with("//") && definitions::name(name).is_ok() => {
            Ok(End { connection: Some(name.into()), path: Some(path.into()), url: None })
        }
        Some(_) => {
            Err("create a connection to the server with `relais connections set`, then use NAME:PATH".to_owned())
        }
        None => {
            let path = std::path::absolute(text).map_err(|error| error.to_string())?;
            let path = path.to_str().ok_or("the current directory's path is not valid UTF-8")?;
            Ok(End { path: Some(path.into()), ..End::default() })
        }
    }
}

#[derive(Default)]
pub(super) struct Payload(Value);

impl Payload {
    pub(super) fn between(source: &End, target: &End) -> Self {
        let (copy, mut payload) = (CopyFields::default(), Self::default());
        for (fields, end) in [(&copy.from.end, source), (&copy.to.end, target)] {
            payload.set(&fields.connection, &end.connection);
            payload.set(&fields.path, &end.path);
            // The cluster explains why a target can't have one.
            payload.set_member(fields, copy.from.url.name(), end.url.as_deref().map(Value::from));
        }
        payload
    }

    /// Sets a field, unless its option wasn't given.
    pub(super) fn set(&mut self, field: &Input, value: impl Serialize) {
        let value = json!(value);
        if ![Value::Null, json!(false), json!([])].contains(&value) {
            field.set_in(&mut self.0, value);
        }
    }

    /// Sets a member whose key the user has chosen.
    pub(super) fn set_member(&mut self, map: &Input, key: &str, value: Option<Value>) {
        if let Some(value) = value {
            map.member(key).set_in(&mut self.0, value);
        }
    }

    pub(super) fn into_value(self) -> Value {
        self.0
    }
}
