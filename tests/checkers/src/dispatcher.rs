//! Properties of the dispatcher: one for each epoch, no false deposition, and progress once the faults are over.

use crate::history::{History, TermAction, TermActionKind, TermStart};
use relais_protocol::ids::{DispatcherTerm, NodeId};
use std::collections::BTreeMap;

/// There is one dispatcher for each term, terms only grow, and nothing of an older term takes effect.
#[must_use]
pub fn one_dispatcher_per_term(history: &History) -> Vec<String> {
    let mut seen = order(&history.terms);
    seen.extend(term_actions(&history.term_actions, &history.terms));
    seen
}

/// Returns terms of one journal that did not grow.
#[must_use]
pub fn order(terms: &[TermStart]) -> Vec<String> {
    let mut began = terms.to_vec();
    began.sort_by_key(|began| began.index);
    began.dedup();
    let falls = began.windows(2).filter(|pair| pair[0].dispatcher_term >= pair[1].dispatcher_term);
    falls.map(|pair| format!("{:?} was followed by {:?}", pair[0], pair[1])).collect()
}

/// Returns terms with two dispatchers, actions by nodes that were not the dispatcher, and actions of older terms.
#[must_use]
pub fn term_actions(term_actions: &[TermAction], terms: &[TermStart]) -> Vec<String> {
    let mut seen = Vec::new();
    let mut holders: BTreeMap<DispatcherTerm, NodeId> = BTreeMap::new();
    for began in terms {
        if holders.insert(began.dispatcher_term, began.node).is_some_and(|other| other != began.node) {
            seen.push(format!("two nodes are the dispatcher of term {}", began.dispatcher_term));
        }
    }
    let mut obeyed: BTreeMap<NodeId, DispatcherTerm> = BTreeMap::new();
    for deed in term_actions {
        match deed.what {
            TermActionKind::Ordered(dispatcher_term) if holders.get(&dispatcher_term) != Some(&deed.node) => {
                seen.push(format!(
                    "node {} gave orders in the name of {dispatcher_term}, which is not its own",
                    deed.node
                ));
            }
            TermActionKind::Obeyed(dispatcher_term) => {
                let highest = obeyed.entry(deed.node).or_insert(dispatcher_term);
                if dispatcher_term < *highest {
                    seen.push(format!(
                        "node {} obeyed {dispatcher_term} after {highest} at {} ms",
                        deed.node, deed.at.0
                    ));
                }
                *highest = dispatcher_term.max(*highest);
            }
            TermActionKind::TookReport { by, report } if by != report => {
                seen.push(format!("node {} took a report of {report} during its own term {by}", deed.node));
            }
            TermActionKind::TookEffect { proposed, in_force } if proposed != in_force => {
                seen.push(format!("a record of {proposed} took effect under {in_force} at {} ms", deed.at.0));
            }
            _ => {}
        }
    }
    seen
}

/// A dispatcher that a majority hears keeps its role: one false suspicion does not depose it.
#[must_use]
pub fn healthy_dispatcher_keeps_its_role(history: &History) -> Vec<String> {
    let unjust = history.candidacies.iter().filter(|stand| stand.heard_by * 2 > stand.voters);
    let tell = |stand: &crate::history::Candidacy| {
        let (at, voters) = (stand.at.0, stand.voters);
        format!(
            "node {} stood at {at} ms against node {}, heard by {} of {voters}",
            stand.node, stand.against, stand.heard_by
        )
    };
    unjust.map(tell).collect()
}

/// The time limit for a dispatcher after the last fault, in ms.
const DISPATCHER_WITHIN_MS: u64 = 5_000;
/// The number of unfinished items that a message names.
const NAMED_MAX: usize = 8;

/// After the last fault there is a dispatcher within 5 s, and every job that can run ends.
#[must_use]
pub fn progress(history: &History) -> Vec<String> {
    let Some(recovery) = &history.recovery else { return Vec::new() };
    let mut seen = Vec::new();
    match recovery.dispatcher {
        None => seen.push("there was no dispatcher after the last fault".to_owned()),
        Some(at) if at.0 > recovery.healed.0 + DISPATCHER_WITHIN_MS => {
            seen.push(format!("there was no dispatcher for {} ms after the last fault", at.0 - recovery.healed.0));
        }
        Some(_) => {}
    }
    if let Some(at) = recovery.gave_up {
        let waited = at.0 - recovery.healed.0;
        let named = recovery.unfinished.iter().take(NAMED_MAX).map(String::as_str).collect::<Vec<_>>().join("; ");
        let more = recovery.unfinished.len().saturating_sub(NAMED_MAX);
        let more = if more > 0 { format!("; and {more} more") } else { String::new() };
        seen.push(format!("after {waited} ms without a fault: {named}{more}"));
    }
    seen
}
