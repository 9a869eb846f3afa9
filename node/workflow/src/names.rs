//! The names in a definition: their order, and the errors for unknown ones.

use relais_spec::json::Json;
use relais_spec::spelling::nearest;
use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::HashSet;
use std::fmt;

/// An error lists so many names.
const LISTED_MAX: usize = 12;
/// Further members are skipped, to save memory. A definition with so many steps or parameters is refused anyway.
const MEMBERS_MAX: usize = 10_000;

/// The members of an object, in the order in which their author has written them.
#[derive(Debug, Default)]
pub(crate) struct Ordered(pub(crate) Vec<(String, Json)>);

impl Serialize for Ordered {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Ordered {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Ordered {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map with names as its keys")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut names = HashSet::new();
        while self.0.len() < MEMBERS_MAX
            && let Some((name, value)) = map.next_entry::<String, Json>()?
        {
            if !names.insert(name.clone()) {
                return Err(A::Error::custom(format!("contains `{name}` twice")));
            }
            self.0.push((name, value));
        }
        if self.0.len() == MEMBERS_MAX {
            while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        }
        Ok(self)
    }
}

/// Says that there is no `what` with this name, and which one may be meant.
pub(crate) fn unknown<'a>(what: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let (known, name): (Vec<&str>, String) = (known.into_iter().collect(), name.chars().take(80).collect());
    match nearest(&name, known.iter().copied()) {
        Some(near) => format!("there is no {what} `{name}`; did you mean `{near}`?"),
        None if known.is_empty() || known.len() > LISTED_MAX => format!("there is no {what} `{name}`"),
        None => format!("there is no {what} `{name}`; use one of {:.1000}", known.join(", ")),
    }
}
