//! Rejects cursors that can't work, and incremental copies that would lose or duplicate rows.

use crate::definition::copy_step::{CommitPoint, End, StepCursor, Write};
use crate::definition::staging::{Load, cleaner_of};
use crate::definition::{Step, Workflow};
use crate::expression::template::paths_in;
use relais_spec::Warning;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::Json;

const IF_LAST_SUCCESS: &str = ". This applies whenever `modified.since` is `last_success`; to rule that out, give its parameter `choices` or `type: date`";

pub(super) fn check(workflow: &Workflow, step: &Step, errors: &mut FieldErrors) {
    let (Some(copy), Ok(at)) = (step.copy(), workflow.position(&step.name)) else { return };
    let load = Load { workflow, at, step, copy };
    if copy.cursor.is_none() && copy.fields.cursor.is_given() && !copy.fields.cursor.name.is_given() {
        let why = "this copy isn't incremental, so it has no cursor; add `since` to its source, or remove this field";
        push(errors, &step.pointer("/payload/cursor"), why);
    }
    check_name(load, errors);
    check_commit(load, errors);
    if copy.write == Write::Replace && erases_staged_rows(load) {
        let why = "would delete the rows that another item or step has just staged; remove `replace`, and empty the \
            table in an earlier step";
        push(errors, &step.pointer("/payload/to/replace"), why);
    }
}

/// Returns the loads that stage the data of a copy. If the copy brings files, a later step loads them.
fn stages_of(copy: Load<'_>) -> impl Iterator<Item = Load<'_>> {
    let loads_its_files =
        move |load: &Load<'_>| !copy.copy.is_load() && load.copy.is_load() && load.step.before[copy.at];
    copy.workflow
        .loads()
        .filter(move |load| load.at == copy.at && !copy.copy.target.is_artifact || loads_its_files(load))
}

fn erases_staged_rows(own: Load<'_>) -> bool {
    let steps = &own.workflow.steps;
    let End { connection, table, .. } = &own.copy.target;
    let read = paths_in(&format!("{connection} {table}").as_str().into());
    let has_table_per_item = read.iter().any(|path| path[0] == "item" || path[0] == "index");

    let staged = own.workflow.loads().filter(|load| load.copy.defers_commit() || load.has_consumers());
    staged.flat_map(stages_of).filter(|other| other.copy.target == own.copy.target).any(|other| {
        let may_be_merged = (0..steps.len()).any(|between| own.step.before[between] && steps[between].before[other.at]);
        let are_branches = own.step.has_condition() && other.step.has_condition();
        if other.at == own.at {
            own.step.has_list() && !has_table_per_item
        } else {
            !other.step.before[own.at] && !may_be_merged && !are_branches
        }
    })
}

fn check_name(Load { step, copy, .. }: Load<'_>, errors: &mut FieldErrors) {
    let Some(name) = copy.cursor_name() else { return };
    let reads = |roots: &[&str]| paths_in(&name.into()).iter().any(|path| roots.contains(&path[0].as_str()));

    let why = if reads(&["run", "steps", "index"]) {
        "could differ from run to run, and everything is copied again whenever the name changes; use only `params`, \
         `vars` and `item`"
    } else if step.has_list() && !reads(&["item"]) {
        "is the same for all items, so each item would skip data that another item has already read; include `${{ \
         item }}` or one of its fields"
    } else {
        return;
    };
    push(errors, &step.pointer("/payload/cursor/name"), why);
}

fn check_commit(Load { workflow, at, step, copy }: Load<'_>, errors: &mut FieldErrors) {
    let why = match copy.commit() {
        Some(CommitPoint::After(name)) => match workflow.position(name).map(|merge| &workflow.steps[merge]) {
            Err(why) => why,
            Ok(merge) if !merge.before[at] => {
                format!("`{name}` must come after this step; add `{}` to its `needs`", step.name)
            }
            Ok(merge) if merge.handles_failure => {
                format!("`{name}` only runs after a failure; specify the step that merges the data")
            }
            Ok(_) => return,
        },
        Some(CommitPoint::Step) if copy.fields.cursor.commit.get().is_err() => {
            "must be `step`, `run` or `{after: STEP}`".to_owned()
        }
        _ => return,
    };
    push(errors, &step.pointer("/payload/cursor/commit"), &why);
}

fn incremental_copies(workflow: &Workflow) -> impl Iterator<Item = Incremental<'_>> {
    workflow.steps.iter().enumerate().filter_map(move |(at, step)| {
        let copy = step.copy()?;
        Some(Incremental { load: Load { workflow, at, step, copy }, cursor: copy.cursor.as_ref()? })
    })
}

pub(super) fn check_hazards(workflow: &Workflow, errors: &mut FieldErrors) {
    for copy in incremental_copies(workflow).filter(|copy| !copy.load.copy.is_dry_run) {
        let of_commit = match copy.cursor.commit {
            CommitPoint::Unset => {
                copy.emptied_table().or_else(|| copy.abandoned_folder()).or_else(|| copy.doubled_by_lookback())
            }
            CommitPoint::Step => copy.doubled_by_lookback(),
            CommitPoint::Consumers => {
                copy.unclear_consumer().or_else(|| copy.cursor.has_lookback.then(|| copy.doubled_rows()).flatten())
            }
            CommitPoint::Run | CommitPoint::After(_) => copy.early_commit().or_else(|| copy.doubled_rows()),
        };
        let doubt = if copy.load.copy.may_be_full() { IF_LAST_SUCCESS } else { "" };
        for detail in of_commit.into_iter().chain(copy.shared_cursor()) {
            push(errors, &copy.load.step.pointer("/payload"), &(detail + doubt));
        }
    }
}

/// Says what follows from a `commit` that the author has chosen. None of it loses data.
pub(super) fn warnings(workflow: &Workflow) -> Vec<Warning> {
    let warning = |copy: Incremental<'_>| {
        let detail = copy.needless_commit().or_else(|| copy.stuck_cursor()).or_else(|| copy.doubled_in_folder())?;
        Some(Warning::new(&copy.load.step.pointer("/payload"), detail))
    };
    let has_chosen = |copy: &Incremental<'_>| matches!(copy.cursor.commit, CommitPoint::Run | CommitPoint::After(_));
    incremental_copies(workflow).filter(has_chosen).filter_map(warning).collect()
}

struct Incremental<'a> {
    load: Load<'a>,
    cursor: &'a StepCursor,
}

impl Incremental<'_> {
    fn later(&self) -> impl Iterator<Item = &Step> {
        self.load.workflow.steps.iter().filter(|other| other.before[self.load.at])
    }

    fn advice(&self) -> String {
        self.load.workflow.advise_named_merge(self.load.at, self.load.copy)
    }

    /// A wrong guess either loses data or repeats a booking.
    fn unclear_consumer(&self) -> Option<String> {
        let names: Vec<&str> = self.load.consumers().map(|at| self.load.workflow.steps[at].name.as_str()).collect();
        (names.len() > 1).then(|| {
            format!(
                "the cursor must not advance until the copied data is processed, but it's unclear whether `{}` does that; {}",
                names[..names.len().min(5)].join("` or `"),
                self.advice()
            )
        })
    }

    fn emptied_table(&self) -> Option<String> {
        let cleaner = cleaner_of(&self.load.workflow.steps, self.load.at)?;
        Some(format!(
            "`{}` empties the destination table on every run, but no later step uses the rows, so they may be lost; merge \
             them in this workflow, or add `cursor: {{commit: step}}` if only the newest rows matter",
            cleaner.name
        ))
    }

    /// Waiting would put a failed run's data into two directories, and not waiting would leave it unprocessed.
    fn abandoned_folder(&self) -> Option<String> {
        let target = &self.load.copy.target;
        let reads_it = |later: &&Step| later.copy().is_some_and(|copy| copy.source == *target);
        let reader = &self.later().find(reads_it).filter(|_| self.has_folder_per_run())?.name;
        Some(format!(
            "if `{reader}` fails, no later run would read this run's directory; add `cursor: {{commit: {{after: {reader}}}}}` \
             to copy the data again, or `cursor: {{commit: step}}` if you will retry the failed run"
        ))
    }

    fn has_folder_per_run(&self) -> bool {
        let End { path, is_artifact, .. } = &self.load.copy.target;
        let has_placeholder = ["{date}", "{year}", "{month}", "{day}", "{time}"].iter().any(|one| path.contains(one));
        let reads_run = paths_in(&path.as_str().into()).iter().any(|read| read[0] == "run" || read[0] == "steps");
        (has_placeholder || reads_run) && !is_artifact
    }

    fn doubled_by_lookback(&self) -> Option<String> {
        let Load { copy, .. } = self.load;
        let may_be_staged = self.load.has_consumers() || self.load.preparers().next().is_some();
        let is_doubled = self.cursor.has_lookback && copy.is_load() && copy.write == Write::Append && !may_be_staged;
        is_doubled.then(|| {
            "`lookback` re-reads rows, which would be loaded twice; add `upsert` with the table's key columns"
                .to_owned()
        })
    }

    fn needless_commit(&self) -> Option<String> {
        let why = "no step follows this copy, so its cursor advances without waiting for parent or downstream \
            workflows; move the steps that use the data into this workflow";
        self.later().next().is_none().then(|| why.to_owned())
    }

    fn stuck_cursor(&self) -> Option<String> {
        let consumers: Vec<&Step> = self.load.consumers().map(|at| &self.load.workflow.steps[at]).collect();
        let optional = consumers.iter().find(|step| step.has_condition() || step.tolerates_failure())?;
        (self.cursor.commit == CommitPoint::Run && consumers.len() > 1).then(|| {
            format!(
                "whenever `{}` is skipped or fails, the cursor doesn't advance and the other steps receive the same \
                 data again; {}",
                optional.name,
                self.advice()
            )
        })
    }

    /// Finds a named merge that only passes the rows on to a second staging table.
    fn early_commit(&self) -> Option<String> {
        let steps = &self.load.workflow.steps;
        let merge = self.load.named_merge()?;
        let effects = &steps[merge].sql()?.effects;
        let refilled = effects.empties.iter().find(|table| effects.appends_to.contains(*table))?;
        let later = self.load.consumers().find(|at| steps[*at].before[merge])?;
        Some(format!(
            "`{}` replaces the rows in `{refilled}` on every run, so they are lost if `{}` fails before merging \
             them. If that later step needs these rows, set `commit` to the last step that merges the data",
            steps[merge].name, steps[later].name
        ))
    }

    fn doubled_rows(&self) -> Option<String> {
        let mut loads = stages_of(self.load).filter(|stage| stage.copy.is_load());
        loads.find_map(|stage| self.doubled_by_merge(stage).or_else(|| self.doubled_in_table(stage)))
    }

    fn cause_of_repeat(&self) -> &'static str {
        if self.cursor.has_lookback { "`lookback` re-reads rows" } else { "rows from a failed run are read again" }
    }

    /// Returns whether rows can come again after a step has succeeded. They can't once the cursor has moved.
    fn may_repeat(&self, at: usize) -> bool {
        let steps = &self.load.workflow.steps;
        let is_last = steps[at].before.iter().filter(|is_before| **is_before).count() + 1 == steps.len();
        self.cursor.has_lookback || self.load.named_merge().map_or(!is_last, |merge| merge != at)
    }

    fn doubled_by_merge(&self, stage: Load<'_>) -> Option<String> {
        let steps = &self.load.workflow.steps;
        let mut merges = self.load.merges().into_iter().filter(|at| steps[*at].before[stage.at]);
        let merge = &steps[merges.find(|at| steps[*at].visibly_appends_to().is_some() && self.may_repeat(*at))?];

        let advice = if self.cursor.has_lookback { "change that step to an upsert".to_owned() } else { self.advice() };
        Some(format!("{}, and `{}` would insert them twice; {advice}", self.cause_of_repeat(), merge.name))
    }

    fn doubled_in_table(&self, stage: Load<'_>) -> Option<String> {
        // A procedure or a program can empty the table without naming it here.
        let may_empty = |(other, is_before): (&Step, &bool)| match is_before {
            true => other.copy().is_none_or(|copy| copy.write == Write::Replace),
            false => other.cleans_up() && other.visibly_empties(stage.copy),
        };
        let is_emptied = stage.workflow.steps.iter().zip(&stage.step.before).any(may_empty);
        (stage.copy.write == Write::Append && !is_emptied && self.may_repeat(stage.at)).then(|| {
            format!(
                "{}, and `{}` would load them twice; add `upsert` to that step, or empty the table in an earlier step",
                self.cause_of_repeat(),
                stage.step.name
            )
        })
    }

    /// A run replaces the files of a failed run only in the same folder.
    fn doubled_in_folder(&self) -> Option<String> {
        (self.has_folder_per_run() && self.load.copy.reads_rows).then(|| {
            "rows from a failed run are read again, so they end up in two directories; any program that reads both must \
             deduplicate the rows"
                .to_owned()
        })
    }

    /// Files are known by their paths, so only one mark or one list for several targets is a trap.
    fn shared_cursor(&self) -> Option<String> {
        let Load { workflow, step, copy, .. } = self.load;
        let chosen_by = if copy.reads_rows { copy.ends.clone() } else { copy.target.table.as_str().into() };

        let told_apart = paths_in(&copy.cursor_name().map_or_else(|| copy.ends.clone(), Json::from));
        // A date only bounds a run's rows, so it needs no separate cursor.
        let is_date = |path: &[String]| {
            let param = workflow.params.iter().find(|param| path[0] == "params" && path.get(1) == Some(&param.name));
            param.is_some_and(|param| param.kind == "date")
        };
        // One field of an item stands for the whole item.
        let is_told_apart =
            |path: &Vec<String>| told_apart.iter().any(|own| own == path || own[0] == "item" && path[0] == "item");
        let value = workflow
            .values_behind(step, &chosen_by)
            .into_iter()
            .find(|path| !is_told_apart(path) && !is_date(path))?
            .join(".");

        let advice = match copy.cursor_name() {
            Some(_) => format!("include `${{{{ {value} }}}}` in the cursor's name"),
            None => format!("add `{}`", workflow.cursor_line(step, copy)),
        };
        Some(format!(
            "all values of `{value}` would share one cursor, so a run with one value would skip data that was already read for a \
             different value; {advice}"
        ))
    }
}
