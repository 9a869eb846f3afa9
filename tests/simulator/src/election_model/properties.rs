//! The properties that hold in every state of the model, and those that some state must reach.

use super::ElectionModel;
use super::journal::{Incarnation, RaftVote, Record};
use super::state::{Ack, Message, Node, State};
use stateright::Property;

/// Two dispatchers never act in one epoch.
pub const ONE_DISPATCHER: &str = "one dispatcher acts per epoch";
/// Every acknowledged record is in the journal of every later epoch.
pub const ACKED_IS_KEPT: &str = "no acknowledged record is missing from a later epoch's journal";
/// Leaders agree on the committed entries.
pub const JOURNALS_AGREE: &str = "committed journals agree";
/// A worker never obeys a lower epoch after a higher one.
pub const WORKER_FENCED: &str = "no worker obeys a lower epoch after a higher";
/// A false suspicion of one node deposes no dispatcher.
pub const STICKY: &str = "a false suspicion of one node deposes no dispatcher";

/// Returns all properties.
pub(super) fn all() -> Vec<Property<ElectionModel>> {
    vec![
        Property::always(ONE_DISPATCHER, |_, state: &State| one_dispatcher(state)),
        Property::always(ACKED_IS_KEPT, |_, state| acknowledged_jobs_are_kept(state)),
        Property::always(JOURNALS_AGREE, |_, state: &State| !state.diverged),
        Property::always(WORKER_FENCED, |_, state: &State| !state.obeyed_lower),
        Property::always(STICKY, |_, state| healthy_leader_stays(state)),
        Property::sometimes("a record is acknowledged", |_, state: &State| acks(state).next().is_some()),
        Property::sometimes("an acknowledged record outlives its dispatcher", |_, state: &State| {
            acks(state).any(|ack| state.nodes.iter().any(|node| node.acting > ack.submit.epoch && node.run != ack.by))
        }),
        Property::sometimes("each of two epochs acknowledges a record", |_, state: &State| {
            acks(state).any(|ack| acks(state).any(|other| other.submit.epoch > ack.submit.epoch))
        }),
        Property::sometimes("two act at once, in two epochs", |_, state: &State| acting(state).count() > 1),
        Property::sometimes("an order comes too late and is refused", |_, state: &State| {
            orders(state).any(|(epoch, _)| state.nodes.iter().any(|node| epoch < node.remembered))
        }),
        Property::sometimes("a record of an epoch that is over is void", |_, state: &State| {
            state.committed.entries().any(|(_, entry)| match entry.record {
                Record::Submit(submit) => !state.committed.has(submit),
                Record::Promote(_) => false,
            })
        }),
        Property::sometimes("a leader is elected again after it resigned", |_, state: &State| {
            state.faults.resignations > 0 && state.node(0).vote == RaftVote::new(1, 0) && state.node(0).acting > 1
        }),
        Property::sometimes("after two crashes somebody acts in epoch 3 or later", |_, state: &State| {
            state.faults.crashes >= 2 && acting(state).any(|node| node.acting >= 3)
        }),
        Property::sometimes("every fault that may happen has happened", |model: &ElectionModel, state: &State| {
            let (faults, bounds) = (state.faults, &model.bounds);
            (faults.crashes, faults.suspicions, faults.resignations)
                == (bounds.crashes, bounds.suspicions, bounds.resignations)
                && state.submits == bounds.submits
        }),
    ]
}

fn acks(state: &State) -> impl Iterator<Item = Ack> + '_ {
    state.acks.iter().flatten().copied()
}

fn acting(state: &State) -> impl Iterator<Item = &Node> {
    state.nodes.iter().filter(|node| node.acting > 0)
}

fn orders(state: &State) -> impl Iterator<Item = (u8, Incarnation)> + '_ {
    state.messages.iter().filter_map(|message| match message {
        Message::Order(epoch, run) => Some((*epoch, *run)),
        _ => None,
    })
}

/// Returns the nodes that acted in each epoch: by an order, by an acknowledgement, or by being the dispatcher now.
fn actions_by_epoch(state: &State) -> impl Iterator<Item = (u8, Incarnation)> + '_ {
    let acked = acks(state).map(|ack| (ack.submit.epoch, ack.by));
    orders(state).chain(acked).chain(acting(state).map(|node| (node.acting, node.run)))
}

fn one_dispatcher(state: &State) -> bool {
    actions_by_epoch(state).all(|(epoch, run)| actions_by_epoch(state).all(|(other, by)| epoch != other || run == by))
}

/// Checks that an acknowledged submit is committed, and that every dispatcher of a later epoch has it.
fn acknowledged_jobs_are_kept(state: &State) -> bool {
    acks(state).all(|ack| {
        let later = acting(state).filter(|node| node.acting > ack.submit.epoch);
        state.committed.has(ack.submit) && later.into_iter().all(|node| node.journal.has(ack.submit))
    })
}

fn healthy_leader_stays(state: &State) -> bool {
    let faults = state.faults;
    let alone = faults.crashes == 0 && faults.resignations == 0 && faults.suspicions <= 1;
    !alone || state.nodes.iter().all(|node| node.vote == RaftVote::new(1, 0))
}
