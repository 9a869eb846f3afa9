//! Decides what follows from the troubles of this node for its jobs, its services and its vote.

use crate::base::fitness::{Trouble, Troubles};
use relais_core::election::Fitness;
use relais_protocol::fields::field;
use relais_protocol::nodes::fitness::Unfitness;
use relais_protocol::nodes::node::NodeFacts;

/// The facts about its cluster that an unfit node needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Surroundings {
    /// Whether the journal here is closed for lack of space, while another voter has enough.
    pub(super) leaves_writing_to_others: bool,
}

/// All that the consequences depend on. The descriptions are left out: their figures change all the time, and each change of the
/// facts costs a journal entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Judgement {
    troubles: Vec<Trouble>,
    surroundings: Surroundings,
}

impl Judgement {
    pub(super) fn new(troubles: &Troubles, surroundings: Surroundings) -> Self {
        Self { troubles: troubles.keys().copied().collect(), surroundings }
    }

    pub(super) fn fitness(&self) -> Fitness {
        if self.troubles.is_empty() {
            return Fitness::Fit;
        }

        // A full disk refuses the writes of its check, too. Its journal is then closed, not broken.
        let is_broken = self.troubles.contains(&Trouble::BrokenDisk) && !self.troubles.contains(&Trouble::LowSpace);
        if is_broken || self.surroundings.leaves_writing_to_others { Fitness::CannotWrite } else { Fitness::Unfit }
    }

    /// Puts the judgement into the facts that this node reports.
    pub(super) fn write(&self, troubles: &Troubles, facts: &mut NodeFacts) {
        facts.fields.remove::<field::Unhealthy>();
        facts.fields.remove::<field::Unfit>();
        let Some(reason) = troubles.values().next() else { return };
        let failed_command = troubles.get(&Trouble::HealthCommand);

        // With milder trouble, the node stays a last resort for jobs that no other node can run.
        if !self.troubles.iter().all(|trouble| trouble.lets_jobs_run()) {
            facts.fields.set(field::Unhealthy(reason.clone()));
        }

        facts.fields.set(field::Unfit(Unfitness {
            reason: reason.clone(),
            can_write: self.fitness() != Fitness::CannotWrite,
            stops_services: failed_command.is_some(),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Surroundings = Surroundings { leaves_writing_to_others: false };

    fn facts(trouble: Trouble, surroundings: Surroundings) -> NodeFacts {
        let troubles = Troubles::from([(trouble, "it is ill".to_owned())]);
        let mut facts = NodeFacts::default();
        Judgement::new(&troubles, surroundings).write(&troubles, &mut facts);
        facts
    }

    #[test]
    fn a_node_that_is_short_of_something_still_accepts_jobs_and_a_broken_one_does_not() {
        assert!(facts(Trouble::LowSpace, USUAL).fields.unhealthy().is_none());
        assert!(facts(Trouble::LowSpace, USUAL).fields.unfit().is_some());
        assert!(facts(Trouble::BrokenDisk, USUAL).fields.unhealthy().is_some());
    }

    #[test]
    fn the_health_command_stops_services_and_a_broken_disk_stops_writing() {
        let unfit = |trouble| facts(trouble, USUAL).fields.unfit().cloned().unwrap();
        assert!(unfit(Trouble::HealthCommand).stops_services && unfit(Trouble::HealthCommand).can_write);
        assert!(!unfit(Trouble::BrokenDisk).stops_services && !unfit(Trouble::BrokenDisk).can_write);
    }
}
