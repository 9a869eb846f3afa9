//! Properties of replicas and reads: replicas agree, and reads are linearizable.

use crate::history::{At, History};
use relais_protocol::ids::{Index, JobId};
use std::collections::BTreeMap;

/// Ledgers with the same journal index have equal digests.
#[must_use]
pub fn replicas_agree(history: &History) -> Vec<String> {
    let mut first = BTreeMap::new();
    let mut seen = Vec::new();
    for digest in &history.digests {
        let (node, known) = *first.entry(digest.index).or_insert((digest.node, digest.digest));
        if known != digest.digest {
            seen.push(format!("nodes {node} and {} differ at index {}", digest.node, digest.index));
        }
    }
    seen
}

/// Reads are linearizable (Herlihy and Wing 1990): each one reflects everything that was acknowledged before its
/// request. A deleted job may be missing.
#[must_use]
pub fn reads_are_linearizable(history: &History) -> Vec<String> {
    let mut answers = history.answers.clone();
    answers.sort_unstable();
    let mut highest = Index(0);
    for (_, index) in &mut answers {
        highest = highest.max(*index);
        *index = highest;
    }
    let mut acked: BTreeMap<JobId, At> = BTreeMap::new();
    for (at, job) in history.submits.iter().flat_map(|submit| &submit.acked) {
        let first = acked.entry(*job).or_insert(*at);
        *first = (*first).min(*at);
    }
    let forgotten = history.deleted();
    let mut seen = Vec::new();
    for read in &history.reads {
        let before = answers.partition_point(|(at, _)| *at < read.began);
        let known = before.checked_sub(1).map_or(Index(0), |last| answers[last].1);
        if read.applied < known {
            seen.push(format!(
                "node {} answered a fresh read at {} ms as of {}, and {known} had been answered before {} ms",
                read.node, read.ended.0, read.applied, read.began.0
            ));
        }
        let is_forgotten = forgotten.get(&read.job).is_some_and(|at| *at <= read.applied);
        if read.found.is_none() && !is_forgotten && acked.get(&read.job).is_some_and(|at| *at < read.began) {
            seen.push(format!("node {} did not find {}, acknowledged before {} ms", read.node, read.job, read.began.0));
        }
    }
    seen
}
