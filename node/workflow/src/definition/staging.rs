//! Which steps stage data, and which steps consume it. Only the graph and the kinds of steps decide who is a consumer, never SQL text.

use super::action::Action;
use super::copy_step::{CommitPoint, CopyStep, Write};
use super::{Step, StepKind, Workflow};
use crate::expression::template::paths_in;
use relais_spec::json::Json;

impl Step {
    /// Returns whether it runs code that could read or change any table.
    pub(crate) fn is_opaque(&self) -> bool {
        use StepKind::{Child, Command, Http, Run, Sql, Task};
        matches!(self.kind(), Run | Command | Task | Sql | Http | Child)
    }

    /// Returns whether it could touch staged data, and so needs the run's locks.
    pub(crate) fn needs_locks(&self) -> bool {
        self.is_opaque() || self.copy().is_some_and(|copy| copy.reads_rows || copy.stages_data())
    }

    /// Returns whether it could read what `load` wrote, and also runs when nothing fails.
    pub(crate) fn could_consume(&self, load: &CopyStep) -> bool {
        let could_read = |copy: &CopyStep| copy.reads_rows || !load.is_load();
        let sends_artifacts = load.target.is_artifact && self.takes_artifacts() && load.has_default_commit();
        let is_real_work = !self.handles_failure && self.filing.is_none();
        is_real_work && (self.is_opaque() || self.copy().is_some_and(could_read) || sends_artifacts)
    }

    /// Returns whether its SQL visibly removes all rows from the table of `load`. A procedure or a script could do that unseen.
    pub(crate) fn visibly_empties(&self, load: &CopyStep) -> bool {
        let unqualified = |name: &str| name.rsplit('.').next().unwrap_or_default().replace(' ', "").to_lowercase();
        let mut emptied = self.sql().into_iter().flat_map(|sql| &sql.effects.empties);
        emptied.any(|name| unqualified(name) == unqualified(&load.target.table))
    }

    /// Returns a table to which it visibly adds rows without checking for duplicates. This is only good for hints.
    pub(crate) fn visibly_appends_to(&self) -> Option<&String> {
        let loaded = self.copy().filter(|copy| copy.only_appends()).map(|copy| &copy.target.table);
        loaded.or_else(|| self.sql()?.effects.appends_to.first())
    }
}

impl CopyStep {
    /// Returns whether later steps depend on its data staying where it is: it loads a table, or its cursor waits for them.
    pub(crate) fn stages_data(&self) -> bool {
        self.is_load() || self.defers_commit()
    }

    /// Rows that are upserted stay in their table, so runs can't take them from each other.
    pub(crate) fn takes_lock(&self) -> bool {
        self.write != Write::Upsert || self.defers_commit()
    }

    pub(crate) fn has_default_commit(&self) -> bool {
        matches!(self.commit(), Some(CommitPoint::Unset | CommitPoint::Consumers))
    }
}

/// Returns a step that empties the table of the load at this position, even if the rows in it were never merged.
pub(crate) fn cleaner_of(steps: &[Step], at: usize) -> Option<&Step> {
    let load = steps[at].copy().filter(|copy| copy.is_load())?;
    steps.iter().find(|other| (!other.before[at] || other.cleans_up()) && other.visibly_empties(load))
}

/// Makes a cursor wait for its consumers if the data doesn't outlast a failed run. Reading such data again can't duplicate it.
pub(super) fn defer_commits(steps: &mut [Step]) {
    for at in 0..steps.len() {
        let Some(copy) = steps[at].copy().filter(|copy| copy.could_defer_by_default()) else { continue };
        let is_discarded = copy.target.is_artifact || copy.write == Write::Replace || cleaner_of(steps, at).is_some();
        if is_discarded
            && steps.iter().any(|later| later.before[at] && later.could_consume(copy))
            && let Action::Copy(copy) = &mut steps[at].action
            && let Some(cursor) = &mut copy.cursor
        {
            cursor.commit = CommitPoint::Consumers;
        }
    }
}

/// A step that loads a table, or a copy whose cursor waits for later steps.
#[derive(Clone, Copy)]
pub(crate) struct Load<'a> {
    pub(crate) workflow: &'a Workflow,
    pub(crate) at: usize,
    pub(crate) step: &'a Step,
    pub(crate) copy: &'a CopyStep,
}

impl<'a> Load<'a> {
    /// Returns the positions of the later steps that could read its data.
    pub(crate) fn consumers(self) -> impl Iterator<Item = usize> + 'a {
        let steps = &self.workflow.steps;
        self.workflow
            .order
            .iter()
            .copied()
            .filter(move |at| steps[*at].before[self.at] && steps[*at].could_consume(self.copy))
    }

    pub(crate) fn has_consumers(self) -> bool {
        self.consumers().next().is_some()
    }

    /// Returns the position of the step in `commit: {after: STEP}`.
    pub(crate) fn named_merge(self) -> Option<usize> {
        let Some(CommitPoint::After(name)) = self.copy.commit() else { return None };
        self.workflow.position(name).ok()
    }

    /// Returns the steps that must succeed before its data is considered processed. Unless the workflow names the merge, any
    /// consumer could be it.
    pub(crate) fn merges(self) -> Vec<usize> {
        self.named_merge().map_or_else(|| self.consumers().collect(), |merge| vec![merge])
    }

    /// Returns whether it delivers artifacts, and its cursor waits for their consumers by default. Other runs can't touch them.
    pub(crate) fn awaits_use_of_artifacts(self) -> bool {
        self.copy.target.is_artifact && self.copy.commit() == Some(&CommitPoint::Consumers)
    }

    /// Returns the earlier steps that could prepare its table, for example by emptying it.
    pub(crate) fn preparers(self) -> impl Iterator<Item = usize> + 'a {
        let steps = &self.workflow.steps;
        (0..steps.len()).filter(move |at| self.step.before[*at] && steps[*at].is_opaque())
    }
}

impl Workflow {
    pub(crate) fn load_at(&self, at: usize) -> Option<Load<'_>> {
        let step = &self.steps[at];
        let copy = step.copy().filter(|copy| copy.stages_data())?;
        Some(Load { workflow: self, at, step, copy })
    }

    pub(crate) fn loads(&self) -> impl Iterator<Item = Load<'_>> {
        self.order.iter().filter_map(|at| self.load_at(*at))
    }

    /// Returns the parameters and the parts of the item by which a copy chooses its data, also through earlier steps.
    pub(crate) fn values_behind(&self, step: &Step, fields: &Json) -> Vec<Vec<String>> {
        let mut paths = paths_in(fields);
        for at in self.order.iter().rev().filter(|at| step.before[**at]) {
            let earlier = &self.steps[*at];
            if paths.iter().any(|path| path[0] == "steps" && path.get(1) == Some(&earlier.name)) {
                paths.extend(paths_in(earlier.own.json()).into_iter().filter(|path| path[0] != "item"));
            }
        }
        paths.into_iter().filter(|path| path[0] == "params" || path[0] == "item").collect()
    }

    /// Returns the line that gives the cursor of a step a name.
    pub(crate) fn cursor_line(&self, step: &Step, copy: &CopyStep) -> String {
        let mut values = self.values_behind(step, &copy.ends);
        if step.has_list() && values.iter().all(|path| path[0] != "item") {
            values.push(vec!["item".to_owned()]);
        }

        let parts: Vec<String> = values.iter().map(|path| format!("-${{{{ {} }}}}", path.join("."))).collect();
        let default_name = format!("{}-{}{}", self.name, step.name, parts.concat());
        format!("cursor: {{name: \"{}\"}}", copy.cursor_name().unwrap_or(&default_name))
    }

    /// Advises the author of a copy to name the step that merges. A wrong guess would lose rows, so it only names the step if
    /// there is no other.
    pub(crate) fn advise_named_merge(&self, at: usize, copy: &CopyStep) -> String {
        let step = &self.steps[at];
        let consumers: Vec<usize> = Load { workflow: self, at, step, copy }.consumers().collect();
        let name = copy.cursor_name().map(|name| format!("name: \"{name}\", ")).unwrap_or_default();
        let line = |merge: &str| format!("cursor: {{{name}commit: {{after: {merge}}}}}");
        match consumers[..] {
            [only] => format!("add `{}`", line(&self.steps[only].name)),
            _ => format!("add `{}`, where STEP is the step that merges the data", line("STEP")),
        }
    }
}

impl Workflow {
    /// Returns whether a step needs its run's locks. One that only follows the named merges doesn't, if the loads empty their
    /// tables themselves: otherwise it could be a script that cleans up, and remove the rows of the next run.
    pub(crate) fn holds_locks_for(&self, step: &Step) -> bool {
        let is_merged =
            |load: Load<'_>| load.copy.write == Write::Replace && load.named_merge().is_some_and(|at| step.before[at]);
        let changes_locked_table = step.copy().is_some_and(|copy| copy.stages_data() && copy.takes_lock())
            || step.sql().is_some_and(|sql| !sql.effects.deletes_from.is_empty())
            || step.kind() == StepKind::Child;

        let mut locked = self.loads().filter(|load| load.copy.takes_lock()).peekable();
        step.needs_locks() && (changes_locked_table || locked.peek().is_none() || !locked.all(is_merged))
    }
}
