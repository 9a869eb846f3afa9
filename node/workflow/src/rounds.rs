//! Continues a run: finds the steps and items that stay, and those that are decided again.

use crate::definition::Workflow;
use crate::rules::is_unfinished;
use crate::state::{Progress, Source, StepState};
use relais_protocol::history::Side;
use relais_protocol::job::Job;
use relais_protocol::workflow::{ODD_SIDE, Rounds};

/// Returns the rounds for the next round of a run, or `None` if nothing would be decided again. The run had the version `old`
/// and gets `new`. The steps of `new` at the positions in `from` are repeated in any case.
pub fn next(source: &impl Source, run: &Job, old: &Workflow, new: &Workflow, from: &[usize]) -> Option<Rounds> {
    let before: Vec<Progress> =
        old.steps.iter().map(|step| StepState::read(&source.ledger(), run, step).progress).collect();
    let (mut rounds, mut is_repeated) = (Rounds::new(), vec![false; new.steps.len()]);
    let side = if source.ledger().side() == Side::Odd { ODD_SIDE } else { 0 };
    for &at in &new.order {
        let step = &new.steps[at];
        let follows_repeated = step.needs.iter().any(|(need, _)| is_repeated[*need]);
        let same = old.position(&step.name).ok().filter(|known| old.steps[*known].does_the_same(step));
        let same = same.filter(|_| !follows_repeated && !from.contains(&at));
        is_repeated[at] = same.is_none_or(|known| is_unfinished(old, known, &before));
        let mut own = run.rounds_of(&step.name);
        if !is_repeated[at] {
            rounds.insert(step.name.clone(), own);
        } else if step.has_list() && same.is_some_and(|known| before[known] != Progress::Broken) {
            own.push(run.rerun.saturating_add(1) ^ side);
            rounds.insert(step.name.clone(), own);
        }
    }
    (is_repeated.contains(&true) || run.state.name() != relais_protocol::state::StateName::Succeeded).then_some(rounds)
}
