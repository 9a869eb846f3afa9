//! Explains why a job is not placed.

use super::is_match;
use super::resources::Resources;
use crate::ledger::Ledger;
use crate::wording::Wording;
use relais_protocol::confinement::UserRule;
use relais_protocol::failure_streak::Verdict;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::job::Job;
use relais_protocol::node::{NODE_LABEL, NodeRow, NodeState};
use relais_protocol::probation::Grounds;
use relais_protocol::size::{cores_text, rough_bytes_text};
use relais_protocol::spec::Requires;

const NO_ISOLATED_NODE: &str = "its queue needs an isolated node (`isolation=required`), and no suitable one is online; \
                                start a node as root with `--job-users`, or give the queue `trusted=true`";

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

fn units_text(amount: u32, name: &str, wording: Wording) -> String {
    let units = if amount == 1 { "unit" } else { "units" };
    wording.pick(format!("{amount} of the resource `{name}`"), format!("{amount} {units} of resource `{name}`"))
}

/// Describes the required resources, such as `2 slots and 1.5 cores`.
fn describe(requires: &Requires, wording: Wording) -> String {
    let demand = &Resources::required_by(requires);
    let named = RESOURCE_KINDS.iter().filter(|kind| (kind.amount)(demand) > 0);
    let named = named.map(|kind| format!("{}{}", (kind.format)((kind.amount)(demand)), kind.suffix));
    let counted = requires.resources().map(|(name, amount)| units_text(amount, name, wording));
    named.chain(counted).collect::<Vec<_>>().join(" and ")
}

impl Ledger {
    /// Returns whether an available node could run a job if it were idle.
    pub(in crate::ledger) fn fits_on_a_node(&self, requires: &Requires) -> bool {
        self.nodes.matching(requires).any(|row| self.nodes.is_large_enough(row, requires))
    }

    /// Explains why no available node could run a job even if it were idle. Returns `None` if one could.
    #[must_use]
    pub fn why_no_node_fits(&self, requires: &Requires) -> Option<String> {
        if self.fits_on_a_node(requires) {
            return None;
        }
        let accepting_work: Vec<&NodeRow> = self.nodes.accepting_work().collect();
        let why = if accepting_work.is_empty() {
            self.wording().pick("no online node accepts work", "no online node is accepting jobs").to_owned()
        } else {
            self.why_no_node_matches(requires, &accepting_work)
                .unwrap_or_else(|| self.why_nodes_are_too_small(requires, &Resources::required_by(requires)))
        };
        let could_run = |row: &&NodeRow| is_match(row, requires) && self.nodes.is_large_enough(row, requires);
        let unavailable = self.nodes().filter(could_run).find(|row| may_accept_work_later(row));
        Some(match unavailable {
            Some(row) => format!("{why}; {} could run it, but {}", row.name, self.why_unavailable(row)),
            None => why,
        })
    }

    fn why_unavailable(&self, row: &NodeRow) -> String {
        match (row.node_state, row.facts.fields.unhealthy()) {
            (NodeState::Online, _) if row.draining => "is draining".to_owned(),
            // Failed deploys store this text, so it follows the rules of the entry.
            (NodeState::Online, Some(reason)) if self.entry_has(Feature::Fitness) => format!("is unfit: {reason}"),
            (NodeState::Online, _) => "its health command fails".to_owned(),
            (NodeState::Suspect, _) => "is unreachable".to_owned(),
            (NodeState::Leaving, _) => "is leaving the cluster".to_owned(),
            (NodeState::Joining | NodeState::Offline | NodeState::Left, _) => "is offline".to_owned(),
        }
    }

    fn why_no_node_matches(&self, requires: &Requires, accepting_work: &[&NodeRow]) -> Option<String> {
        if self.nodes.matching(requires).next().is_some() {
            return None;
        }
        if let Some(why) = self.why_no_node_confines(requires).or_else(|| why_limits_prevent(requires, accepting_work))
        {
            return Some(why);
        }
        if let Some(node) = requires.node {
            let name = self.node(node).map_or_else(|| node.to_string(), |row| row.name.clone());
            let is_closed = self.wording().pick("accepts no work", "isn't accepting jobs");
            return Some(format!(
                "it can only run on node {name}, which {is_closed} or no longer meets its requirements"
            ));
        }
        let offers = |kind: &String| accepting_work.iter().any(|row| row.facts.kinds.contains(kind));
        if let Some(kind) = requires.kind.as_ref().filter(|kind| !offers(kind)) {
            return Some(self.wording().pick(
                format!("no online node offers kind `{kind}`"),
                format!("no online node supports the job kind `{kind}`"),
            ));
        }
        let is_allowed = |image: &&String| accepting_work.iter().any(|row| row.allows_image(image));
        if let Some(image) = requires.fields.image().filter(|image| !is_allowed(image)) {
            let hint = self.wording().pick(
                "A node whose container engine does not work allows none, and says why in its log",
                "If a node's container engine isn't working, the node rejects all images and logs the reason",
            );
            return Some(format!("no online node allows the image {image}; see `relais start --images`. {hint}"));
        }
        let offered = |key: &str, value: &str| accepting_work.iter().any(|row| row.label(key) == Some(value));
        let missing = requires.labels.iter().find(|(key, value)| !offered(key, value));
        Some(match missing {
            Some((key, value)) => format!("no online node has label {key}={value}"),
            None if requires.fields.image().is_some() => {
                format!("no online node with {} allows its image", labels(requires))
            }
            None => format!("no online node has all of the labels {}", labels(requires)),
        })
    }

    /// Returns `None` unless some node would match, but for the confinement of the job's queue.
    fn why_no_node_confines(&self, requires: &Requires) -> Option<String> {
        let confinement = requires.fields.confinement()?;
        let mut unconfined = requires.clone();
        unconfined.fields.remove::<field::Confined>();
        let nodes: Vec<&NodeRow> = self.nodes.matching(&unconfined).collect();
        if nodes.is_empty() {
            return None;
        }

        if requires.kind.is_some() {
            let why = self
                .wording()
                .pick("a handler runs with the rights of its node", "handlers run with their node's privileges");
            return Some(format!(
                "its queue needs isolation (`isolation=required`), but {why}; use a queue with `trusted=true`"
            ));
        }
        if confinement.needs_isolation && !nodes.iter().any(|row| row.is_isolated()) {
            return Some(NO_ISOLATED_NODE.to_owned());
        }

        let which = if confinement.needs_isolation { "isolated" } else { "online" };
        let user = match &confinement.users {
            UserRule::Only(user) => format!("the user `{user}`, which its queue is tied to"),
            UserRule::AllBut(_) => "a user that is not tied to another queue".to_owned(),
        };
        Some(format!("no suitable {which} node has {user}; see `relais start --job-users`"))
    }

    fn why_nodes_are_too_small(&self, requires: &Requires, demand: &Resources) -> String {
        let which = if requires.labels.is_empty() { String::new() } else { format!(" with {}", labels(requires)) };
        let largest = |kind: &ResourceKind| {
            self.nodes.matching(requires).map(|row| (kind.amount)(&Resources::capacity_of(row))).max()
        };
        for kind in &RESOURCE_KINDS {
            let (required, largest) = ((kind.amount)(demand), largest(kind).unwrap_or(0));
            if required > largest {
                let (required, largest) = ((kind.format)(required), (kind.format)(largest));
                return format!("no online node{which} has {required}{}; the largest has {largest}", kind.suffix);
            }
        }
        for (name, amount) in requires.resources() {
            let most =
                self.nodes.matching(requires).map(|row| self.nodes.units.all(row, name).len()).max().unwrap_or(0);
            let units = units_text(amount, name, self.wording());
            match self.nodes.units.pools.contains_key(name) {
                _ if amount as usize <= most => {}
                true => {
                    return format!("it needs {units}, but the cluster's pool has {most}");
                }
                false if most == 0 => {
                    return format!("no online node{which} has the resource `{name}`; see `relais start --resource`");
                }
                false => {
                    let largest = self.wording().pick("the most is", "the largest has");
                    return format!("no online node{which} has {units}; {largest} {most}");
                }
            }
        }
        format!("no single online node{which} has {}", describe(requires, self.wording()))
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
    pub(in crate::ledger) fn why_no_node_is_free(&self, job: &Job) -> String {
        let requires = &*self.needs_of(&job.spec);
        let kept = self.nodes.matching(requires).find_map(|row| Some((row, self.nodes.kept_free.get(&row.id)?.0)));
        let has_room = |row: &NodeRow| {
            self.nodes.used(row.id).has_room(Resources::capacity_of(row), Resources::required_by(requires))
        };
        let free =
            |name| self.nodes.matching(requires).map(|row| self.nodes.units.unused(row, name)).max().unwrap_or(0);
        if let Some((name, amount)) = requires.resources().find(|(name, amount)| *amount > free(name)) {
            let (units, free) = (units_text(amount, name, self.wording()), free(name));
            return self.wording().pick(
                format!("it waits for {units}, of which {free} can be had now"),
                format!("it is waiting for {units} ({free} available now)"),
            );
        }
        match kept {
            Some((row, waits)) if waits == job.id => {
                format!("{}; node {} is kept free for it", self.what_nodes_lack(requires), row.name)
            }
            Some((row, _)) if has_room(row) => {
                format!("node {} is kept free for a larger job that is ahead of it", row.name)
            }
            _ => self.what_nodes_lack(requires),
        }
    }

    fn what_nodes_lack(&self, requires: &Requires) -> String {
        let demand = Resources::required_by(requires);
        let free = |row: &NodeRow| self.nodes.used(row.id).remaining_of(Resources::capacity_of(row));
        let most =
            |kind: &ResourceKind| self.nodes.matching(requires).map(|row| (kind.amount)(&free(row))).max().unwrap_or(0);
        match RESOURCE_KINDS.iter().find(|kind| (kind.amount)(&demand) > most(kind)) {
            Some(_) if most(&RESOURCE_KINDS[0]) == 0 => "all suitable slots are in use".to_owned(),
            Some(kind) => {
                let (required, most) = ((kind.format)((kind.amount)(&demand)), (kind.format)(most(kind)));
                let at_most = self.wording().pick("the most is", "the most available on any node is");
                format!("no suitable node has {required}{} free; {at_most} {most}", kind.suffix)
            }
            None if self.nodes.has_room(requires) => "a suitable node has room for it".to_owned(),
            None if requires.fields.resources().is_some() && !self.nodes.units.kept_free.is_empty() => {
                let except = self
                    .wording()
                    .pick("besides what is kept for jobs that wait", "apart from capacity reserved for waiting jobs");
                format!("no suitable node has {} free, {except}", describe(requires, self.wording()))
            }
            None => format!("no single suitable node has {} free", describe(requires, self.wording())),
        }
    }
}

/// Returns `None` unless a node would match, but for the limits of its join token.
fn why_limits_prevent(requires: &Requires, accepting_work: &[&NodeRow]) -> Option<String> {
    let would_match = |row: &NodeRow| {
        let mut without_limits = row.clone();
        without_limits.fields.remove::<field::WorkerLimits>();
        is_match(&without_limits, requires)
    };
    let row = accepting_work.iter().find(|row| row.limits().is_some() && would_match(row))?;

    let name = &row.name;
    Some(if requires.fields.closed_nodes().is_some_and(|closed| closed.contains(&row.id)) {
        format!("node {name} would be suitable, but its join token limits it to other queues")
    } else {
        format!(
            "node {name} would be suitable, but it is reserved for work that requires the label {NODE_LABEL}={name} or another of its labels"
        )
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
