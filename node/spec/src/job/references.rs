//! Names within a batch: a job's own `ref`, and the `ref`s of jobs that it depends on. They are replaced by ids when
//! the whole batch has been parsed.

use crate::fields::{FieldErrors, one_of, push};
use crate::job::raw::RawDependency;
use crate::json::Object;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::{Condition, DEPENDENCIES_MAX, Dependency};
use relais_protocol::json_text::Text;
use serde::Serialize;
use std::sync::LazyLock;

/// The maximum length of a `ref`, in characters.
const REF_CHARS_MAX: usize = 100;

/// The JSON pointer of each dependency. A batch can have five million wrong ones, too many to format each pointer.
static POINTERS: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..DEPENDENCIES_MAX).map(|index| format!("/depends_on/{index}")).collect());

/// The names of a batch that a spec uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct BatchReferences {
    /// The job's own `ref`.
    pub name: Option<String>,
    /// The jobs that it depends on: `ref`, condition, and index in `depends_on`.
    pub parents: Vec<(String, Condition, usize)>,
}

impl BatchReferences {
    /// Returns whether the spec uses no names of its batch.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The JSON pointer of a dependency's `ref`.
pub fn ref_pointer(index: usize) -> String {
    format!("/depends_on/{index}/ref")
}

fn reference(text: &Text<'_>, pointer: impl FnOnce() -> String, errors: &mut FieldErrors) -> String {
    let fits = !text.0.is_empty() && text.0.chars().count() <= REF_CHARS_MAX && !text.0.chars().any(char::is_control);
    if !fits {
        push(errors, &pointer(), "must be 1 to 100 characters long, with no control characters");
    }
    text.0.to_string()
}

/// Checks `ref` and `depends_on`. Returns the dependencies by job id and those by `ref`.
pub(super) fn read(
    own: Option<&Text<'_>>,
    depends_on: Option<&[Object<RawDependency<'_>>]>,
    errors: &mut FieldErrors,
) -> (Vec<Dependency>, BatchReferences) {
    let mut local =
        BatchReferences { name: own.map(|own| reference(own, || "/ref".to_owned(), errors)), parents: Vec::new() };
    let mut known = Vec::new();
    let depends_on = depends_on.unwrap_or_default();
    if depends_on.len() > DEPENDENCIES_MAX {
        push(
            errors,
            "/depends_on",
            "lists more than 1000 jobs; move some to an intermediate job, and depend on that job",
        );
        return (known, local);
    }
    // A batch can have a million dependencies, so a pointer is made only for an error.
    for (index, Object(one)) in depends_on.iter().enumerate() {
        let conditions =
            [("succeeded", Condition::Succeeded), ("finished", Condition::Finished), ("failed", Condition::Failed)];
        let before = errors.len();
        let on = one_of(one.on.as_deref(), "", &conditions, errors);
        errors[before..].iter_mut().for_each(|error| error.pointer = format!("/depends_on/{index}/on"));
        match (&one.id, &one.reference) {
            (Some(id), None) => match id.0.parse::<JobId>() {
                Ok(job) => known.push(Dependency { job, on }),
                Err(_) => push(errors, &format!("/depends_on/{index}/id"), "is not a valid job ID"),
            },
            (None, Some(name)) => local.parents.push((reference(name, || ref_pointer(index), errors), on, index)),
            _ => push(errors, &POINTERS[index], "must have either `id` or `ref`"),
        }
    }
    (known, local)
}
