//! The requests with which nodes read output with its times, search it, and ask where it belongs.

use super::{JobOutput, OUTPUT_BYTES_MAX, OUTPUT_LIMIT};
use bytes::Bytes;
use relais_api::backend::OutputQuery;
use relais_protocol::codec;
use relais_protocol::ids::{JobId, NodeId};
use relais_transport::{CallError, Purpose};
use relais_worker::output::{CopiedChunk, Search, Shelf, Source, TimeMark};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The format of [`Request`] and its answers.
pub(super) const REQUEST_FORMAT: u8 = 4;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// The answer is a [`TimedChunk`], or `None` if there is no copy.
    Read(Source, OutputQuery),
    /// The answer has the results of the first targets.
    Search(Source, Search),
    /// The answer is a [`Sorting`], or `None` if the node has no ledger.
    Sort(Vec<JobId>),
}

/// A chunk, and the times of each piece.
type TimedChunk = (CopiedChunk, Vec<Vec<TimeMark>>);

/// Where the output of some jobs belongs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Sorting {
    /// For each job; `None` if there is no such job.
    pub(super) shelves: Vec<Option<Shelf>>,
    /// A hash of the settings that the answer depends on.
    pub(super) settings: u64,
}

/// Returns whether a request only asks where output belongs.
pub(super) fn is_sorting(request: &[u8]) -> bool {
    matches!(codec::decode(REQUEST_FORMAT, request, OUTPUT_BYTES_MAX), Ok(Request::Sort(_)))
}

impl JobOutput {
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: Request,
        limit: Duration,
    ) -> Result<T, CallError> {
        let request = codec::encode(REQUEST_FORMAT, &request).into();
        let answer = self.node.send(node, Purpose::Output, request, limit).await?;
        codec::decode(REQUEST_FORMAT, &answer, OUTPUT_BYTES_MAX).map_err(|error| CallError::Lost(error.to_string()))
    }

    pub(super) async fn answer_request(self: &Arc<Self>, request: &[u8]) -> Result<Bytes, String> {
        let request = codec::decode(REQUEST_FORMAT, request, OUTPUT_BYTES_MAX).map_err(|error| error.to_string())?;
        let answer = match request {
            Request::Read(source, query) => codec::encode(REQUEST_FORMAT, &self.timed_chunk(source, query).await?),
            Request::Search(source, search) => {
                let results = self.store.search(source, search).await.map_err(|error| error.to_string())?;
                codec::encode(REQUEST_FORMAT, &results)
            }
            Request::Sort(jobs) => codec::encode(REQUEST_FORMAT, &self.look_up_here(jobs).await),
        };
        Ok(answer.into())
    }

    async fn timed_chunk(&self, source: Source, query: OutputQuery) -> Result<Option<TimedChunk>, String> {
        let read = match source {
            Source::Original => Some(CopiedChunk { chunk: self.read_here(query).await?, until: None }),
            Source::Copy => self.read_copy_here(query).await?,
        };
        let Some(mut read) = read else { return Ok(None) };

        let times = read.chunk.pieces.iter_mut().map(|piece| std::mem::take(&mut piece.times)).collect();
        Ok(Some((read, times)))
    }

    /// Reads from another node. `None` if that does not answer, or has no copy.
    pub(super) async fn read_with_times(
        &self,
        node: NodeId,
        source: Source,
        query: OutputQuery,
    ) -> Option<CopiedChunk> {
        let answer: Option<TimedChunk> = self.ask(node, Request::Read(source, query), OUTPUT_LIMIT).await.ok()?;
        let (mut read, times) = answer?;

        for (piece, times) in read.chunk.pieces.iter_mut().zip(times) {
            piece.times = times;
        }
        Some(read)
    }
}
