//! Visits every state of the election model, and checks that planted mistakes are found.
//!
//! `RELAIS_MODEL=wide` uses larger bounds. It takes minutes, so use `--release`.

use super::threads;
use crate::election_model::{Bounds, ElectionModel, Mutation, properties};
use stateright::{Checker, Expectation, HasDiscoveries, Model};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Two crashes and a false suspicion, with submits in two epochs.
const CRASHES: Bounds = Bounds { candidacies: 2, submits: 2, crashes: 2, suspicions: 1, resignations: 0, workers: 1 };
/// A dispatcher that resigns, leaves a batch behind, and may dispatch again.
const RESIGNS: Bounds = Bounds { candidacies: 2, submits: 1, crashes: 1, suspicions: 1, resignations: 1, workers: 1 };
/// Bounds that take too long for every run.
const WIDE: [Bounds; 3] = [
    Bounds { suspicions: 2, ..CRASHES },
    Bounds { candidacies: 3, submits: 1, ..CRASHES },
    Bounds { crashes: 2, ..RESIGNS },
];
/// Bounds that are small enough to keep all messages.
const TWINS: [Bounds; 3] = [
    Bounds { candidacies: 2, submits: 1, crashes: 0, suspicions: 2, resignations: 0, workers: 1 },
    Bounds { candidacies: 2, submits: 1, crashes: 1, suspicions: 0, resignations: 0, workers: 1 },
    Bounds { candidacies: 1, submits: 1, crashes: 1, suspicions: 1, resignations: 0, workers: 3 },
];
/// Bounds in which every mistake shows.
const MISTAKEN: Bounds = Bounds { candidacies: 2, submits: 1, crashes: 1, suspicions: 2, resignations: 0, workers: 3 };

/// The smallest number of states that a normal run must visit.
const STATES_MIN: usize = 1_000_000;
/// The time limit for a run.
const TIME_MAX: Duration = Duration::from_secs(1_800);

/// Visits every state. Returns their number, and the properties of the kind "sometimes" that were reached.
fn visit_all_states(model: ElectionModel) -> (usize, BTreeSet<&'static str>) {
    let began = Instant::now();
    let checker = model.checker().threads(threads()).timeout(TIME_MAX).spawn_dfs().join();
    let took = began.elapsed();
    let (unique, steps, depth) = (checker.unique_state_count(), checker.state_count(), checker.max_depth());
    println!("{:?}", model.bounds);
    println!("  {unique} states by {steps} steps, {depth} deep at most, in {:.1} s", took.as_secs_f64());
    assert!(took < TIME_MAX, "it did not end");
    let mut seen = BTreeSet::new();
    for (name, path) in checker.discoveries() {
        if model.property(name).expectation == Expectation::Always {
            panic!("not always: {name}\n{path}");
        }
        seen.insert(name);
    }
    (unique, seen)
}

#[test]
#[ignore = "long: it visits millions of states"]
fn every_state_has_every_property() {
    let mut all = vec![CRASHES, RESIGNS];
    if std::env::var("RELAIS_MODEL").is_ok_and(|name| name == "wide") {
        all.extend(WIDE);
    }
    let (mut states, mut seen) = (0, BTreeSet::new());
    for bounds in all {
        let (unique, found) = visit_all_states(ElectionModel::new(bounds));
        assert!(unique >= STATES_MIN, "only {unique} states");
        states += unique;
        seen.extend(found);
    }
    let wanted: BTreeSet<_> = ElectionModel::new(CRASHES).properties().iter().map(|property| property.name).collect();
    let always = [
        properties::ONE_DISPATCHER,
        properties::ACKED_IS_KEPT,
        properties::JOURNALS_AGREE,
        properties::WORKER_FENCED,
        properties::STICKY,
    ];
    let missing: Vec<_> = wanted.iter().filter(|name| !always.contains(name) && !seen.contains(*name)).collect();
    assert!(missing.is_empty(), "never seen: {missing:?}");
    println!("{states} states in all; true in each of them: {always:#?}");
    println!("seen in some: {seen:#?}");
}

/// Keeping all messages must find neither more nor fewer violations.
#[test]
#[ignore = "long: it visits every state of six models"]
fn dropping_stale_messages_hides_no_violation() {
    for bounds in TWINS {
        let (few, found) = visit_all_states(ElectionModel::new(bounds));
        let (many, found_by_twin) =
            visit_all_states(ElectionModel { drops_stale_messages: false, ..ElectionModel::new(bounds) });
        assert!(few < many, "nothing was forgotten");
        assert_eq!(found, found_by_twin, "{bounds:?}");
    }
}

fn broken_by(mutation: Mutation) -> &'static [&'static str] {
    match mutation {
        Mutation::VoteForgotten
        | Mutation::EndIgnoredByVoter
        | Mutation::AckOfOneCopy
        | Mutation::SyncSkipped
        | Mutation::EpochIgnoredByLedger => &[properties::ACKED_IS_KEPT, properties::JOURNALS_AGREE],
        Mutation::ConfirmSkipped => &[properties::STICKY],
        Mutation::PromoteNotAwaited | Mutation::RoleRestored => &[properties::ONE_DISPATCHER],
        Mutation::EpochIgnoredByWorker | Mutation::EpochForgottenByWorker => &[properties::WORKER_FENCED],
    }
}

#[test]
fn every_planted_mistake_is_found() {
    for mutation in Mutation::ALL {
        let model = ElectionModel { mutation: Some(mutation), ..ElectionModel::new(MISTAKEN) };
        let checker = model.checker().threads(threads()).timeout(TIME_MAX);
        let checker = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let broken = checker.discoveries().into_iter().filter(|(name, _)| broken_by(mutation).contains(name));
        let paths = broken.map(|(name, path)| (name, path.into_actions()));
        let states = checker.unique_state_count();
        let Some((name, actions)) = paths.min_by_key(|(_, actions)| actions.len()) else {
            panic!("{mutation:?} was not noticed in {states} states");
        };
        println!("{mutation:?} breaks \"{name}\" in {} steps, found in {states} states:", actions.len());
        actions.iter().for_each(|action| println!("    {action:?}"));
    }
}
