//! Which losses the cluster would survive now, in a sentence. Nodes on one machine, or with one `failure_domain` label, are
//! lost together.
//!
//! A loss is promised to be survived only if all voters that are left reach each other. A majority around one of them is not
//! enough: the voter with the longest log may be the one that reaches too few.

use super::{Links, Reach};
use crate::planted::is_planted;
use relais_protocol::cluster::settings::{Settings, TakeoverPolicy};
use relais_protocol::ids::NodeId;
use relais_protocol::time::duration_text;
use std::collections::{BTreeMap, BTreeSet};

/// The number of combinations that are named one by one.
const NAMED_MAX: usize = 6;

/// The properties of a node that matter for failures.
#[derive(Clone, Debug)]
pub struct SurvivalNode {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Its `failure_domain` label, or else its machine.
    pub domain: String,
    /// Whether that is from a `failure_domain` label.
    pub labelled: bool,
    /// Whether it is a witness.
    pub witness: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// Whether it is up.
    pub up: bool,
}

/// The failures that the cluster would survive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survival {
    /// A description.
    pub sentence: String,
    /// Whether it would survive the loss of any one machine; if all nodes are on one machine, of any one node.
    pub any_one: bool,
    /// Whether several nodes are up, and all fail together.
    pub is_shared: bool,
    /// The nodes whose loss it would survive, one machine at a time.
    pub dispensable: BTreeSet<NodeId>,
}

/// Nodes that fail together.
struct Unit<'a> {
    nodes: Vec<&'a SurvivalNode>,
}

impl Unit<'_> {
    fn name(&self) -> String {
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        match (names.as_slice(), self.nodes.first()) {
            ([name], _) => (*name).to_owned(),
            (_, Some(first)) if first.labelled => format!("{} (failure domain `{}`)", list(&names), first.domain),
            _ => format!("{} (one machine)", list(&names)),
        }
    }

    fn votes(&self) -> bool {
        self.nodes.iter().any(|node| node.voter)
    }
}

/// Examines every loss of one, two and three units.
#[must_use]
pub fn survival(nodes: &[SurvivalNode], links: &Links, settings: &Settings) -> Survival {
    let voters = nodes.iter().filter(|node| node.voter).count();
    let up: Vec<&SurvivalNode> = nodes.iter().filter(|node| node.up).collect();
    let voters_up = up.iter().filter(|node| node.voter).count();
    let nothing = |why: String| Survival { sentence: format!("Nothing: {why}."), ..Survival::default() };
    if voters_up == 0 {
        return nothing("no voter is known to be online".to_owned());
    }
    if voters_up * 2 <= voters {
        let are = if voters_up == 1 { "is" } else { "are" };
        return nothing(format!("{voters_up} of {voters} voters {are} online, but more than half are needed"));
    }
    let domains: BTreeSet<&str> = up.iter().map(|node| node.domain.as_str()).collect();
    let shared = up.len() > 1 && domains.len() == 1;
    let (units, others) = units(&up, shared);
    let failures = Failures { units: &units, voters, links, settings };
    let place = if up.iter().any(|node| node.labelled) { "failure domain" } else { "machine" };
    let (survived, fatal): (Vec<usize>, Vec<usize>) = (0..units.len()).partition(|at| failures.survives(&[*at]));
    let names = |all: &[usize]| all.iter().map(|at| units[*at].name()).collect::<Vec<_>>().join(" or ");
    let bad_link = failures.describe_bad_link(&failures.left(&[]));
    let losses = match (survived.is_empty(), fatal.is_empty(), bad_link) {
        (false, true, _) => failures.describe_combinations(if shared { "node" } else { place }, others),
        (true, _, None) => format!("does not survive the loss of {}", names(&fatal)),
        (true, _, Some(why)) => format!("may not survive the loss of {}, because {why}", names(&fatal)),
        (false, false, None) => format!("survives the loss of {}, but not of {}", names(&survived), names(&fatal)),
        (false, false, Some(why)) => {
            format!("survives the loss of {}, but perhaps not of {}, because {why}", names(&survived), names(&fatal))
        }
    };

    let mut sentence = match shared {
        true => format!("All nodes share one {place}, which is a single point of failure. The cluster {losses}."),
        false => format!("The cluster {losses}."),
    };
    sentence.extend(failures.describe_takeover());

    let dispensable = survived.iter().flat_map(|at| &units[*at].nodes).map(|node| node.id).collect();
    Survival { sentence, any_one: fatal.is_empty(), is_shared: shared, dispensable }
}

/// Returns the units with a voter, by name, and whether any other node is up.
fn units<'a>(up: &[&'a SurvivalNode], each_alone: bool) -> (Vec<Unit<'a>>, bool) {
    let mut by_domain: BTreeMap<String, Vec<&SurvivalNode>> = BTreeMap::new();
    for node in up {
        let key = if each_alone { &node.name } else { &node.domain };
        by_domain.entry(key.clone()).or_default().push(node);
    }
    let (mut voting, others): (Vec<Unit<'_>>, Vec<Unit<'_>>) =
        by_domain.into_values().map(|nodes| Unit { nodes }).partition(Unit::votes);
    voting.sort_by_key(Unit::name);
    (voting, !others.is_empty())
}

/// Examines the failure of units.
struct Failures<'a> {
    units: &'a [Unit<'a>],
    voters: usize,
    links: &'a Links,
    settings: &'a Settings,
}

impl Failures<'_> {
    /// Returns the voters that are left.
    fn left(&self, lost: &[usize]) -> Vec<&SurvivalNode> {
        let kept = self.units.iter().enumerate().filter(|(at, _)| !lost.contains(at));
        kept.flat_map(|(_, unit)| unit.nodes.iter().copied()).filter(|node| node.voter).collect()
    }

    fn survives(&self, lost: &[usize]) -> bool {
        let left = self.left(lost);
        let dispatches = left.iter().any(|node| !node.witness);
        let is_majority = left.len() * 2 > self.voters;
        let takes_over = self.voters == 2 && left.len() == 1 && self.settings.takeover != TakeoverPolicy::Off;
        let are_linked = self.describe_bad_link(&left).is_none() || is_planted("promise-ignores-links");
        dispatches && (is_majority || takes_over) && are_linked
    }

    /// Describes the first link between these voters that a failover can't count on.
    fn describe_bad_link(&self, voters: &[&SurvivalNode]) -> Option<String> {
        let describe = |pair: Vec<usize>| {
            let one = voters[pair[0]];
            let other = voters[pair[1]];
            let both = || format!("{} and {}", one.name, other.name);
            match self.links.between(one.id, other.id) {
                Reach::Good => None,
                Reach::Cut => Some(format!("{} can't reach each other", both())),
                Reach::Poor(_) => Some(format!("the connection between {} is too slow or unreliable", both())),
                Reach::Unknown => Some(format!("it is unknown whether {} can reach each other", both())),
            }
        };
        combinations(voters.len(), 2).into_iter().find_map(describe)
    }

    /// Says when the survivor of a pair takes over.
    fn describe_takeover(&self) -> Option<String> {
        let takes_over = format!(" The other node takes over after {}", duration_text(self.settings.takeover_after_ms));
        (self.voters == 2 && self.units.len() == 2).then(|| match &self.settings.takeover {
            TakeoverPolicy::Off => " Takeover is off.".to_owned(),
            TakeoverPolicy::Available => format!("{takes_over}."),
            TakeoverPolicy::TieBreak(at) => format!("{takes_over} if it can reach {at}."),
            TakeoverPolicy::Fence(_) => format!("{takes_over} if the fence command succeeds."),
        })
    }

    /// Says how many units can be lost at once, if any single one can. `has_others`: some nodes that are up have no vote.
    fn describe_combinations(&self, unit: &str, has_others: bool) -> String {
        let (mut most, voting) = (format!("one {unit}"), if has_others { " voting ones" } else { "" });
        for (count, word) in [(2, "two"), (3, "three")] {
            let sets = combinations(self.units.len(), count);
            let (survived, fatal): (Vec<_>, Vec<_>) = sets.into_iter().partition(|set| self.survives(set));
            if survived.is_empty() {
                return format!("survives the loss of any {most}, but not of {word}{voting}");
            }
            if fatal.len() > NAMED_MAX {
                return format!(
                    "survives the loss of any {most}. Whether it survives losing {word} depends on which ones fail"
                );
            }
            if !fatal.is_empty() {
                let sets: Vec<String> = fatal.iter().map(|set| self.name(set)).collect();
                return format!(
                    "survives the loss of any {most}, and of any {word} except these combinations: {}",
                    sets.join("; ")
                );
            }
            most = format!("{word} {unit}s");
        }
        format!("survives the loss of any {most}")
    }

    /// Names the nodes of these units.
    fn name(&self, set: &[usize]) -> String {
        let nodes = set.iter().flat_map(|at| &self.units[*at].nodes);
        list(&nodes.map(|node| node.name.as_str()).collect::<Vec<_>>())
    }
}

fn combinations(of: usize, count: usize) -> Vec<Vec<usize>> {
    let mut sets: Vec<Vec<usize>> = vec![Vec::new()];
    for _ in 0..count {
        let longer = |set: &Vec<usize>| {
            let from = set.last().map_or(0, |last| last + 1);
            (from..of).map(|next| [set.as_slice(), &[next]].concat()).collect::<Vec<_>>()
        };
        sets = sets.iter().flat_map(longer).collect();
    }
    sets
}

/// `a`, `a and b`, `a, b and c`.
fn list(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [name] => (*name).to_owned(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

#[cfg(test)]
mod tests;
