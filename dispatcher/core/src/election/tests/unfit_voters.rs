//! Elections among voters of which some are unfit.

use super::*;
use Fitness::{CannotWrite, Fit, Unfit};

/// Gives the three nodes their fitness, lets gossip spread it, and lets time pass.
fn run_with(world: &mut World, all: [Fitness; 3]) {
    let nodes = [1, 2, 3].map(NodeId).into_iter().zip(all);
    let fit: BTreeSet<NodeId> = nodes.clone().filter(|(_, fitness)| *fitness == Fit).map(|(node, _)| node).collect();
    for (node, fitness) in nodes {
        world.input(node, Input::Fitness(fitness));
        world.input(node, Input::FitNodes(fit.clone()));
    }
    world.run(2_000);
}

#[test]
fn a_fit_voter_goes_first_and_else_one_that_can_write() {
    for (all, winner) in [([Fit, Unfit, Unfit], 1), ([Unfit, Unfit, CannotWrite], 2), ([Unfit, Unfit, Unfit], 3)] {
        let mut world = World::new();
        run_with(&mut world, all);
        assert_eq!(world.leaders(), [NodeId(winner)], "{all:?}");
        assert_eq!(world.stands, 1, "{all:?}");
    }
}

#[test]
fn nobody_waits_for_a_dead_voter_that_gossip_still_calls_fit() {
    let mut world = World::new();
    run_with(&mut world, [Fit, Unfit, Unfit]);

    world.down.insert(NodeId(1));
    world.run(120);
    assert_eq!(world.leaders(), [NodeId(3)]);
}

#[test]
fn a_dispatcher_hands_over_only_to_a_fitter_voter() {
    let mut world = World::new();
    run_with(&mut world, [Fit, Fit, Fit]);

    let cases = [
        ([Fit, Fit, Fit], None),
        ([Fit, Unfit, Unfit], Some(1)),
        ([Unfit, Unfit, Unfit], None),
        ([Unfit, CannotWrite, CannotWrite], Some(1)),
        ([CannotWrite, CannotWrite, CannotWrite], None),
    ];
    for (all, successor) in cases {
        run_with(&mut world, all);
        assert_eq!(world.nodes[&NodeId(3)].fitter_successor(Mono(world.now)), successor.map(NodeId), "{all:?}");
    }
}
