//! Compares definitions with the workflows that they name: finds cycles, unknown workflows, and wrong parameters.

pub mod awaited;
pub mod periods;
pub mod same_work;

pub(crate) mod followers;
pub(crate) mod period_alerts;
pub(crate) mod run_times;
pub(crate) mod waits;

mod pairing;
mod staging;

use crate::definition::links::{After, Followed, Wait};
use crate::definition::{Step, Workflow};
use crate::expression::template::OPEN;
use crate::names::unknown;
use relais_protocol::workflows::link::{DEPTH_MAX, Links};
use relais_spec::json::Json;
use relais_spec::spelling::nearest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A mistake, or something that may be one.
#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    /// The workflow that has it.
    pub workflow: String,
    /// The workflows that it names there.
    pub others: Vec<String>,
    /// The place in its definition.
    pub pointer: String,
    /// The cause.
    pub detail: String,
    /// `false` for a warning.
    pub is_error: bool,
}

/// How a definition names another workflow.
#[derive(Clone, Copy, Debug)]
enum Relation<'a> {
    Calls(&'a Step),
    WaitsFor { step: &'a Step, is_for_own_time: bool },
    Follows(&'a Followed),
}

/// A place at which a definition names another workflow.
#[derive(Debug)]
pub struct Mention<'a> {
    /// The name of the other workflow.
    pub other: String,
    /// The place.
    pub pointer: String,
    relation: Relation<'a>,
}

impl Mention<'_> {
    /// Returns whether a run can't end before the other workflow has succeeded for the same time.
    fn is_dependency(&self) -> bool {
        !matches!(self.relation, Relation::WaitsFor { is_for_own_time: false, .. })
    }

    fn verb(&self) -> &'static str {
        match self.relation {
            Relation::Calls(_) => "calls",
            Relation::WaitsFor { .. } => "waits for",
            Relation::Follows(_) => "follows",
        }
    }
}

/// Returns all places at which a definition names other workflows.
#[must_use]
pub fn mentions(workflow: &Workflow) -> Vec<Mention<'_>> {
    let mut all = Vec::new();
    for followed in &workflow.after.workflows {
        let relation = Relation::Follows(followed);
        all.push(Mention { other: followed.name.clone(), pointer: "/on/after".to_owned(), relation });
    }

    for step in &workflow.steps {
        let (other, relation) = match step.wait() {
            Some(Wait::Child(other)) => (other, Relation::Calls(step)),
            Some(Wait::Run(other)) => {
                let is_for_own_time =
                    ["shift", "time"].iter().all(|field| step.written_job().payload.given(field).is_none());
                (other, Relation::WaitsFor { step, is_for_own_time })
            }
            Some(Wait::Time) | None => continue,
        };
        all.push(Mention { other, pointer: format!("/steps/{}/{}", step.name, step.kind().name()), relation });
    }
    all
}

/// Names the workflows in the field `on.after`, like `orders (shift -1d, shop=north) and rates`.
#[must_use]
pub fn followed_in_words(after: &Json) -> String {
    let in_words = |followed: &Followed| {
        let mut details = Vec::from_iter(followed.shift.as_ref().map(|by| format!("shift {by}")));
        for (name, value) in followed.params.members() {
            details.push(format!("{name}={}", value.as_str().unwrap_or(value.text().into())));
        }
        if details.is_empty() { followed.name.clone() } else { format!("{} ({})", followed.name, details.join(", ")) }
    };
    After::read(after).workflows.iter().map(in_words).collect::<Vec<_>>().join(" and ")
}

/// Returns the links of a definition as the ledger stores them.
pub(crate) fn of(workflow: &Workflow) -> Links {
    let mut links = Links::default();
    for mention in mentions(workflow) {
        let names = match mention.relation {
            Relation::Calls(_) => &mut links.calls,
            Relation::WaitsFor { .. } => &mut links.waits_for,
            Relation::Follows(_) => &mut links.follows,
        };
        if !names.contains(&mention.other) {
            names.push(mention.other);
        }
    }
    links
}

/// Some workflows by name, each with the places at which it names others.
struct Graph<'a>(BTreeMap<&'a str, (&'a Workflow, Vec<Mention<'a>>)>);

impl<'a> Graph<'a> {
    fn mentions_of(&self, name: &str) -> &[Mention<'a>] {
        self.0.get(name).map_or(&[], |(_, mentions)| mentions.as_slice())
    }

    /// Returns the shortest cycle through a mention of the workflow `own`, in words.
    fn cycle(&self, own: &str, first: &Mention<'_>) -> Option<String> {
        let mut seen = BTreeSet::new();
        let mut open = VecDeque::from([(first, format!("`{own}`"))]);
        while let Some((mention, before)) = open.pop_front() {
            if !mention.is_dependency() || !seen.insert(&mention.other) {
                continue;
            }

            let path = format!("{before} {} `{}`", mention.verb(), mention.other);
            if mention.other == own {
                return Some(path);
            }
            open.extend(self.mentions_of(&mention.other).iter().map(|next| (next, format!("{path}, which"))));
        }
        None
    }

    /// Returns the workflows on each level below a step that calls `child`, one level more than there may be at most.
    fn levels<'b>(&'b self, child: &'b str) -> Vec<BTreeSet<&'b str>> {
        let next_level = |level: &BTreeSet<&'b str>| {
            let mentions = level.iter().flat_map(|name| self.mentions_of(name));
            let calls = mentions.filter(|mention| matches!(mention.relation, Relation::Calls(_)));
            Some(calls.map(|call| call.other.as_str()).collect())
        };
        let all = std::iter::successors(Some(BTreeSet::from([child])), next_level);
        all.take_while(|level| !level.is_empty()).take(DEPTH_MAX + 1).collect()
    }

    fn errors_of(&self, own: &Workflow, mention: &Mention<'_>, other: &Workflow) -> Vec<String> {
        if let Some(cycle) = self.cycle(&own.name, mention) {
            return vec![format!("creates a cycle: {cycle}")];
        }

        let step = match mention.relation {
            Relation::Calls(step) => step,
            Relation::WaitsFor { step, .. } => return wrong_values(&step.linked_params(), other),
            Relation::Follows(followed) => return wrong_values(&followed.params, other),
        };
        let levels = self.levels(&other.name);
        if levels.len() > DEPTH_MAX {
            return vec![format!(
                "nests sub-workflows more than {DEPTH_MAX} levels deep; flatten the hierarchy by calling several \
                 sub-workflows from one parent"
            )];
        }
        if let Some(followed) = own
            .after
            .workflows
            .iter()
            .map(|followed| &followed.name)
            .find(|name| levels.iter().flatten().any(|child| child == name))
        {
            return vec![format!("creates a cycle: `{}` calls `{followed}` and is also triggered by it", own.name)];
        }
        wrong_params(step, other)
    }

    /// Returns the workflow whose schedule gives this one its times. A follower of a single workflow has the times of that one.
    fn clock_of(&self, name: &str) -> Option<&'a Workflow> {
        let mut workflow = self.0.get(name)?.0;
        // The limit ends a cycle, which has an error of its own.
        for _ in 0..DEPTH_MAX {
            match workflow.after.workflows.as_slice() {
                [only] if workflow.times.timetable().is_none() => workflow = self.0.get(only.name.as_str())?.0,
                _ => break,
            }
        }
        Some(workflow)
    }

    /// Returns the warnings of schedules that pair badly or never, and errors for staging tables that two workflows share.
    fn warnings(&self, own: &Workflow) -> Vec<Finding> {
        let warning = |others: Vec<String>, pointer: &str, detail: String| Finding {
            workflow: own.name.clone(),
            others,
            pointer: pointer.to_owned(),
            detail,
            is_error: false,
        };
        let error = |others: Vec<String>, pointer: &str, detail: String| Finding {
            is_error: true,
            ..warning(others, pointer, detail)
        };
        let year_of = |followed: &Followed| pairing::Year::of(followed, self.clock_of(&followed.name)?);

        let mut found = Vec::new();
        if own.after.workflows.len() > 1 {
            let years: Vec<_> = own.after.workflows.iter().filter_map(year_of).collect();
            found.extend(pairing::of_follower(&years).map(|detail| warning(of(own).follows, "/on/after", detail)));
        }

        let has_cursors = own.steps.iter().any(|step| step.copy().is_some_and(|copy| copy.cursor_name().is_some()));
        for (other, _) in self.0.values().filter(|(other, _)| has_cursors && other.name < own.name) {
            let shared = staging::shared_cursor(own, other);
            found.extend(shared.map(|(pointer, detail)| error(vec![other.name.clone()], &pointer, detail)));
        }

        let definition = |name: &String| Some(self.0.get(name.as_str())?.0);
        let users: Vec<&Workflow> = [own].into_iter().chain(of(own).calls.iter().filter_map(definition)).collect();
        for mention in self.mentions_of(&own.name) {
            let is_called = matches!(mention.relation, Relation::Calls(_));
            let filler = definition(&mention.other);
            if let Some(detail) = filler.and_then(|filler| staging::unprotected_load(filler, &users, is_called)) {
                found.push(error(vec![mention.other.clone()], &mention.pointer, detail));
            }
            if matches!(mention.relation, Relation::WaitsFor { is_for_own_time: true, .. })
                && let Some(waiting) = year_of(&Followed::named(&own.name))
                && let Some(awaited) = year_of(&Followed::named(&mention.other))
                && let Some(detail) = pairing::across_midnight(&awaited, &waiting)
            {
                found.push(warning(vec![mention.other.clone()], &mention.pointer, detail));
            }
        }
        found
    }

    fn missing(&self, name: &str) -> String {
        match nearest(name, self.0.keys().copied()) {
            Some(near) => format!("there is no workflow `{name}`; did you mean `{near}`?"),
            None => format!("there is no workflow `{name}`; apply that workflow too"),
        }
    }
}

fn wrong_params(step: &Step, child: &Workflow) -> Vec<String> {
    let given = step.linked_params();
    if given.is_string() {
        return Vec::new();
    }

    let mut errors = wrong_values(&given, child);
    for param in child.params.iter().filter(|param| param.default.is_none() && given.given(&param.name).is_none()) {
        errors.push(format!("parameter `{}` of `{}` is missing, and has no default", param.name, child.name));
    }
    errors
}

fn wrong_values(given: &Json, other: &Workflow) -> Vec<String> {
    let known = || other.params.iter().map(|param| param.name.as_str());
    let strangers = given.members().filter(|(name, _)| !known().any(|known| known == name));
    let mut errors: Vec<String> = strangers.map(|(name, _)| unknown("parameter", &name, known())).collect();

    for param in &other.params {
        let plain = given.given(&param.name).filter(|value| !value.text().contains(OPEN));
        if let Some(Err(why)) = plain.map(|value| param.require(&value)) {
            errors.push(format!("parameter `{}` of `{}` {why}", param.name, other.name));
        }
    }
    errors
}

/// Checks some workflows against each other. A workflow that is not among them may come later, so it gives only a warning.
/// `renames` has the current name for each former one.
#[must_use]
pub fn check(workflows: &[&Workflow], renames: &BTreeMap<String, String>) -> Vec<Finding> {
    let mut graph =
        Graph(workflows.iter().map(|workflow| (workflow.name.as_str(), (*workflow, mentions(workflow)))).collect());
    for mention in graph.0.values_mut().flat_map(|(_, mentions)| mentions) {
        if let Some(current) = renames.get(&mention.other) {
            mention.other.clone_from(current);
        }
    }

    let mut findings = Vec::new();
    for (own, mentions) in graph.0.values() {
        findings.extend(graph.warnings(own));
        for mention in mentions {
            let other = graph.0.get(mention.other.as_str());
            let details = match other {
                Some((other, _)) => graph.errors_of(own, mention, other),
                None => vec![graph.missing(&mention.other)],
            };
            findings.extend(details.into_iter().map(|detail| Finding {
                workflow: own.name.clone(),
                others: vec![mention.other.clone()],
                pointer: mention.pointer.clone(),
                detail,
                is_error: other.is_some(),
            }));
        }
    }
    findings
}
