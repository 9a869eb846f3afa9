//! Copies of output on other nodes. This node copies the output of the jobs that ran here, keeps copies for the others,
//! and finds them when the node that ran a job can't be reached.
//!
//! Copying must not slow down jobs. So it waits a moment for more output, sends it in groups, and takes only a part of
//! the network's bandwidth. While a job runs, the end of its output is copied every second.
//!
//! When a holder is gone for good, or this node has restarted, it asks the present holders which copies they lack.

use super::holders::{Holder, holders, rank};
use super::{CHUNK_BYTES_MAX, JobOutput, OUTPUT_BYTES_MAX, OUTPUT_LIMIT};
use bytes::Bytes;
use relais_api::backend::{OutputCopy, OutputQuery};
use relais_protocol::codec;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::time::Mono;
use relais_transport::Purpose;
use relais_worker::output::{CopiedChunk, CopyPart, OutputLengths, Source, View};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// The format of [`CopyRequest`]. Nodes before version 0.5.0 refuse it.
pub(super) const COPY_FORMAT: u8 = 3;

/// How long output waits for more, so that many short jobs share a request.
const GROUP_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between copies of the end of running output.
const RUNNING_INTERVAL_MS: u64 = 1_000;
const RUNNING_INTERVAL: Duration = Duration::from_millis(RUNNING_INTERVAL_MS);
/// The most running attempts that are copied at a time; the others follow a second later.
const RUNNING_MAX: usize = 200;
/// The number of attempts that are taken from the queue at a time.
const GROUP_ATTEMPTS: usize = 500;
/// The size of a long output's parts, and of a request with parts. An answer or request has at most 1 MiB.
const PART_BYTES: usize = 256 << 10;
const REQUEST_BYTES: usize = 512 << 10;
/// The most bytes that this node sends as copies in a second.
const BYTES_PER_SECOND: f64 = (16 << 20) as f64;
/// Copying takes at most one part in this many of the time.
const SHARE_OF_TIME: u32 = 4;
/// Time for another node to store copies.
const STORE_LIMIT: Duration = Duration::from_secs(10);
/// How long a node that did not store copies gets no more. A search that lacks an answer is repeated as soon.
const FAILED_MS: u64 = 30_000;
/// Time from the start to the first search for missing copies, and between two of them.
const FIRST_SEARCH_MS: u64 = 10_000;
const SEARCH_INTERVAL_MS: u64 = 60_000;
/// The number of attempts in one question for missing copies.
const ASKED_AT_ONCE: usize = 1_000;
/// The most nodes that are asked for a copy that is to be read.
pub(super) const HOLDERS_ASKED: usize = 16;

/// How often a node that stops looks whether all output is copied.
const POLL: Duration = Duration::from_millis(20);

/// A job, and the number of one of its attempts.
type Attempt = (JobId, u16);

/// A request about copies.
#[derive(Debug, Serialize, Deserialize)]
enum CopyRequest {
    /// Store these parts. The answer is `Stored`.
    Store(Vec<CopyPart>),
    /// Which copies of these attempts would the node take? The answer is `Wanted`.
    Want(Vec<Attempt>),
    /// Read a part of a copy. The answer is `Read`.
    Read(OutputQuery),
}

#[derive(Debug, Serialize, Deserialize)]
enum CopyReply {
    /// For each part whether it was taken.
    Stored(Vec<bool>),
    /// For each attempt.
    Wanted(Vec<bool>),
    /// `None` if there is no copy.
    Read(Option<CopiedChunk>),
}

/// See [`JobOutput::jobs_written_by`].
pub(super) fn jobs_written_by(request: &[u8]) -> Option<Vec<JobId>> {
    match codec::decode(COPY_FORMAT, request, OUTPUT_BYTES_MAX).ok()? {
        CopyRequest::Store(parts) => Some(parts.iter().map(|part| part.job).collect()),
        CopyRequest::Want(_) => Some(Vec::new()),
        CopyRequest::Read(_) => None,
    }
}

impl JobOutput {
    /// Answers a request about copies.
    pub(super) async fn answer_copy_request(self: &Arc<Self>, request: &[u8]) -> Result<Bytes, String> {
        let request = codec::decode(COPY_FORMAT, request, OUTPUT_BYTES_MAX).map_err(|error| error.to_string())?;
        let reply = match request {
            CopyRequest::Store(parts) => {
                let stored = self.store_copies(parts).await;
                CopyReply::Stored(stored.map_err(|error| format!("cannot store output copies: {error}"))?)
            }
            CopyRequest::Want(attempts) => CopyReply::Wanted(self.wanted_copies(&attempts).await),
            CopyRequest::Read(query) => CopyReply::Read(self.read_copy_here(query).await?),
        };
        Ok(codec::encode(COPY_FORMAT, &reply).into())
    }

    async fn store_copies(self: &Arc<Self>, parts: Vec<CopyPart>) -> std::io::Result<Vec<bool>> {
        if parts.iter().all(|part| part.is_end) {
            return self.store.store_copies(parts).await;
        }

        let jobs = parts.iter().map(|part| part.job).collect();
        let stored = if let Some(shelves) = self.shelves_of(jobs).await {
            self.store.store_copies_on(parts, shelves).await
        } else {
            let stored = self.store.store_copies(parts).await;
            self.has_unsorted_copy.store(true, Ordering::Relaxed);
            stored
        };
        self.has_new_copy.notify_one();
        stored
    }

    /// A full store still makes room for protected copies.
    async fn wanted_copies(self: &Arc<Self>, attempts: &[Attempt]) -> Vec<bool> {
        let mut wanted = self.store.wants_copies(attempts);
        let refused: Vec<usize> =
            (0..attempts.len()).filter(|at| !wanted[*at] && !self.store.has_copy(attempts[*at])).collect();

        let jobs = refused.iter().map(|at| attempts[*at].0).collect();
        let shelves = self.shelves_of(jobs).await.unwrap_or_default();
        for (at, shelf) in refused.into_iter().zip(shelves) {
            wanted[at] = shelf.is_protected();
        }
        wanted
    }

    pub(super) async fn read_copy_here(&self, q: OutputQuery) -> Result<Option<CopiedChunk>, String> {
        let bytes_max = q.bytes_max.min(CHUNK_BYTES_MAX);
        self.store.read_copy(q.job, q.attempt, q.view, q.start, bytes_max).await.map_err(|error| error.to_string())
    }

    async fn request_copies(&self, node: NodeId, request: &CopyRequest, limit: Duration) -> Option<CopyReply> {
        let request = codec::encode(COPY_FORMAT, request).into();
        let answer = self.node.send(node, Purpose::Output, request, limit).await;
        let answer = answer
            .inspect_err(|error| tracing::debug!(%node, %error, "no response to a request about copies of job output"));
        codec::decode(COPY_FORMAT, &answer.ok()?, OUTPUT_BYTES_MAX).ok()
    }

    /// Returns the nodes that can keep copies of the output of `source`.
    pub(super) fn holders(&self, source: NodeId) -> Vec<Holder> {
        holders(&self.node.ledger.read(), source, self.node.clock.unix())
    }

    /// Reads output that ran on `source` from a copy. Prefers copies that have all of it.
    pub(crate) async fn read_copy(self: Arc<Self>, source: NodeId, query: OutputQuery) -> Option<OutputCopy> {
        let mut holders = self.holders(source);
        holders.retain(|holder| holder.is_online || holder.node == self.node.id);
        let mut found: Option<OutputCopy> = None;
        for holder in rank(query.job, &holders).into_iter().take(HOLDERS_ASKED) {
            let copied = if holder == self.node.id {
                self.read_copy_here(query).await.ok().flatten()
            } else if query.with_times {
                self.read_with_times(holder, Source::Copy, query).await
            } else {
                match self.request_copies(holder, &CopyRequest::Read(query), OUTPUT_LIMIT).await {
                    Some(CopyReply::Read(copied)) => copied,
                    _ => None,
                }
            };
            let Some(CopiedChunk { chunk, until }) = copied else { continue };
            if until.is_none() || found.as_ref().is_none_or(|found| found.until < until) {
                found = Some(OutputCopy { chunk, node: self.node.name_of(holder), until });
            }
            if until.is_none() {
                break;
            }
        }
        found
    }

    /// Waits until the output of all ended attempts is copied, so that a machine can be given back after its node has
    /// stopped.
    pub(crate) async fn wait_until_copied(&self) {
        while self.store.uncopied() > 0 || self.is_copying.load(Ordering::Acquire) {
            sleep(POLL).await;
        }
    }

    /// Copies the output of this node's jobs to other nodes, as long as the node runs.
    pub(crate) async fn copy_to_others(self: Arc<Self>) {
        let now = self.node.clock.mono();
        let mut copying = Copying {
            output: self,
            failed: BTreeMap::new(),
            running_at: now,
            sent: HashMap::new(),
            complete: None,
            search: None,
            search_at: now.plus(FIRST_SEARCH_MS),
        };
        loop {
            copying.wait().await;
            copying.output.is_copying.store(true, Ordering::Release);
            while copying.step().await {}
            copying.output.is_copying.store(false, Ordering::Release);
        }
    }
}

/// The work of [`JobOutput::copy_to_others`].
struct Copying {
    output: Arc<JobOutput>,
    /// Nodes that did not store copies, and until when they get no more.
    failed: BTreeMap<NodeId, Mono>,
    /// When to copy the end of running output again.
    running_at: Mono,
    /// How much each running attempt had written when the end of its output was copied.
    sent: HashMap<Attempt, u64>,
    /// The holders, and the number of copies, for which no copy is missing.
    complete: Option<(Vec<NodeId>, usize)>,
    /// The search for missing copies that is under way.
    search: Option<Search>,
    /// When the next one may begin.
    search_at: Mono,
}

/// A search for missing copies.
struct Search {
    /// The holders when it began, and the number of copies.
    present: (Vec<NodeId>, usize),
    /// Ended attempts that were not looked at yet, the newest first.
    rest: std::vec::IntoIter<Attempt>,
    /// Whether all holders have answered so far.
    all_answered: bool,
}

impl Copying {
    /// Waits until there may be something to do.
    async fn wait(&self) {
        let (node, store) = (&self.output.node, &self.output.store);
        tokio::select! {
            () = store.wait_for_end() => node.next_tick(GROUP_INTERVAL).await,
            // An idle node must look as often, because nothing tells it that a job has begun to write.
            () = node.next_tick(RUNNING_INTERVAL) => {}
        }
    }

    /// Returns how many other nodes should have the output of an attempt.
    fn wanted_copies(&self) -> usize {
        self.output.node.ledger.read().settings().output_copies - 1
    }

    /// Copies some output. Returns whether there is enough left for another step.
    async fn step(&mut self) -> bool {
        let now = self.output.node.clock.mono();
        let copies = self.wanted_copies();
        let holders = self.output.holders(self.output.node.id);
        if copies == 0 || holders.is_empty() {
            // If that changes, the search finds all output.
            drop(self.output.store.take_uncopied(usize::MAX));
            (self.complete, self.search) = (None, None);
            return false;
        }
        self.failed.retain(|_, until| *until > now);
        let is_up = |holder: &&Holder| holder.is_online && !self.failed.contains_key(&holder.node);
        let up: Vec<Holder> = holders.iter().filter(is_up).cloned().collect();
        if up.is_empty() {
            self.search = None;
            return false;
        }
        let has_more = self.copy_ended(&up, copies).await;
        // That ends with a pause, in which copies may have been switched off, and another job may have begun.
        if now >= self.running_at && self.wanted_copies() > 0 {
            self.running_at = now.plus(RUNNING_INTERVAL_MS);
            self.copy_running(&up).await;
        }
        if self.output.store.uncopied() == 0 {
            self.search(&holders, copies).await;
        }
        has_more || self.search.is_some() || self.output.store.uncopied() >= GROUP_ATTEMPTS
    }

    /// Copies the output of some ended attempts. Returns whether there was more than fits into a request.
    async fn copy_ended(&mut self, up: &[Holder], copies: usize) -> bool {
        let store = self.output.store.clone();
        let (packed, rest) = store.pack(store.take_uncopied(GROUP_ATTEMPTS), REQUEST_BYTES).await;
        let has_more = !rest.is_empty();
        store.return_uncopied(rest);
        let parts = packed.iter().map(|(attempt, output)| (*attempt, parts_of(*attempt, false, output)));
        // Another node gets what this one did not take.
        let unsent = self.send(parts.collect(), up, copies).await;
        store.return_uncopied(unsent);
        has_more
    }

    /// Copies the end of the output of those running attempts that have written more since the last time.
    async fn copy_running(&mut self, up: &[Holder]) {
        let writing: HashMap<Attempt, OutputLengths> = self.output.store.writing().into_iter().collect();
        self.sent.retain(|attempt, _| writing.contains_key(attempt));
        let has_more = |(attempt, lengths): &(Attempt, OutputLengths)| {
            self.sent.get(attempt).is_none_or(|sent| *sent < lengths.of(View::Merged))
        };
        let changed: Vec<(Attempt, OutputLengths)> = writing.into_iter().filter(has_more).take(RUNNING_MAX).collect();
        let mut ends = Vec::new();
        for (attempt, lengths) in changed {
            if let Ok(Some(end)) = self.output.store.pack_end(attempt.0, attempt.1, lengths).await {
                ends.push((attempt, parts_of(attempt, true, &end.into())));
                self.sent.insert(attempt, lengths.of(View::Merged));
            }
        }
        for attempt in self.send(ends, up, 1).await {
            self.sent.remove(&attempt);
        }
    }

    /// Sends copies to their holders. Returns the attempts for which a holder did not answer.
    async fn send(&mut self, outputs: Vec<(Attempt, Vec<CopyPart>)>, up: &[Holder], copies: usize) -> Vec<Attempt> {
        let mut by_holder: BTreeMap<NodeId, Vec<CopyPart>> = BTreeMap::new();
        for ((job, _), parts) in outputs {
            for holder in rank(job, up).into_iter().take(copies) {
                by_holder.entry(holder).or_default().extend(parts.iter().cloned());
            }
        }
        let mut unsent = BTreeSet::new();
        for (holder, parts) in by_holder {
            let mut requests = codec::split(parts, GROUP_ATTEMPTS, REQUEST_BYTES).into_iter();
            while let Some(parts) = requests.next() {
                let attempts: Vec<Attempt> = parts.iter().map(|part| (part.job, part.attempt)).collect();
                if self.request(holder, &CopyRequest::Store(parts)).await.is_none() {
                    self.failed.insert(holder, self.output.node.clock.mono().plus(FAILED_MS));
                    let later = requests.by_ref().flatten().map(|part| (part.job, part.attempt));
                    unsent.extend(attempts.into_iter().chain(later));
                }
            }
        }
        unsent.into_iter().rev().collect()
    }

    /// Sends a request, then pauses, so that copying takes only a share of the time and of the bandwidth.
    async fn request(&self, holder: NodeId, request: &CopyRequest) -> Option<CopyReply> {
        let clock = &self.output.node.clock;
        let begun = clock.mono();
        let reply = self.output.request_copies(holder, request, STORE_LIMIT).await?;

        // An idle ephemeral node has no job to slow down, and may be about to go.
        let is_urgent = self.output.node.is_ephemeral && self.output.node.worker.state().running == 0;
        let took = Duration::from_millis(clock.mono().since(begun));
        let rest = if is_urgent { Duration::ZERO } else { rest_after(took) };
        let bytes: usize = match request {
            CopyRequest::Store(parts) => parts.iter().map(|part| part.bytes.len()).sum(),
            CopyRequest::Want(_) | CopyRequest::Read(_) => 0,
        };
        sleep(rest.max(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND))).await;
        Some(reply)
    }

    /// Searches for output whose copies are missing: after a restart, and when the holders have changed. Each call looks
    /// at a part of the output.
    async fn search(&mut self, holders: &[Holder], copies: usize) {
        let (store, now) = (self.output.store.clone(), self.output.node.clock.mono());
        let present = (holders.iter().map(|holder| holder.node).collect(), copies);
        let mut search = match self.search.take().filter(|search| search.present == present) {
            Some(search) => search,
            None if now < self.search_at => return,
            None if !store.has_forgotten_uncopied() && self.complete.as_ref() == Some(&present) => return,
            None => {
                let Some(ended) = store.ended() else { return };
                Search { present, rest: ended.into_iter(), all_answered: true }
            }
        };
        let group: Vec<Attempt> = search.rest.by_ref().take(ASKED_AT_ONCE).collect();
        if group.is_empty() {
            self.complete = search.all_answered.then_some(search.present);
            self.search_at = now.plus(if search.all_answered { SEARCH_INTERVAL_MS } else { FAILED_MS });
            return;
        }
        let mut by_holder: BTreeMap<NodeId, Vec<Attempt>> = BTreeMap::new();
        for attempt in &group {
            for holder in rank(attempt.0, holders).into_iter().take(copies) {
                by_holder.entry(holder).or_default().push(*attempt);
            }
        }
        let mut missing = BTreeSet::new();
        for (holder, attempts) in by_holder {
            match self.request(holder, &CopyRequest::Want(attempts.clone())).await {
                Some(CopyReply::Wanted(wanted)) => {
                    missing.extend(attempts.into_iter().zip(wanted).filter(|(_, wanted)| *wanted).map(|(a, _)| a));
                }
                _ => search.all_answered = false,
            }
        }
        store.add_uncopied(group.into_iter().filter(|attempt| missing.contains(attempt)).collect());
        self.search = Some(search);
    }
}

/// Returns how long to pause after a request. One that outlasted its timeout wasn't slow: this process was suspended.
fn rest_after(took: Duration) -> Duration {
    if took > STORE_LIMIT { Duration::ZERO } else { took * (SHARE_OF_TIME - 1) }
}

/// Splits packed output into parts.
fn parts_of((job, attempt): Attempt, is_end: bool, output: &Bytes) -> Vec<CopyPart> {
    let total = output.len() as u64;
    let part = |offset: usize| {
        let bytes = output.slice(offset..output.len().min(offset + PART_BYTES));
        CopyPart { job, attempt, is_end, offset: offset as u64, total, bytes }
    };
    (0..output.len()).step_by(PART_BYTES).map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_during_a_request_does_not_delay_later_copies() {
        assert_eq!(rest_after(Duration::from_secs(1)), Duration::from_secs(3));
        assert_eq!(rest_after(Duration::from_secs(35)), Duration::ZERO);
    }
}
