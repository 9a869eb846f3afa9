//! Explains why a job is not placed.

use super::is_match;
use super::resources::Resources;
use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::nodes::failure_streak::Verdict;
use relais_protocol::nodes::node::{NODE_LABEL, NodeRow, NodeState};
use relais_protocol::nodes::probation::Grounds;
use relais_protocol::queues::confinement::UserRule;
use relais_protocol::reason::{Reason, why};
use relais_protocol::size::{cores_text, rough_bytes_text};

/// A resource that a node has a limited amount of.
struct ResourceKind {
    amount: fn(&Resources) -> u64,
    format: fn(u64) -> String,
    /// Follows the amount if its unit does not name the resource.
    suffix: &'static str,
}

fn slots_text(slots: u64) -> String {
    if slots == 1 { "1 slot".to_owned() } else { format!("{slots} slots") }
}

fn cpu_text(millis: u64) -> String {
    let cores = cores_text(u32::try_from(millis).unwrap_or(u32::MAX));
    if millis == 1_000 { "1 core".to_owned() } else { format!("{cores} cores") }
}

const RESOURCE_KINDS: [ResourceKind; 3] = [
    ResourceKind { amount: |resources| u64::from(resources.slots), format: slots_text, suffix: "" },
    ResourceKind { amount: |resources| resources.cpu_millis, format: cpu_text, suffix: "" },
    ResourceKind { amount: |resources| resources.memory_bytes, format: rough_bytes_text, suffix: " of memory" },
];

impl ResourceKind {
    fn quantity(&self, amount: u64) -> String {
        (self.format)(amount) + self.suffix
    }
}

fn units(amount: u32, name: &str) -> Reason {
    if amount == 1 { why::one_unit(name) } else { why::units(amount, name) }
}

/// Describes the required resources, such as `2 slots and 1.5 cores`.
fn describe(requires: &Requires) -> Reason {
    let demand = &Resources::required_by(requires);
    let named = RESOURCE_KINDS.iter().filter(|kind| (kind.amount)(demand) > 0);
    let named = named.map(|kind| kind.quantity((kind.amount)(demand)).into());
    let counted = requires.resources().map(|(name, amount)| units(amount, name));
    named.chain(counted).reduce(why::both).unwrap_or_default()
}

impl Ledger {
    /// Returns whether an available node could run a job if it were idle.
    pub(in crate::ledger) fn fits_on_a_node(&self, requires: &Requires) -> bool {
        self.nodes.matching(requires).any(|row| self.nodes.is_large_enough(row, requires))
    }

    /// Explains why no available node could run a job even if it were idle. Returns `None` if one could.
    #[must_use]
    pub fn why_no_node_fits(&self, requires: &Requires) -> Option<Reason> {
        if self.fits_on_a_node(requires) {
            return None;
        }
        let accepting_work: Vec<&NodeRow> = self.nodes.accepting_work().collect();
        let reason = if accepting_work.is_empty() {
            why::no_node_accepts_jobs()
        } else {
            self.why_no_node_matches(requires, &accepting_work)
                .unwrap_or_else(|| self.why_nodes_are_too_small(requires, &Resources::required_by(requires)))
        };
        let could_run = |row: &&NodeRow| is_match(row, requires) && self.nodes.is_large_enough(row, requires);
        let unavailable = self.nodes().filter(could_run).find(|row| may_accept_work_later(row));
        Some(match unavailable {
            Some(row) => why::suitable_node_unavailable(reason, &row.name, self.why_unavailable(row)),
            None => reason,
        })
    }

    fn why_unavailable(&self, row: &NodeRow) -> Reason {
        match (row.node_state, row.facts.fields.unhealthy()) {
            (NodeState::Online, _) if row.draining => why::is_draining(),
            // Failed deploys store this reason, so it follows the rules of the entry.
            (NodeState::Online, Some(reason)) if self.entry_has(Feature::Fitness) => why::is_unfit(reason),
            (NodeState::Online, _) => why::fails_health_command(),
            (NodeState::Suspect, _) => why::is_unreachable(),
            (NodeState::Leaving, _) => why::is_leaving(),
            (NodeState::Joining | NodeState::Offline | NodeState::Left, _) => why::is_offline(),
        }
    }

    fn why_no_node_matches(&self, requires: &Requires, accepting_work: &[&NodeRow]) -> Option<Reason> {
        if self.nodes.matching(requires).next().is_some() {
            return None;
        }
        let restriction = self.why_no_node_confines(requires).or_else(|| why_limits_prevent(requires, accepting_work));
        if restriction.is_some() {
            return restriction;
        }
        if let Some(node) = requires.node {
            let name = self.node(node).map_or_else(|| node.to_string(), |row| row.name.clone());
            return Some(why::only_node_unavailable(name));
        }
        let offers = |kind: &String| accepting_work.iter().any(|row| row.facts.kinds.contains(kind));
        if let Some(kind) = requires.kind.as_ref().filter(|kind| !offers(kind)) {
            return Some(why::kind_unsupported(kind));
        }
        let is_allowed = |image: &&String| accepting_work.iter().any(|row| row.allows_image(image));
        if let Some(image) = requires.fields.image().filter(|image| !is_allowed(image)) {
            return Some(why::image_not_allowed(image));
        }
        let offered = |key: &str, value: &str| accepting_work.iter().any(|row| row.label(key) == Some(value));
        let missing = requires.labels.iter().find(|(key, value)| !offered(key, value));
        Some(match missing {
            Some((key, value)) => why::label_missing(key, value),
            None if requires.fields.image().is_some() => why::image_not_allowed_with_labels(labels(requires)),
            None => why::labels_missing(labels(requires)),
        })
    }

    /// Returns `None` unless some node would match, but for the confinement of the job's queue.
    fn why_no_node_confines(&self, requires: &Requires) -> Option<Reason> {
        let confinement = requires.fields.confinement()?;
        let mut unconfined = requires.clone();
        unconfined.fields.remove::<field::Confined>();
        let nodes: Vec<&NodeRow> = self.nodes.matching(&unconfined).collect();
        if nodes.is_empty() {
            return None;
        }

        if requires.kind.is_some() {
            return Some(why::handler_not_isolated());
        }
        if confinement.needs_isolation && !nodes.iter().any(|row| row.is_isolated()) {
            return Some(why::no_isolated_node());
        }

        let user = match &confinement.users {
            UserRule::Only(user) => why::tied_user(user),
            UserRule::AllBut(_) => why::untied_user(),
        };
        Some(if confinement.needs_isolation {
            why::no_isolated_node_has_user(user)
        } else {
            why::no_node_has_user(user)
        })
    }

    fn why_nodes_are_too_small(&self, requires: &Requires, demand: &Resources) -> Reason {
        let labels = (!requires.labels.is_empty()).then(|| labels(requires));
        let largest = |kind: &ResourceKind| {
            self.nodes.matching(requires).map(|row| (kind.amount)(&Resources::capacity_of(row))).max()
        };
        for kind in &RESOURCE_KINDS {
            let (required, largest) = ((kind.amount)(demand), largest(kind).unwrap_or(0));
            if required > largest {
                return why::nodes_too_small(labels, kind.quantity(required), (kind.format)(largest));
            }
        }
        for (name, amount) in requires.resources() {
            let most =
                self.nodes.matching(requires).map(|row| self.nodes.units.all(row, name).len()).max().unwrap_or(0);
            match self.nodes.units.pools.contains_key(name) {
                _ if amount as usize <= most => {}
                true => return why::pool_too_small(units(amount, name), most),
                false if most == 0 => return why::resource_missing(labels, name),
                false => return why::too_few_units(labels, units(amount, name), most),
            }
        }
        why::no_single_node_is_large_enough(labels, describe(requires))
    }

    /// Explains why a job does not take a node that has room for it. Returns `None` if there is no such node.
    pub(in crate::ledger) fn why_free_node_is_excluded(&self, job: &Job) -> Option<String> {
        let requires = self.needs_of(&job.spec);
        let excluded = self.excluded_nodes(job);
        let row = self.nodes.with_room(&requires).find(|row| excluded.contains(&row.id))?;
        let name = &row.name;
        if let Some(reason) = row.why_unfit() {
            return Some(format!("node {name} has room, but is unfit: {reason}"));
        }

        let queue = &job.spec.queue;
        let Some(streak) = row.failure_streak(queue).filter(|_| self.is_held_back(row, queue)) else {
            let until = self.retry_waits_until(job)?;
            return Some(format!(
                "it failed on node {name}, so it is waiting for capacity on a node that it hasn't tried yet (until {until} at \
                 the latest)"
            ));
        };

        let verdict = if streak.verdict == Verdict::Suspended { "suspended" } else { "on probation" };
        let detail = match (row.grounds_against(queue), row.probation(queue)) {
            (Grounds::Suspicion, Some(probation)) => {
                format!(" (until {}, or longer if the same jobs succeed on another node)", probation.until)
            }
            (Grounds::Evidence, _) => ", while the same jobs succeed on other nodes".to_owned(),
            (Grounds::Suspicion | Grounds::Expired, _) => String::new(),
        };
        Some(format!(
            "node {name} has room, but is {verdict} for queue `{queue}` after {} failures in a row{detail}. The node only \
             receives occasional test jobs; to put it back in service immediately, run `relais node undrain {name}`",
            streak.failures
        ))
    }

    /// Explains why a job can't start now although some node could run it if it were idle.
    pub(in crate::ledger) fn why_no_node_is_free(&self, job: &Job) -> Reason {
        let requires = &*self.needs_of(&job.spec);
        let kept = self.nodes.matching(requires).find_map(|row| Some((row, self.nodes.kept_free.get(&row.id)?.0)));
        let has_room = |row: &NodeRow| {
            self.nodes.used(row.id).has_room(Resources::capacity_of(row), Resources::required_by(requires))
        };
        let free =
            |name| self.nodes.matching(requires).map(|row| self.nodes.units.unused(row, name)).max().unwrap_or(0);
        if let Some((name, amount)) = requires.resources().find(|(name, amount)| *amount > free(name)) {
            return why::units_in_use(units(amount, name), free(name));
        }
        match kept {
            Some((row, waits)) if waits == job.id => why::node_kept_free(self.what_nodes_lack(requires), &row.name),
            Some((row, _)) if has_room(row) => why::node_kept_free_for_other(&row.name),
            _ => self.what_nodes_lack(requires),
        }
    }

    fn what_nodes_lack(&self, requires: &Requires) -> Reason {
        let demand = Resources::required_by(requires);
        let free = |row: &NodeRow| self.nodes.used(row.id).remaining_of(Resources::capacity_of(row));
        let most =
            |kind: &ResourceKind| self.nodes.matching(requires).map(|row| (kind.amount)(&free(row))).max().unwrap_or(0);
        match RESOURCE_KINDS.iter().find(|kind| (kind.amount)(&demand) > most(kind)) {
            Some(_) if most(&RESOURCE_KINDS[0]) == 0 => why::slots_in_use(),
            Some(kind) => why::too_little_free(kind.quantity((kind.amount)(&demand)), (kind.format)(most(kind))),
            None if self.nodes.has_room(requires) => why::node_has_room(),
            None if requires.fields.resources().is_some() && !self.nodes.units.kept_free.is_empty() => {
                why::capacity_reserved(describe(requires))
            }
            None => why::no_single_node_is_free(describe(requires)),
        }
    }
}

/// Returns `None` unless a node would match, but for the limits of its join token.
fn why_limits_prevent(requires: &Requires, accepting_work: &[&NodeRow]) -> Option<Reason> {
    let would_match = |row: &NodeRow| {
        let mut without_limits = row.clone();
        without_limits.fields.remove::<field::WorkerLimits>();
        is_match(&without_limits, requires)
    };
    let row = accepting_work.iter().find(|row| row.limits().is_some() && would_match(row))?;

    let name = &row.name;
    Some(if requires.fields.closed_nodes().is_some_and(|closed| closed.contains(&row.id)) {
        why::node_limited_to_other_queues(name)
    } else {
        why::node_reserved(name, NODE_LABEL)
    })
}

fn labels(requires: &Requires) -> String {
    let labels: Vec<String> = requires.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    labels.join(", ")
}

/// Returns whether a node that accepts no work now may accept it later.
fn may_accept_work_later(row: &NodeRow) -> bool {
    !row.accepts_work() && !row.facts.witness && row.node_state != NodeState::Left
}
