//! Finds the rest of a job's mistakes, since its readers stop at the first value of the wrong type.

use crate::error::{Cause, FieldError, SpecError};
use serde_json::Value;

/// A tree takes many times the memory of its text, so only jobs of a size that people write are searched.
const TEXT_BYTES_MAX: usize = 64 << 10;
const ROUNDS_MAX: usize = 8;

/// Removes the wrong fields from `text` and checks it again, until nothing new turns up.
pub(super) fn add(text: &[u8], first: SpecError, check: impl Fn(&[u8]) -> Result<(), SpecError>) -> SpecError {
    let SpecError::Fields(Cause::Invalid, mut errors) = first else { return first };
    let job = (text.len() <= TEXT_BYTES_MAX).then(|| serde_json::from_slice::<Value>(text).ok());
    let Some(Value::Object(mut fields)) = job.flatten() else { return SpecError::Fields(Cause::Invalid, errors) };

    for _ in 0..ROUNDS_MAX {
        let count = fields.len();
        fields.retain(|name, _| !errors.iter().any(|error| field_of(error) == name));
        if fields.len() == count {
            break;
        }

        let rest = serde_json::to_vec(&fields).unwrap_or_default();
        let Err(SpecError::Fields(Cause::Invalid, found)) = check(&rest) else { break };
        // An error about a field that isn't there may only be caused by the removal.
        errors.extend(found.into_iter().filter(|error| fields.contains_key(field_of(error))));
    }
    SpecError::Fields(Cause::Invalid, errors)
}

/// Returns the name of the top-level field that an error is about.
fn field_of(error: &FieldError) -> &str {
    error.pointer.split('/').nth(1).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::job::check;
    use serde_json::json;

    #[test]
    fn all_mistakes_of_a_job_are_reported_together() {
        let job = json!({"kind": "exec", "payload": {"command": []}, "retry": 3, "timout": "1m", "queue": "A B"});
        let errors = check(job.to_string().as_bytes(), None).unwrap_err().errors_under("");

        let mut pointers: Vec<&str> = errors.iter().map(|error| error.pointer.as_str()).collect();
        pointers.sort_unstable();
        assert_eq!(pointers, ["/payload/command", "/queue", "/retry", "/timout"]);
        assert!(errors.iter().any(|error| error.detail.contains("did you mean `timeout`?")), "{errors:?}");
    }
}
