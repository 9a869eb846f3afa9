//! Refuses the names of cursors that can't work, and warns of incremental copies that would lose or double rows.

use crate::definition::kinds::copy::written_ends;
use crate::definition::{Step, Workflow};
use crate::expression::template::paths_in;
use relais_spec::Warning;
use relais_spec::fields::{FieldErrors, push};

pub(super) fn check(workflow: &Workflow, step: &Step, errors: &mut FieldErrors) {
    check_name(step, errors);
    if step.replaces() && erases_staged_rows(workflow, step) {
        let why = "would delete the rows that another item or step has just staged; remove it, and empty the table in a step \
                   before them";
        push(errors, &step.pointer("/payload/to/replace"), why);
    }
}

fn erases_staged_rows(workflow: &Workflow, step: &Step) -> bool {
    let steps = &workflow.steps;
    let target = |step: &Step| ["connection", "table"].map(|field| step.work().get("to").get(field));
    let Ok(own) = workflow.position(&step.name) else { return false };
    let has_table_per_item = paths_in(&target(step)[1]).iter().any(|path| path[0] == "item");

    workflow.staging_steps().into_iter().filter(|at| target(&steps[*at]) == target(step)).any(|at| {
        let may_be_merged = (0..steps.len()).any(|between| step.before[between] && steps[between].before[at]);
        let are_branches = step.has_condition() && steps[at].has_condition();
        if at == own {
            step.has_list() && !has_table_per_item
        } else {
            !steps[at].before[own] && !may_be_merged && !are_branches
        }
    })
}

fn check_name(step: &Step, errors: &mut FieldErrors) {
    let Some(name) = step.copy().and_then(|copy| copy.get("cursor").given("name")) else { return };
    let reads = |roots: &[&str]| paths_in(&name).iter().any(|path| roots.contains(&path[0].as_str()));

    let why = if reads(&["run", "steps", "index"]) {
        "could differ from run to run, and each new name takes everything again; use only `params`, `vars` and `item`"
    } else if step.has_list() && !reads(&["item"]) {
        "is the same for all items, so each would skip what another has read; add `${{ item }}` or a field of it"
    } else {
        return;
    };
    push(errors, &step.pointer("/payload/cursor/name"), why);
}

pub(super) fn warnings(workflow: &Workflow) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for (at, step) in workflow.steps.iter().enumerate().filter(|(_, step)| step.is_incremental()) {
        let copy = Incremental { workflow, step, at };
        let of_commit = if step.commits_with_run() { copy.doubled_rows() } else { copy.lost_night() };
        let details = of_commit.into_iter().chain(copy.shared_cursor()).chain(copy.moved_files());
        warnings.extend(details.map(|detail| Warning::new(&step.pointer("/payload"), detail)));
    }
    warnings
}

struct Incremental<'a> {
    workflow: &'a Workflow,
    step: &'a Step,
    at: usize,
}

impl Incremental<'_> {
    fn later(&self) -> impl Iterator<Item = &Step> {
        self.workflow.steps.iter().filter(|other| other.before[self.at])
    }

    /// Says how the target is emptied, also after a failed run.
    fn how_emptied(&self) -> Option<String> {
        let runs_after_failure = |other: &&Step| !other.before[self.at] || other.cleans_up();
        let mut steps = self.workflow.steps.iter().filter(runs_after_failure);
        if let Some(other) = steps.find(|other| other.empties_target_of(self.step)) {
            return Some(format!("`{}` empties its target in each run", other.name));
        }

        self.later().next()?;
        if self.step.replaces() {
            return Some("each run replaces the rows of its target".to_owned());
        }
        self.step.delivers().then(|| "its files reach only the steps of the same run".to_owned())
    }

    fn lost_night(&self) -> Option<String> {
        // An author who has written `commit: step` has made the choice.
        if self.step.work().get("cursor").given("commit").is_some() {
            return None;
        }

        let line = self.workflow.cursor_line(self.step, ", commit: run");
        Some(format!("{}, so if a later step fails, no other run gets that data; add `{line}`", self.how_emptied()?))
    }

    fn doubled_rows(&self) -> Option<String> {
        if self.later().next().is_none() {
            let why = "no step comes after this copy, and its cursor does not wait for a workflow that calls or follows this \
                       one; put the steps that use the data here";
            return Some(why.to_owned());
        }

        let staging = self.workflow.staging_steps().into_iter();
        let mut own = staging.filter(|at| *at == self.at || self.workflow.steps[*at].before[self.at]);
        own.find_map(|at| match &self.workflow.steps[at] {
            load if load.table_of("to").is_some() => self.doubled_by_merge(at).or_else(|| self.doubled_in_table(load)),
            _ => self.doubled_in_folder(),
        })
    }

    fn has_lookback(&self) -> bool {
        self.step.work().get("from").get("since").given("lookback").is_some()
    }

    fn cause_of_repeat(&self) -> &'static str {
        if self.has_lookback() { "`lookback` reads rows again" } else { "the rows of a failed run come again" }
    }

    /// Returns whether rows can come again after a step has succeeded. Nothing can fail after the last step.
    fn may_repeat(&self, step: &Step) -> bool {
        let earlier_steps = step.before.iter().filter(|is_before| **is_before).count();
        self.has_lookback() || earlier_steps + 1 < self.workflow.steps.len()
    }

    fn doubled_by_merge(&self, at: usize) -> Option<String> {
        let mut merges =
            self.later().filter(|other| other.before[at] && other.merges_target_of(&self.workflow.steps[at]));
        let name = &merges.find(|other| other.only_inserts() && self.may_repeat(other))?.name;
        Some(format!(
            "{}, and `{name}` would insert them twice; let it update or pass over the rows that its table has",
            self.cause_of_repeat()
        ))
    }

    fn doubled_in_table(&self, load: &Step) -> Option<String> {
        // A procedure or a program can empty the table without naming it here.
        let may_empty = |(other, is_before): (&Step, &bool)| match is_before {
            true => other.copy().is_none() || other.replaces(),
            false => other.cleans_up() && other.empties_target_of(load),
        };
        let is_emptied = load.replaces() || self.workflow.steps.iter().zip(&load.before).any(may_empty);
        if is_emptied || load.work().get("to").given("upsert").is_some() || !self.may_repeat(load) {
            return None;
        }
        Some(format!(
            "{}, and `{}` would load them twice; give it `upsert`, or empty its table in a step before it",
            self.cause_of_repeat(),
            load.name
        ))
    }

    /// A run replaces the files of a failed run only in the same folder.
    fn doubled_in_folder(&self) -> Option<String> {
        let path = self.step.work().get("to").get("path");
        let has_placeholder =
            ["{date}", "{year}", "{month}", "{day}", "{time}"].iter().any(|one| path.text().contains(one));
        let is_dated = has_placeholder || paths_in(&path).iter().any(|read| read[0] == "run" || read[0] == "steps");

        let is_export = self.step.work().get("from").given("since").is_some();
        (self.has_lookback() || is_dated && is_export).then(|| {
            format!("{}, so two files have them; their readers must drop the duplicates", self.cause_of_repeat())
        })
    }

    fn moved_files(&self) -> Option<String> {
        let source = |step: &Step| ["connection", "path"].map(|field| step.work().get("from").get(field));
        let moves_all = |other: &&Step| {
            let copy = other.copy().unwrap_or_default();
            copy.get("mode") == "move".into() && copy.get("from").given("modified").is_none()
        };
        let is_folder = source(self.step)[1].as_str().is_none_or(|path| path.ends_with('/') || !path.contains('.'));
        let name = &self.later().filter(moves_all).find(|other| is_folder && source(other) == source(self.step))?.name;
        Some(format!(
            "`{name}` also moves away the files that this step has left or that arrive after it; move the files first, and \
             read them from their new folder"
        ))
    }

    /// Files are known by their paths, so only one mark or one list for several targets is a trap.
    fn shared_cursor(&self) -> Option<String> {
        let copy = self.step.work();
        let ends = written_ends(&copy);
        let is_for_rows = copy.get("from").given("since").is_some();
        let chosen_by = if is_for_rows { ends.clone() } else { copy.get("to").get("table") };

        let name = copy.get("cursor").given("name");
        let told_apart = paths_in(name.as_ref().unwrap_or(&ends));
        // One field of an item stands for the whole item.
        let is_told_apart =
            |path: &Vec<String>| told_apart.iter().any(|own| own == path || own[0] == "item" && path[0] == "item");
        let shared =
            self.workflow.values_behind(self.step, &chosen_by).into_iter().find(|path| !is_told_apart(path))?;

        let value = shared.join(".");
        let advice = match name {
            Some(_) => format!("put `${{{{ {value} }}}}` into its name"),
            None => format!("add `{}`", self.workflow.cursor_line(self.step, "")),
        };
        Some(format!("all values of `{value}` share one cursor, so each skips what another has read; {advice}"))
    }
}
