//! The order of the steps: their `needs`, and the cycles among them.

use crate::names::unknown;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::{Json, escaped};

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
    /// It has succeeded or failed, so it was neither skipped nor cancelled.
    Ran,
}

impl Need {
    /// All conditions.
    pub const ALL: [Self; 5] = [Self::Succeeded, Self::Failed, Self::Finished, Self::NotFailed, Self::Ran];

    /// Returns its name in a definition.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Finished => "finished",
            Self::NotFailed => "not_failed",
            Self::Ran => "ran",
        }
    }
}

/// Reads the field `needs`: a name, a list of names, or a map from names to conditions.
pub(super) fn read_needs(needs: &Json, pointer: &str, names: &[&str], errors: &mut FieldErrors) -> Vec<(usize, Need)> {
    if needs.count() > names.len() {
        push(errors, pointer, "lists more steps than the workflow has");
        return Vec::new();
    }

    let plain = || Json::from(Need::Succeeded.as_str());
    let written: Vec<(String, Json, Json)> = if needs.is_list() {
        needs.items().enumerate().map(|(at, name)| (format!("/{at}"), name, plain())).collect()
    } else if needs.is_map() || needs.is_null() {
        needs.members().map(|(name, on)| (format!("/{}", escaped(&name)), Json::from(&*name), on)).collect()
    } else {
        vec![(String::new(), needs.clone(), plain())]
    };

    let read = |name: &Json, on: &Json| {
        let name = name.as_str().ok_or("must list step names, like [fetch, list] or {fetch: finished}")?;
        let on = on.as_str().unwrap_or_default();
        let need = Need::ALL.into_iter().find(|need| need.as_str() == on);
        let need = need.ok_or_else(|| unknown("condition", &on, Need::ALL.map(Need::as_str)))?;
        let position = names.iter().position(|known| *known == name);
        Ok::<_, String>((position.ok_or_else(|| unknown("step", &name, names.iter().copied()))?, need))
    };
    let found = written
        .into_iter()
        .map(|(at, name, on)| read(&name, &on).map_err(|why| push(errors, &format!("{pointer}{at}"), &why)));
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
