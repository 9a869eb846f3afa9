//! The load of a simulation besides its clients: schedules, groups, workflows, services, alerts and an operator.
//!
//! Each part has random numbers of its own, so a change to one part leaves the runs of all other seeds as they were.

pub(crate) mod alerts;
pub(crate) mod clients;
pub(crate) mod constraints;
pub(crate) mod external_workers;
pub(crate) mod groups;
mod observer;
pub(crate) mod operator;
mod outages;
pub(crate) mod pipeline;
pub(crate) mod runs;
pub(crate) mod schedules;
pub(crate) mod services;
mod sick;
pub(crate) mod stored;

use super::plan::{Plan, Profile};
use groups::PlannedSubmit;
use operator::Operator;
use relais_protocol::schedules::schedule::ScheduleSet;

/// The load besides the clients.
#[derive(Default)]
pub(crate) struct PlannedLoad {
    pub(crate) planned_submits: Vec<PlannedSubmit>,
    pub(crate) schedules: Vec<ScheduleSet>,
    pub(crate) operator: Operator,
    pub(crate) runs: Vec<runs::PlannedRun>,
    pub(crate) services: services::PlannedServices,
    pub(crate) stored: Option<stored::StoredWorkflows>,
    pub(crate) pipeline: Option<pipeline::Pipeline>,
}

impl PlannedLoad {
    /// Returns the load of a seed. Pairs have no plain schedules, since the tests of the ledger cover their merge. Profiles
    /// that aim at leases or removals have no operator, and no groups with a member on each node.
    pub(crate) fn of_seed(profile: Profile, seed: u64, plan: &Plan) -> Self {
        if profile == Profile::Sick {
            return Self { operator: sick::operator(seed, plan), ..Self::default() };
        }
        if !plan.outages.is_empty() {
            return Self { operator: outages::operator(seed, plan), ..Self::default() };
        }

        let nodes = plan.nodes;
        // Most of a run on a planned network is waiting, and a schedule would fill that time with thousands of jobs.
        let mut schedules = if profile.is_pair() || profile == Profile::Networks {
            Vec::new()
        } else {
            schedules::of_seed(seed, nodes)
        };
        if matches!(profile, Profile::Workflows | Profile::Services) {
            schedules.iter_mut().for_each(|set| set.schedule.fields.set(alerts::stored_rule()));
        }
        let mut planned_submits = groups::of_seed(seed);
        let is_any = matches!(profile, Profile::Any | Profile::Outside);
        let every = if is_any { groups::each_node_groups(seed) } else { Vec::new() };
        let operator = match is_any {
            true => Operator::of_seed(seed, nodes, &schedules, !every.is_empty()),
            false => Operator::default(),
        };
        planned_submits.extend(every);
        let has_runs = matches!(profile, Profile::Workflows | Profile::PairWorkflows);
        // Stored workflows make a seed much slower, so only every other seed has them.
        let has_stored = has_runs && !seed.is_multiple_of(2);
        let has_services = matches!(profile, Profile::Services | Profile::PairServices);
        let services = if has_services { services::PlannedServices::of_seed(seed) } else { Default::default() };
        Self {
            planned_submits,
            schedules,
            operator,
            services,
            stored: has_stored.then(|| stored::StoredWorkflows::of_seed(seed)),
            pipeline: (has_runs && seed.is_multiple_of(4)).then(|| pipeline::Pipeline::of_seed(seed)),
            runs: if has_runs { runs::of_seed(seed) } else { Vec::new() },
        }
    }
}
