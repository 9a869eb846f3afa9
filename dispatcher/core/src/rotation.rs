//! Decides the steps by which the dispatcher replaces the cluster's certificate authority (CA).
//!
//! The ledger holds the current step as a [`CaRotation`], and each node follows it. The next step begins only when all
//! nodes have done their part. So two nodes are at most one step apart, and each trusts the certificate of the other.

use crate::planted::is_planted;
use relais_protocol::cluster::authority::{CaRotation, RotationStep};
use relais_protocol::ids::NodeId;
use relais_protocol::message::NodeCertificates;
use std::collections::BTreeSet;

/// What the nodes have told about their certificates.
#[derive(Clone, Debug)]
pub struct Survey {
    /// The hash of the new CA, by which the answers name it.
    pub new: [u8; 32],
    /// The answers of all nodes; `None` for those that gave none.
    pub answers: Vec<(NodeId, Option<NodeCertificates>)>,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
}

impl Survey {
    /// Returns the nodes that have not done their part of `step`.
    #[must_use]
    pub fn unfinished(&self, step: RotationStep) -> Vec<NodeId> {
        let new = self.new;
        let is_done = |node: &NodeId, answer: &Option<NodeCertificates>| match (answer, step) {
            (None, _) => is_planted("rotation-skips-silent-nodes"),
            (Some(state), RotationStep::Distribute) => {
                state.trusted.contains(&new) && (!self.voters.contains(node) || state.keys.contains(&new))
            }
            (Some(state), RotationStep::Renew) => {
                state.node.1 == new && state.http.is_none_or(|(_, issuer)| issuer == new)
            }
            (Some(_), RotationStep::Done) => true,
        };
        self.answers.iter().filter(|(node, answer)| !is_done(node, answer)).map(|(node, _)| *node).collect()
    }
}

/// What the dispatcher does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing for now.
    Wait,
    /// Create a CA that replaces this one (PEM), save its key, and then store the step `Distribute`.
    CreateCa(String),
    /// Ask all nodes for the state of their certificates, and call [`next`] again with their answers.
    Survey,
    /// Store this step in the ledger.
    Store(CaRotation),
}

/// Returns the replacement in the ledger, unless it is done.
#[must_use]
pub fn under_way(stored: Option<CaRotation>) -> Option<CaRotation> {
    stored.filter(|rotation| rotation.step != RotationStep::Done)
}

/// Handles the request to replace the CA `current` (PEM). A replacement that is under way serves the request, too.
#[must_use]
pub fn begin(stored: Option<CaRotation>, current: String) -> Action {
    match under_way(stored) {
        Some(_) if !is_planted("rotation-begun-twice") => Action::Wait,
        _ => Action::CreateCa(current),
    }
}

/// Returns what continues a replacement. `has_new_key` is whether the dispatcher has the key of the new CA, after it
/// has asked the other voters for it.
#[must_use]
pub fn next(rotation: &CaRotation, has_new_key: bool, survey: Option<&Survey>) -> Action {
    let following = match rotation.step {
        // The voter that had the key is gone, and nothing depends on that CA yet.
        RotationStep::Distribute if !has_new_key => return Action::CreateCa(rotation.old.clone()),
        RotationStep::Distribute => RotationStep::Renew,
        RotationStep::Renew => RotationStep::Done,
        RotationStep::Done => return Action::Wait,
    };
    match survey {
        None => Action::Survey,
        Some(survey) if !survey.unfinished(rotation.step).is_empty() => Action::Wait,
        Some(_) => Action::Store(CaRotation { step: following, ..rotation.clone() }),
    }
}

/// Returns whether a node that trusts these CAs (PEM) is at the step that its ledger names. `has_replaced_ca` is
/// whether it keeps a CA that it no longer trusts.
#[must_use]
pub fn is_followed(stored: Option<&CaRotation>, trusted: &str, has_replaced_ca: bool) -> bool {
    stored.is_none_or(|rotation| trusted == rotation.trusted() && has_replaced_ca == rotation.replaced().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use RotationStep::{Distribute, Done, Renew};
    use relais_protocol::time::UnixMs;

    const OLD: [u8; 32] = [1; 32];
    const NEW: [u8; 32] = [2; 32];

    fn at(step: RotationStep) -> CaRotation {
        CaRotation { step, new: "new".into(), old: "old".into() }
    }

    fn state(trusted: &[[u8; 32]], keys: &[[u8; 32]], own: [u8; 32], http: Option<[u8; 32]>) -> NodeCertificates {
        NodeCertificates {
            node: (UnixMs(0), own),
            http: http.map(|http| (UnixMs(0), http)),
            trusted: trusted.to_vec(),
            keys: keys.to_vec(),
        }
    }

    /// Nodes 1 and 2 are the voters.
    fn survey<const N: usize>(answers: [Option<NodeCertificates>; N]) -> Survey {
        Survey { new: NEW, answers: (1..).map(NodeId).zip(answers).collect(), voters: [NodeId(1), NodeId(2)].into() }
    }

    #[test]
    fn a_step_ends_when_all_nodes_have_done_their_part() {
        let left = |step, answers| survey::<3>(answers).unfinished(step).iter().map(|node| node.0).collect::<Vec<_>>();
        let ready = || Some(state(&[OLD, NEW], &[OLD, NEW], OLD, None));
        let without_key = || Some(state(&[OLD, NEW], &[OLD], OLD, None));
        assert_eq!(left(Distribute, [ready(), ready(), None]), [3], "it does not answer");
        assert_eq!(left(Distribute, [ready(), without_key(), without_key()]), [2], "a voter needs the key");
        assert_eq!(left(Distribute, [ready(), ready(), Some(state(&[OLD], &[], OLD, None))]), [3]);
        let renewed = |http| Some(state(&[OLD, NEW], &[], NEW, http));
        assert_eq!(left(Renew, [renewed(None), renewed(Some(NEW)), renewed(Some(OLD))]), [3]);
        assert_eq!(left(Renew, [ready(), renewed(None), renewed(None)]), [1]);
    }

    #[test]
    fn the_steps_follow_each_other_after_a_survey() {
        let (done, silent) = (survey([Some(state(&[OLD, NEW], &[NEW], NEW, None))]), survey([None]));
        for (step, following) in [(Distribute, Renew), (Renew, Done)] {
            assert_eq!(next(&at(step), true, None), Action::Survey);
            assert_eq!(next(&at(step), true, Some(&silent)), Action::Wait);
            assert_eq!(next(&at(step), true, Some(&done)), Action::Store(at(following)));
        }
        assert_eq!(next(&at(Done), true, None), Action::Wait);
    }

    #[test]
    fn a_ca_without_a_key_is_given_up_only_before_it_issues_certificates() {
        assert_eq!(next(&at(Distribute), false, None), Action::CreateCa("old".into()));
        assert_eq!(next(&at(Renew), false, None), Action::Survey);
    }

    #[test]
    fn one_replacement_runs_at_a_time() {
        let begun = [None, Some(Distribute), Some(Renew), Some(Done)].map(|step| begin(step.map(at), "ca".into()));
        let create = || Action::CreateCa("ca".into());
        assert_eq!(begun, [create(), Action::Wait, Action::Wait, create()]);
    }

    #[test]
    fn a_node_follows_the_order_of_the_cas_and_keeps_the_replaced_one() {
        assert!(is_followed(None, "old", false));
        assert!(is_followed(Some(&at(Distribute)), "oldnew", false) && !is_followed(Some(&at(Renew)), "oldnew", false));
        assert!(is_followed(Some(&at(Done)), "new", true) && !is_followed(Some(&at(Done)), "new", false));
    }
}
