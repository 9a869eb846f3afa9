//! Compares definitions with the workflows that they name: finds cycles, unknown workflows, and wrong parameters of children.

use crate::definition::links::Wait;
use crate::definition::{Step, Workflow};
use crate::names::unknown;
use crate::template::OPEN;
use relais_protocol::link::{DEPTH_MAX, Links};
use relais_spec::spelling::nearest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A mistake, or something that may be one.
#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    /// The workflow that has it.
    pub workflow: String,
    /// The workflow that it names there.
    pub other: String,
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
    WaitsFor { is_for_own_time: bool },
    Follows,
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
        !matches!(self.relation, Relation::WaitsFor { is_for_own_time: false })
    }

    fn verb(&self) -> &'static str {
        match self.relation {
            Relation::Calls(_) => "calls",
            Relation::WaitsFor { .. } => "waits for",
            Relation::Follows => "follows",
        }
    }
}

/// Returns all places at which a definition names other workflows.
#[must_use]
pub fn mentions(workflow: &Workflow) -> Vec<Mention<'_>> {
    let followed =
        |other: &String| Mention { other: other.clone(), pointer: "/on/after".to_owned(), relation: Relation::Follows };
    let mut all: Vec<Mention<'_>> = workflow.after.workflows.iter().map(followed).collect();

    for step in &workflow.steps {
        let (other, relation) = match step.wait() {
            Some(Wait::Child(other)) => (other, Relation::Calls(step)),
            Some(Wait::Run(other)) => {
                let is_for_own_time =
                    ["shift", "time"].iter().all(|field| step.written_job().payload.given(field).is_none());
                (other, Relation::WaitsFor { is_for_own_time })
            }
            Some(Wait::Time) | None => continue,
        };
        all.push(Mention { other, pointer: format!("/steps/{}/{}", step.name, step.kind.name()), relation });
    }
    all
}

/// Returns the links of a definition as the ledger stores them.
pub(crate) fn of(workflow: &Workflow) -> Links {
    let mut links = Links::default();
    for mention in mentions(workflow) {
        let names = match mention.relation {
            Relation::Calls(_) => &mut links.calls,
            Relation::WaitsFor { .. } => &mut links.waits_for,
            Relation::Follows => &mut links.follows,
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
            return vec![format!("makes a cycle: {cycle}")];
        }

        let Relation::Calls(step) = mention.relation else { return Vec::new() };
        let levels = self.levels(&other.name);
        if levels.len() > DEPTH_MAX {
            return vec![format!("leads to more than {DEPTH_MAX} levels of children; call some of them side by side")];
        }
        if let Some(followed) =
            own.after.workflows.iter().find(|name| levels.iter().flatten().any(|child| child == name))
        {
            return vec![format!("makes a cycle: `{}` starts `{followed}`, and also follows it", own.name)];
        }
        wrong_params(step, other)
    }

    fn missing(&self, name: &str) -> String {
        match nearest(name, self.0.keys().copied()) {
            Some(near) => format!("there is no workflow `{name}`; did you mean `{near}`?"),
            None => format!("there is no workflow `{name}`; apply it, too"),
        }
    }
}

fn wrong_params(step: &Step, child: &Workflow) -> Vec<String> {
    let given = step.written_job().payload.get("params");
    if given.is_string() {
        return Vec::new();
    }

    let known = || child.params.iter().map(|param| param.name.as_str());
    let others = given.members().filter(|(name, _)| !known().any(|known| known == name));
    let mut errors: Vec<String> = others.map(|(name, _)| unknown("parameter", &name, known())).collect();

    for param in &child.params {
        let why = match given.given(&param.name) {
            None if param.default.is_none() => Some("is missing, and has no default".to_owned()),
            Some(value) if !value.text().contains(OPEN) => param.require(&value).err(),
            _ => None,
        };
        errors.extend(why.map(|why| format!("the parameter `{}` of `{}` {why}", param.name, child.name)));
    }
    errors
}

/// Checks some workflows against each other. A workflow that is not among them may come later, so it gives only a warning.
#[must_use]
pub fn check(workflows: &[&Workflow]) -> Vec<Finding> {
    let graph =
        Graph(workflows.iter().map(|workflow| (workflow.name.as_str(), (*workflow, mentions(workflow)))).collect());

    let mut findings = Vec::new();
    for (own, mentions) in graph.0.values() {
        for mention in mentions {
            let other = graph.0.get(mention.other.as_str());
            let details = match other {
                Some((other, _)) => graph.errors_of(own, mention, other),
                None => vec![graph.missing(&mention.other)],
            };
            findings.extend(details.into_iter().map(|detail| Finding {
                workflow: own.name.clone(),
                other: mention.other.clone(),
                pointer: mention.pointer.clone(),
                detail,
                is_error: other.is_some(),
            }));
        }
    }
    findings
}
