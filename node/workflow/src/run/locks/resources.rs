//! Works out which tables, cursors and folders a run locks.

use crate::definition::links::Wait;
use crate::definition::{Step, Workflow, params};
use crate::expression::template::{Place, Text, paths_in, replace_expressions};
use crate::expression::{Expr, Fuel, Scope, StepField};
use crate::run::clock;
use crate::run::state::{Progress, Source, StepState, result_of};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentKind};
use relais_protocol::jobs::job::Job;
use relais_protocol::queues::queue::selects;
use relais_protocol::workflows::link::DEPTH_MAX;
use relais_spec::json::Json;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the part of a name that isn't known until its step starts.
const ANY: &str = "…";
/// A step with more items locks a pattern instead of each table.
const ITEMS_MAX: usize = 500;

/// Something that runs can lock.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Resource {
    Table {
        connection: String,
        schema: String,
        name: String,
        /// If the connection isn't known yet: those that the step's queue may use.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        among: Option<BTreeSet<String>>,
    },
    Cursor {
        queue: String,
        name: String,
    },
    Folder {
        connection: String,
        path: String,
    },
}

impl Resource {
    fn table(connection: &str, table: &str) -> Self {
        let table = as_pattern(table).to_lowercase();
        let mut parts = table.rsplit('.');
        let name = parts.next().unwrap_or_default().to_owned();
        // The database decides which schema an unqualified name refers to.
        let schema = parts.next().filter(|schema| !schema.is_empty()).unwrap_or(ANY).to_owned();
        Self::Table { connection: as_pattern(connection), schema, name, among: None }
    }

    /// Limits it to the connections that a queue may use. Otherwise a team could hold up another team's runs, or make their
    /// retries reload, by naming a table that it can't even reach. Returns `None` if nothing is left.
    fn within_reach(mut self, ledger: &Ledger, queue: &str) -> Option<Self> {
        let is_open = |stored: &Document| selects(&stored.queues, queue);
        match &mut self {
            Self::Table { connection, among, .. } if connection.contains(ANY) => {
                let usable = ledger.documents(DocumentKind::Connection).filter(|(_, stored)| is_open(stored));
                let names = usable.map(|(row, _)| &row.id.name).filter(|name| could_match(connection, name));
                let is_empty = among.insert(names.cloned().collect()).is_empty();
                (!is_empty).then_some(self)
            }
            Self::Table { connection, .. } | Self::Folder { connection, .. } => {
                let stored = ledger.document(&DocumentKind::Connection.named(connection));
                stored.is_none_or(|(_, stored)| is_open(stored)).then_some(self)
            }
            Self::Cursor { .. } => Some(self),
        }
    }

    /// Returns whether the two could be the same thing.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Table { connection, schema, name, among },
                Self::Table { connection: c, schema: s, name: n, among: a },
            ) => {
                let could_share_connection = || match (among, a) {
                    (Some(own), Some(other)) => !own.is_disjoint(other),
                    (Some(own), None) => own.contains(c),
                    (None, Some(other)) => other.contains(connection),
                    (None, None) => could_match(connection, c),
                };
                could_match(name, n) && could_match(schema, s) && could_share_connection()
            }
            _ => self == other,
        }
    }
}

fn as_pattern(text: &str) -> String {
    replace_expressions(text, |_| ANY.to_owned())
}

fn could_match(one: &str, other: &str) -> bool {
    /// Returns the text before the first unknown part and after the last one.
    fn ends(pattern: &str) -> Option<(&str, &str)> {
        Some((pattern.split_once(ANY)?.0, pattern.rsplit_once(ANY)?.1))
    }

    match (ends(one), ends(other)) {
        (None, None) => one == other,
        (Some((start, end)), None) => other.starts_with(start) && other.ends_with(end),
        (None, Some(_)) => could_match(other, one),
        (Some((start, end)), Some((other_start, other_end))) => {
            (start.starts_with(other_start) || other_start.starts_with(start))
                && (end.ends_with(other_end) || other_end.ends_with(end))
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    /// The run changes a table, but doesn't rely on its contents. It only excludes runs that do.
    Shared,
    Exclusive,
    /// Exclusive, and a cursor depends on it. So not even a sub-workflow may take it this way.
    ForCursor,
}

/// The locks that a run needs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Locks {
    pub(super) modes: BTreeMap<Resource, Mode>,
    /// The names under which version 0.8 knows the same locks.
    pub(super) legacy_names: BTreeSet<String>,
}

impl Locks {
    /// Returns the locks of a run that has this version of its workflow.
    pub(crate) fn of(source: &impl Source, versions: &Versions, workflow: &Workflow, run: &Job) -> Self {
        let mut locks = Self::default();
        let calls_children = workflow.steps.iter().any(|step| matches!(step.wait(), Some(Wait::Child(_))));
        let deletes = workflow.steps.iter().filter_map(Step::sql).any(|sql| !sql.effects.deletes_from.is_empty());
        if workflow.loads().next().is_none() && !deletes && !calls_children {
            return locks;
        }

        let known = Known::of(source, workflow, run);
        // Two parents that shared a table would each block the other's children.
        let weakest = if calls_children { Mode::Exclusive } else { Mode::Shared };
        locks.add_loads(source, workflow, run, &known, weakest);

        for (at, step) in workflow.steps.iter().enumerate() {
            if let Some(sql) = step.sql() {
                for table in &sql.effects.deletes_from {
                    locks.add_table(source, &known, step, [&sql.connection, table], weakest);
                }
            }
            if let Some(Wait::Child(child)) = &step.wait()
                && workflow.has_steps_after(at)
            {
                locks.add_loads_of_child(source, versions, child);
            }
        }
        locks
    }

    fn add_loads(&mut self, source: &impl Source, workflow: &Workflow, run: &Job, known: &Known, weakest: Mode) {
        let has_deferred_commit = workflow.loads().any(|load| load.copy.defers_commit());
        let is_restarted = run.rerun > 0 && super::undisturbed_since(run) == run.rerun;

        for load in workflow.loads().filter(|load| load.copy.takes_lock()) {
            let (step, target) = (load.step, &load.copy.target);
            let [connection, path, table] =
                [&target.connection, &target.path, &target.table].map(|text| known.plain(text));
            // Two retries that each empty and fill the same table must not interleave.
            let refills_table = is_restarted && load.preparers().next().is_some();
            let mode = match load.copy.defers_commit() {
                true => Mode::ForCursor,
                false if load.has_consumers() || refills_table => Mode::Exclusive,
                false => weakest,
            };

            if load.copy.is_load() {
                self.add_table(source, known, step, [&target.connection, &target.table], mode);
                let name = table.rsplit('.').next().unwrap_or_default().to_lowercase();
                self.legacy_names.extend(has_deferred_commit.then(|| format!("table {connection} {name}")));
            } else if !target.is_artifact {
                let path = path.trim_end_matches('/').to_owned();
                let legacy_connection = if connection.is_empty() { "null" } else { &connection };
                self.legacy_names.insert(format!("folder {legacy_connection} {path}"));
                self.add_reachable(source, step, Resource::Folder { connection, path }, mode);
            }

            if let Some(name) = load.copy.cursor_name().filter(|_| mode == Mode::ForCursor) {
                self.legacy_names.insert(format!("cursor {} {}", step.queue, known.plain(name)));
                for [name] in known.for_each_item(step, [name]) {
                    self.add(Resource::Cursor { queue: step.queue.clone(), name }, mode);
                }
            } else if mode == Mode::ForCursor {
                // The step's name is left out, because its cursor follows it when it is renamed.
                let values = load.copy.values_in_default_name().into_iter();
                let name: String = values.map(|path| format!("~${{{{ {} }}}}", path.join("."))).collect();
                let name = format!("{}~{name}", source.ledger().first_name(&workflow.name));
                for [name] in known.for_each_item(step, [&name]) {
                    self.add(Resource::Cursor { queue: step.queue.clone(), name }, mode);
                }
            }
        }
    }

    /// A sub-workflow may load a table that only its caller consumes. Then the caller has to hold the lock.
    fn add_loads_of_child(&mut self, source: &impl Source, versions: &Versions, child: &str) {
        let mut level = BTreeSet::from([child.to_owned()]);
        for _ in 0..DEPTH_MAX {
            for name in std::mem::take(&mut level) {
                // The step that calls a missing or unreadable workflow fails before anything is loaded.
                let Some(spec) = source.ledger().workflow(&name).map(|stored| stored.job.clone()) else { continue };
                let Ok(workflow) = versions.of(source, &spec) else { continue };

                let known = Known { names: vec![("vars", workflow.vars.clone())], results: BTreeMap::new() };
                for load in workflow
                    .loads()
                    .filter(|load| load.copy.is_load() && load.copy.takes_lock() && !load.has_consumers())
                {
                    let target = &load.copy.target;
                    self.add_table(source, &known, load.step, [&target.connection, &target.table], Mode::Exclusive);
                }
                level.extend(spec.fields.links().into_iter().flat_map(|links| links.calls.clone()));
            }
        }
    }

    /// Returns the locks that a run holds for the loads of the sub-workflow with this name.
    pub(crate) fn for_child(source: &impl Source, versions: &Versions, child: &str) -> Self {
        let mut locks = Self::default();
        locks.add_loads_of_child(source, versions, child);
        locks
    }

    fn add_table(
        &mut self,
        source: &impl Source,
        known: &Known,
        step: &Step,
        connection_and_table: [&str; 2],
        mode: Mode,
    ) {
        for [connection, table] in known.for_each_item(step, connection_and_table) {
            self.add_reachable(source, step, Resource::table(&connection, &table), mode);
        }
    }

    fn add_reachable(&mut self, source: &impl Source, step: &Step, resource: Resource, mode: Mode) {
        if let Some(resource) = resource.within_reach(&source.ledger(), &step.queue) {
            self.add(resource, mode);
        }
    }

    fn add(&mut self, resource: Resource, mode: Mode) {
        let held = self.modes.entry(resource).or_insert(mode);
        *held = mode.max(*held);
    }

    /// Adds the locks of another run.
    pub fn extend(&mut self, other: &Self) {
        other.modes.iter().for_each(|(resource, mode)| self.add(resource.clone(), *mode));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.modes.is_empty()
    }

    /// Returns whether a table's name isn't known yet.
    pub(crate) fn has_patterns(&self) -> bool {
        let is_pattern = |resource: &Resource| matches!(resource, Resource::Table { connection, name, .. } if connection.contains(ANY) || name.contains(ANY));
        self.modes.keys().any(is_pattern)
    }

    pub(crate) fn has_exclusive(&self) -> bool {
        self.modes.values().any(|mode| *mode != Mode::Shared)
    }

    /// Returns the strongest mode in which it locks something that could be this resource.
    pub(super) fn mode_of(&self, resource: &Resource) -> Option<Mode> {
        self.modes.iter().filter(|(own, _)| own.overlaps(resource)).map(|(_, mode)| *mode).max()
    }

    /// Returns both modes for each resource that the two have in common.
    pub(super) fn common_modes(&self, other: &Self) -> impl Iterator<Item = (Mode, Mode)> {
        self.modes.iter().filter_map(|(resource, mode)| Some((*mode, other.mode_of(resource)?)))
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.common_modes(other).next().is_some()
    }

    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.common_modes(other).any(|modes| modes != (Mode::Shared, Mode::Shared))
    }
}

/// The values that a run's expressions can already read.
struct Known {
    names: Vec<(&'static str, Json)>,
    /// The results that the names of loaded tables depend on.
    results: BTreeMap<StepField, Json>,
}

impl Known {
    fn of(source: &impl Source, workflow: &Workflow, run: &Job) -> Self {
        let values = params::carried_over(&workflow.params, &params::stored(&run.spec));
        let values = values.and_then(|values| params::complete(&workflow.params, &values));

        let mut names = vec![("vars", workflow.vars.clone()), ("run", clock::fields(run, workflow, true))];
        names.extend(values.map(|values| ("params", values)));
        Self { names, results: Self::results(source, workflow, run) }
    }

    fn results(source: &impl Source, workflow: &Workflow, run: &Job) -> BTreeMap<StepField, Json> {
        let mut read = BTreeSet::new();
        for load in workflow.loads().filter(|load| load.copy.is_load() && load.copy.takes_lock()) {
            let names = [&load.copy.target.connection, &load.copy.target.table].map(|text| Json::from(text.as_str()));
            if names.iter().any(|name| !paths_in(name).is_empty()) {
                let texts = names.into_iter().chain(load.step.own.for_each.given_json());
                read.extend(
                    texts
                        .flat_map(|text| paths_in(&text))
                        .filter(|path| path[0] == "steps")
                        .filter_map(|path| path.get(1).cloned()),
                );
            }
        }

        let result = |name: String| {
            let step = &workflow.steps[workflow.position(&name).ok()?];
            let has_succeeded = StepState::read(&source.ledger(), run, step).progress == Progress::Succeeded;
            let value = (has_succeeded && !step.has_list()).then(|| result_of(source, run, step))?.ok()?;
            Some((StepField { step: name, field: "result".to_owned() }, value))
        };
        read.into_iter().filter_map(result).collect()
    }

    /// Fills in the expressions that read nothing but `names` and the item. An expression with an error stays as it is, and
    /// its step reports the error.
    fn fill(&self, names: &[(&'static str, Json)], text: &str, place: Place, item: Option<(usize, &Json)>) -> Json {
        let is_unknown = |part: &Expr| match part {
            Expr::Name(name) if name == "item" || name == "index" => item.is_none(),
            Expr::Name(name) => names.iter().all(|(known, _)| known != name),
            Expr::Step(field) => !self.results.contains_key(field),
            _ => false,
        };
        let scope = Scope { names, steps: &self.results, item, fuel: &Fuel::default() };
        let filled = Text::parse(text, place).and_then(|text| text.with_known(|one| !one.has(is_unknown), scope));
        filled.unwrap_or_else(|_| text.into())
    }

    /// Fills in only parameters and variables.
    fn plain(&self, text: &str) -> String {
        let names: Vec<_> = self.names.iter().filter(|(name, _)| *name != "run").cloned().collect();
        self.fill(&names, text, Place::Text, None).as_str().unwrap_or_default().into_owned()
    }

    /// Fills in some texts once for each item of a step, or just once if its items aren't known yet.
    fn for_each_item<const N: usize>(&self, step: &Step, texts: [&str; N]) -> BTreeSet<[String; N]> {
        let fill_all = |item: Option<(usize, &Json)>| {
            texts.map(|text| self.fill(&self.names, text, Place::Text, item).as_str().unwrap_or_default().into_owned())
        };

        let written = step.own.for_each.given_json().unwrap_or_default();
        let list = written.as_str().map_or(written.clone(), |text| self.fill(&self.names, &text, Place::Json, None));
        if list.is_list() && list.count() <= ITEMS_MAX {
            list.items().enumerate().map(|(index, item)| fill_all(Some((index, &item)))).collect()
        } else {
            BTreeSet::from([fill_all(None)])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Resource;

    #[test]
    fn two_names_overlap_unless_they_are_known_to_differ() {
        for (one, other, overlap) in [
            ("Stage", "public.stage", true),
            ("staging.orders", "mart.orders", false),
            ("dwh..stage", "dbo.stage", true),
            ("stage_${{ steps.a.result }}", "stage_orders", true),
            ("stage_${{ steps.a.result }}", "orders", false),
            ("stage_${{ item }}", "${{ item.table }}_new", true),
            ("erp.${{ item }}", "crm.${{ item }}", false),
        ] {
            let [one, other] = [one, other].map(|table| Resource::table("dwh", table));
            assert_eq!([one.overlaps(&other), other.overlaps(&one)], [overlap; 2], "{one:?} {other:?}");
        }
        assert!(!Resource::table("dwh", "stage").overlaps(&Resource::table("erp", "stage")));
    }
}
