//! Connects the core that reconciles the members of the journal. No workers run here, so the ledger has no nodes: the
//! facts about them come from the hosts.

use super::JournalSimulation;
use super::process::Process;
use relais_core::voters::{Change, Facts, Membership, NodeView, Rules};
use relais_journal::{ChangeError, Journal};
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::time::Mono;
use std::sync::Arc;
use std::time::Duration;

/// The interval between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The time limit for a change. It is tried again later.
const CHANGE_LIMIT: Duration = Duration::from_secs(2);
/// The setting `replace_after`, in ms. Many faults last longer.
const REPLACE_AFTER_MS: u64 = 1_000;

/// Reconciles the voters through whichever node is the dispatcher.
pub(crate) async fn reconcile_voters(simulation: Arc<JournalSimulation>) {
    let mut last_run = None;
    loop {
        tokio::time::sleep(STEP_INTERVAL).await;
        let Some(process) = leading(&simulation) else { continue };
        if last_run.replace((process.id, process.run)) != Some((process.id, process.run)) {
            simulation.reconciler.lock().not_dispatcher();
        }
        // The hosts share one reconciler. A real node has its own, which never releases the node itself.
        simulation.reconciler.lock().end_release(process.id.node());
        let next = simulation.reconciler.lock().next(&facts(&simulation, &process));
        if let Some(next) = next {
            change(&simulation, &process, next).await;
        }
    }
}

/// Returns the process of the dispatcher, if it leads the journal.
pub(crate) fn leading(simulation: &JournalSimulation) -> Option<Arc<Process>> {
    simulation.dispatcher().and_then(|node| simulation.host(node).process()).filter(|process| process.leads())
}

/// Returns what the leader knows of its cluster.
pub(crate) fn facts(simulation: &JournalSimulation, process: &Process) -> Facts {
    let (status, leader, network) = (process.journal.status().borrow().clone(), process.id.node(), &simulation.network);
    let is_connected = |node: &NodeId| {
        network.process(*node).is_some() && !network.is_cut(leader, *node) && !network.is_cut(*node, leader)
    };
    let nodes = simulation.hosts.iter().map(|host| NodeView {
        raft: host.raft_id(),
        incarnation: Incarnation(0),
        domain: host.node.to_string(),
        witness: false,
        is_online: true,
    });
    Facts {
        now: Mono(simulation.observer.now().0),
        members: Membership {
            leader: status.id,
            voters: status.voters,
            learners: status.learners,
            is_joint: status.is_joint,
        },
        nodes: nodes.collect(),
        connected: simulation.hosts.iter().map(|host| host.node).filter(is_connected).collect(),
        unfit: Default::default(),
        rules: Rules { voters: simulation.plan.voters, replace_after_ms: REPLACE_AFTER_MS },
    }
}

async fn change(simulation: &JournalSimulation, process: &Process, next_change: Change) {
    simulation.observer.say(process.id.node(), || format!("{next_change:?}"));
    let is_of_voters = matches!(next_change, Change::SetVoters(_));
    let changing = match next_change {
        Change::AddLearner(id) => process.journal.add_learner(id),
        Change::SetVoters(ids) => process.journal.change_voters(ids),
        Change::RemoveLearner(id) => process.journal.remove_learner(id),
    };
    match tokio::time::timeout(CHANGE_LIMIT, changing).await {
        Ok(Ok(())) => simulation.observer.count(|counts| counts.voters_changed += u64::from(is_of_voters)),
        Ok(Err(ChangeError::Refused(why))) => simulation.observer.report_violation("changes-make-sense", why),
        // The next step tries again.
        Ok(Err(_)) | Err(_) => {}
    }
}
