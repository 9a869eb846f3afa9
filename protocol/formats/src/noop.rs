//! The payload of a `noop` job.

use crate::description::types::{integer, text};
use crate::job_payload::{fields_of, string};
use crate::written::syntax::custom;
use crate::written::{Input, Parsed, Templated};
use crate::{record, schema};
use relais_protocol::json_text::Json;
use relais_protocol::time::parse_duration_ms;

record! {
    pub(crate) struct NoopFields {
        /// How long the job runs.
        sleep: Templated<u64> = custom(text().shown_as::<schema::Duration>(), sleep).or(0),
        /// The number of attempts that fail before the job succeeds.
        fail_times: Templated<u16> = custom(integer(0..=65_535), fail_times).or(0),
    }
}

/// The payload of a `noop` job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NoopPayload {
    /// How long each attempt takes.
    pub sleep_ms: u64,
    /// How many attempts fail before one succeeds.
    pub fail_times: u16,
}

impl NoopPayload {
    /// Parses and validates a payload. `null` means an empty object.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse(payload: Json) -> Parsed<Self> {
        if matches!(payload.text(), "null" | "{}") {
            return Ok(Self::default());
        }
        let fields: NoopFields = fields_of(payload)?;
        Ok(Self { sleep_ms: fields.sleep.get()?, fail_times: fields.fail_times.get()? })
    }
}

fn sleep(input: &Input) -> Parsed<u64> {
    parse_duration_ms(&string(input)?).map_err(|why| input.invalid(why))
}

fn fail_times(input: &Input) -> Parsed<u16> {
    input.json().text().parse().map_err(|_| input.invalid("must be a whole number from 0 to 65535"))
}
