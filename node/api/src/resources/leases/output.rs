//! The output in the reports of external workers.

use crate::http::problem::{Problem, ProblemKind};
use crate::{Api, read};
use relais_protocol::access::secret::Plaintext;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::lease::OutputReport;
use relais_protocol::record::Record;
use relais_protocol::text::without_lone_surrogates;
use relais_spec::json::Object;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// The most text in one report, in bytes, and the most pieces.
const BYTES_MAX: usize = 256 << 10;
const PIECES_MAX: usize = 1_000;
const CUT_NOTE: &str = "\nrelais: output truncated, because a report is limited to 256 KiB and 1,000 pieces\n";

/// The output that the attempt has written since the last report, up to 256 KiB.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = WorkerOutput)]
pub(super) struct RawOutput {
    /// The number of UTF-8 bytes that the worker has already sent, across both streams. This prevents a repeated report from
    /// duplicating output.
    #[schema(maximum = 9_007_199_254_740_991_u64)]
    offset: Option<u64>,
    #[schema(value_type = Vec<RawPiece>)]
    pieces: Vec<Object<RawPiece>>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = WorkerOutputPiece)]
struct RawPiece {
    #[schema(pattern = "^(stdout|stderr)$")]
    stream: String,
    #[serde(deserialize_with = "readable")]
    text: String,
}

/// Reads a value that is only shown to people. Half of a surrogate pair in it must not make the report invalid.
pub(super) fn readable<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<T, D::Error> {
    let written = <&RawValue>::deserialize(from)?;
    serde_json::from_str(&without_lone_surrogates(written.get())).map_err(|error| {
        let message = error.to_string();
        D::Error::custom(message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message))
    })
}

/// The checked output of a report. It can be empty.
pub(super) struct Output {
    offset: Option<u64>,
    pieces: Vec<(bool, Plaintext)>,
}

impl Output {
    /// Keeps the beginning of output that is too long, and says so in the output. Rejecting the report would run the job again.
    pub(super) fn shortened(raw: Option<Object<RawOutput>>) -> Result<Self, Problem> {
        let mut output = Self::read(raw)?;
        if !output.is_too_long() {
            return Ok(output);
        }

        output.pieces.truncate(PIECES_MAX);
        let mut room = BYTES_MAX;
        for (_, Plaintext(text)) in &mut output.pieces {
            let length = text.len();
            if length > room {
                // A cut inside a line could leave a part of a secret, which the mask would miss.
                let last_break = text.as_bytes()[..room].iter().rposition(|byte| *byte == b'\n');
                text.truncate(last_break.unwrap_or(0));
            }
            room = room.saturating_sub(length);
        }
        output.pieces.push((true, Plaintext(CUT_NOTE.to_owned())));
        Ok(output)
    }

    fn is_too_long(&self) -> bool {
        let bytes: usize = self.pieces.iter().map(|(_, text)| text.0.len()).sum();
        self.pieces.len() > PIECES_MAX || bytes > BYTES_MAX
    }

    fn read(raw: Option<Object<RawOutput>>) -> Result<Self, Problem> {
        let RawOutput { offset, pieces } = raw.map(|raw| raw.0).unwrap_or_default();
        if let Some(index) = pieces.iter().position(|piece| !["stdout", "stderr"].contains(&piece.0.stream.as_str())) {
            return Err(Problem::invalid_field(format!("/output/pieces/{index}/stream"), "must be stdout or stderr"));
        }
        let pieces = pieces.into_iter().map(|Object(piece)| (piece.stream == "stderr", Plaintext(piece.text)));
        Ok(Self { offset, pieces: pieces.collect() })
    }

    /// Stores it, if the attempt runs. Returns the record that names its node, if that is a new one, and the end of the output.
    pub(super) async fn store(
        self,
        api: &Api,
        job: JobId,
        fence: Fence,
        is_last: bool,
    ) -> Result<(Option<Record>, Vec<u8>), Problem> {
        let place = || {
            let ledger = api.backend.ledger();
            let (job, _) = ledger.running_job(job, fence).filter(|_| ledger.external_worker(job, fence).is_some())?;
            Some(job.attempts.last()?.fields.output_at().copied())
        };
        let (mut known, has_sent) = (place(), self.offset.is_some_and(|offset| offset > 0));
        if self.pieces.is_empty() && !(is_last && (has_sent || known.flatten().is_some())) {
            return Ok(Default::default());
        }
        // This node may not have applied the lease yet, or the record about the first output.
        if known.is_none_or(|node| node.is_none() && self.offset != Some(0)) {
            read::refresh(api, false).await;
            known = place();
        }
        let Some(at) = known else { return Ok(Default::default()) };
        let report = OutputReport { job, fence, offset: self.offset, pieces: self.pieces, is_last };
        let stored = api.backend.store_output(at, report).await;
        let (node, tail) =
            stored.map_err(|why| Problem::new(ProblemKind::NotReady, format!("the output was not stored: {why}")))?;
        Ok(((at != Some(node)).then_some(Record::LeaseOutputAt(job, fence, node)), tail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_output_of_a_failure_is_cut_at_the_end_of_a_line() {
        let piece = RawPiece { stream: "stderr".to_owned(), text: "a line\n".repeat(50_000) };
        let raw = RawOutput { offset: None, pieces: vec![Object(piece)] };
        let pieces = Output::shortened(Some(Object(raw))).unwrap().pieces;

        let [(_, kept), (_, note)] = &pieces[..] else { panic!("{} pieces", pieces.len()) };
        assert!(kept.0.len() <= BYTES_MAX && kept.0.ends_with("a line"));
        assert_eq!(note.0, CUT_NOTE);
    }
}
