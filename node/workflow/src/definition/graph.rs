//! The order of the steps: their `needs`, and the cycles among them.

use crate::names::unknown;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::escaped;
use serde_json::Value;

/// How a step must end so that another one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It has succeeded.
    Succeeded,
    /// It has failed, or was skipped because an earlier step has.
    Failed,
    /// It has ended in any way.
    Finished,
    /// It has succeeded, or was skipped although nothing has failed.
    NotFailed,
}

impl Need {
    /// All conditions.
    pub const ALL: [Self; 4] = [Self::Succeeded, Self::Failed, Self::Finished, Self::NotFailed];

    /// Returns its name in a definition.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Finished => "finished",
            Self::NotFailed => "not_failed",
        }
    }
}

/// Reads the field `needs`: a name, a list of names, or a map from names to conditions.
pub(super) fn read_needs(needs: &Value, pointer: &str, names: &[&str], errors: &mut FieldErrors) -> Vec<(usize, Need)> {
    let plain = Some("succeeded");
    let written: Vec<(String, Option<&str>, Option<&str>)> = match needs {
        Value::Null => Vec::new(),
        Value::Array(items) => {
            items.iter().enumerate().map(|(at, name)| (format!("/{at}"), name.as_str(), plain)).collect()
        }
        Value::Object(map) => {
            map.iter().map(|(name, on)| (format!("/{}", escaped(name)), Some(&**name), on.as_str())).collect()
        }
        one => vec![(String::new(), one.as_str(), plain)],
    };
    let read = |name: Option<&str>, on: Option<&str>| {
        let name = name.ok_or("must name steps, like [fetch, list] or {fetch: finished}")?;
        let position = names.iter().position(|known| *known == name);
        let need = Need::ALL.into_iter().find(|need| Some(need.as_str()) == on);
        let need = need.ok_or_else(|| unknown("condition", on.unwrap_or_default(), Need::ALL.map(Need::as_str)))?;
        Ok::<_, String>((position.ok_or_else(|| unknown("step", name, names.iter().copied()))?, need))
    };
    if written.len() > names.len() {
        push(errors, pointer, "names more steps than there are");
        return Vec::new();
    }
    let found = written
        .into_iter()
        .map(|(at, name, on)| read(name, on).map_err(|why| push(errors, &format!("{pointer}{at}"), &why)));
    found.flatten().collect()
}

/// The steps in an order in which they can run.
pub(super) struct Sorted {
    pub(super) order: Vec<usize>,
    /// For each step, whether each other one comes before it.
    pub(super) before: Vec<Vec<bool>>,
}

/// Sorts the steps, or returns a cycle among them.
pub(super) fn sort(needs: &[Vec<(usize, Need)>]) -> Result<Sorted, Vec<usize>> {
    let count = needs.len();
    let mut sorted = Sorted { order: Vec::new(), before: vec![Vec::new(); count] };
    for first in 0..count {
        // The steps whose needs are being visited. Each one needs the next.
        let mut path = vec![first];
        while let Some(&step) = path.last().filter(|step| sorted.before[**step].is_empty()) {
            match needs[step].iter().map(|(need, _)| *need).find(|need| sorted.before[*need].is_empty()) {
                Some(need) => match path.iter().position(|open| *open == need) {
                    Some(start) => return Err([&path[start..], &[need]].concat()),
                    None => path.push(need),
                },
                None => {
                    let mut before = vec![false; count];
                    for (need, _) in &needs[step] {
                        if !std::mem::replace(&mut before[*need], true) {
                            before.iter_mut().zip(&sorted.before[*need]).for_each(|(own, other)| *own |= other);
                        }
                    }
                    sorted.before[step] = before;
                    sorted.order.extend(path.pop());
                }
            }
        }
    }
    Ok(sorted)
}
