//! Injects the planned faults and ends them again.

use super::JournalSimulation;
use super::disk::End;
use super::host::Host;
use super::plan::FaultKind::*;
use super::plan::FaultPlan;
use super::process::actor::ActorMessage;
use super::process::network::LinkState;
use super::voters;
use relais_journal::Journal;
use relais_protocol::ids::{Index, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Injects one fault, and ends it.
pub(crate) async fn inject(simulation: Arc<JournalSimulation>, mut plan: FaultPlan) {
    sleep(Duration::from_millis(plan.at)).await;
    let dispatcher = simulation.dispatcher().unwrap_or(plan.node);
    let node = plan.node;
    let name = plan.kind.name();
    simulation.observer.say(node, || format!("FAULT {name} for {} ms, dispatcher {dispatcher}", plan.lasts));
    let has_struck = match plan.kind {
        KillDispatcher => end(&simulation, &mut plan, dispatcher, End::Killed).await,
        KillNode => end(&simulation, &mut plan.clone(), plan.node, End::Killed).await,
        CutPowerOfDispatcher => end(&simulation, &mut plan, dispatcher, End::PowerCut).await,
        CutPowerOfNode => end(&simulation, &mut plan.clone(), plan.node, End::PowerCut).await,
        CutPowerOfAll => cut_power_of_all(&simulation, &plan).await,
        CutDispatcher | CutNode | Split | OneWay | Bridge => cut(&simulation, &plan, dispatcher).await,
        Loss | Delay | Twice | Reorder => apply_fault(&simulation, &plan).await,
        SlowDiskOfDispatcher => slow_down(&simulation, &plan, dispatcher).await,
        SlowDisk => slow_down(&simulation, &plan, plan.node).await,
        Damage => damage(&simulation, &mut plan).await,
        DamageInAGap => damage_in_a_gap(&simulation, &mut plan, dispatcher).await,
        ReplaceVoter => replace_voter(&simulation, &plan, dispatcher).await,
        Handover => hand_over(&simulation, dispatcher),
    };
    simulation.observer.say(node, || format!("fault {name} is over: {has_struck}"));
    if has_struck {
        simulation.observer.count(|counts| *counts.faults.entry(name).or_default() += 1);
    }
}

async fn pause(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

/// Ends the process of a host, and restarts it later.
async fn end(simulation: &Arc<JournalSimulation>, plan: &mut FaultPlan, node: NodeId, end: End) -> bool {
    let host = simulation.host(node);
    let Ok(_hands) = host.lifecycle.try_lock() else { return false };
    if end == End::PowerCut {
        let (after, moments) = (plan.rng.range(5, 200), plan.rng.range(0, 9));
        host.cut_power(simulation, Duration::from_millis(after), moments).await;
    } else {
        host.end(simulation, end).await;
    }
    pause(plan.lasts).await;
    host.start(simulation).await;
    true
}

async fn cut_power_of_all(simulation: &Arc<JournalSimulation>, plan: &FaultPlan) -> bool {
    let tasks = simulation.hosts.iter().map(|host| {
        let (simulation, node, mut plan) = (simulation.clone(), host.node, plan.clone());
        for _ in 0..node.0 {
            plan.rng = plan.rng.split();
        }
        tokio::spawn(async move { end(&simulation, &mut plan, node, End::PowerCut).await })
    });
    let mut any = false;
    for task in tasks.collect::<Vec<_>>() {
        any |= task.await.unwrap_or(false);
    }
    any
}

fn pairs(simulation: &JournalSimulation) -> Vec<(NodeId, NodeId)> {
    let all: Vec<NodeId> = simulation.hosts.iter().map(|host| host.node).collect();
    all.iter().flat_map(|a| all.iter().map(|b| (*a, *b))).filter(|(a, b)| a != b).collect()
}

async fn cut(simulation: &JournalSimulation, plan: &FaultPlan, dispatcher: NodeId) -> bool {
    let (hosts, strength) = (simulation.plan.hosts, plan.strength as u32);
    let far = |id: NodeId| (id.0 + strength) % hosts < hosts / 2;
    let bridge = NodeId(strength % hosts + 1);
    let mut cut = pairs(simulation);
    cut.retain(|(from, to)| match plan.kind {
        CutDispatcher => *from == dispatcher || *to == dispatcher,
        CutNode => *from == plan.node || *to == plan.node,
        Split => far(*from) != far(*to),
        Bridge => *from != bridge && *to != bridge && far(*from) != far(*to),
        // One host to all, all to one, or one to one.
        _ if strength.is_multiple_of(3) => *from == plan.node,
        _ if strength % 3 == 1 => *to == dispatcher,
        _ => *from == plan.node && to.0 == plan.node.0 % hosts + 1,
    });
    change_links(simulation, &cut, |link| link.cuts += 1);
    pause(plan.lasts).await;
    change_links(simulation, &cut, |link| link.cuts -= 1);
    true
}

fn change_links(simulation: &JournalSimulation, links: &[(NodeId, NodeId)], change: impl Fn(&mut LinkState)) {
    for (from, to) in links {
        simulation.network.change(*from, *to, &change);
    }
}

async fn apply_fault(simulation: &JournalSimulation, plan: &FaultPlan) -> bool {
    let (all, strength) = (pairs(simulation), plan.strength);
    change_links(simulation, &all, |link| match plan.kind {
        Loss => link.loss = strength / 3,
        Delay => link.delay = (strength / 2, strength / 2 + 20),
        Twice => link.twice = strength,
        _ => link.delay = (0, strength),
    });
    pause(plan.lasts).await;
    change_links(simulation, &all, |link| (link.loss, link.delay, link.twice) = (0, (0, 2), 0));
    true
}

async fn slow_down(simulation: &JournalSimulation, plan: &FaultPlan, node: NodeId) -> bool {
    let Some(process) = simulation.host(node).process() else { return false };
    process.disk.set_pace((plan.strength * 100, plan.strength * 2_000));
    pause(plan.lasts).await;
    process.disk.set_pace((50, 1_500));
    true
}

/// Returns whether every voter still has its journal, so that one can be lost.
fn can_lose_one(simulation: &JournalSimulation) -> bool {
    let Some(process) = simulation.dispatcher().and_then(|node| simulation.host(node).process()) else { return false };
    let status = process.journal.status().borrow().clone();
    let is_settled = status.committed == status.last_log.map(|last| Index(last.index)) && !status.is_joint;
    let are_whole = status.voters.iter().all(|id| simulation.host(id.node()).raft_id() == *id);
    is_settled && process.leads() && status.voters.len() >= 3 && are_whole
}

async fn damage(simulation: &Arc<JournalSimulation>, plan: &mut FaultPlan) -> bool {
    let host = simulation.host(plan.node);
    let (Ok(_hands), Ok(_damage)) = (host.lifecycle.try_lock(), simulation.damage.try_lock()) else { return false };
    if !can_lose_one(simulation) || host.process().is_none() {
        return false;
    }
    host.end(simulation, End::Killed).await;
    damage_disk(simulation, host, plan, false);
    pause(plan.lasts).await;
    host.start(simulation).await;
    true
}

fn damage_disk(simulation: &JournalSimulation, host: &Host, plan: &mut FaultPlan, heavily: bool) {
    if let Err(error) = host.damage(&mut plan.rng, heavily) {
        simulation.observer.report_violation("the-trial-itself", format!("{} cannot be damaged: {error}", host.node));
    }
}

/// The case for which journals have numbers: one voter lags, another loses its journal and returns empty, and the
/// dispatcher dies. The two that are left must not elect a leader.
async fn damage_in_a_gap(simulation: &Arc<JournalSimulation>, plan: &mut FaultPlan, dispatcher: NodeId) -> bool {
    let Some(process) = voters::leading(simulation) else { return false };
    let voters = process.journal.status().borrow().voters.clone();
    // A process that is held keeps its store open.
    drop(process);
    let mut others = voters.into_iter().map(|id| id.node()).filter(|node| *node != dispatcher);
    let (Some(loses), Some(lags)) = (others.next(), others.next()) else { return false };
    let (loser, terms) = (simulation.host(loses), simulation.host(dispatcher));
    let lifecycle = (loser.lifecycle.try_lock(), terms.lifecycle.try_lock(), simulation.damage.try_lock());
    let (Ok(_loser), Ok(_reigns), Ok(_damage)) = lifecycle else { return false };
    if !can_lose_one(simulation) || loser.process().is_none() {
        return false;
    }
    let mut cut = pairs(simulation);
    cut.retain(|(from, to)| *from == lags || *to == lags);
    change_links(simulation, &cut, |link| link.cuts += 1);
    pause(plan.lasts / 3).await;
    loser.end(simulation, End::Killed).await;
    damage_disk(simulation, loser, plan, true);
    terms.end(simulation, End::Killed).await;
    change_links(simulation, &cut, |link| link.cuts -= 1);
    loser.start(simulation).await;
    pause(plan.lasts * 2 / 3).await;
    terms.start(simulation).await;
    true
}

/// Takes a voter out of the journal for a while, as its removal from the cluster would. Another host may replace it.
async fn replace_voter(simulation: &JournalSimulation, plan: &FaultPlan, dispatcher: NodeId) -> bool {
    let Ok(_damage) = simulation.damage.try_lock() else { return false };
    let facts = voters::leading(simulation).map(|process| voters::facts(simulation, &process));
    let Some(facts) = facts.filter(|_| can_lose_one(simulation)) else { return false };
    let goes = facts.members.voters.iter().map(|id| id.node()).rfind(|node| *node != dispatcher);
    let may_go = |node: &NodeId| simulation.reconciler.lock().check_without(&facts, *node).is_ok();
    let Some(goes) = goes.filter(may_go) else { return false };
    simulation.reconciler.lock().release(goes);
    pause(plan.lasts).await;
    simulation.reconciler.lock().end_release(goes);
    true
}

fn hand_over(simulation: &JournalSimulation, dispatcher: NodeId) -> bool {
    let process = simulation.host(dispatcher).process().filter(|process| process.dispatches());
    process.inspect(|process| process.send_to_actor(ActorMessage::HandOver)).is_some()
}
