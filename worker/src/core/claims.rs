//! What only one attempt on a node may have at a time. The ledger sees to that, but after a split each side may have given it
//! away.

use super::Worker;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::StartOrder;
use std::collections::BTreeSet;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    /// A resource, and one of its units.
    Unit(String, String),
    /// A service, and the number of an instance.
    Instance(String, u32),
    /// What is left of `Instance` once the attempt has given up its number. It excludes no other job.
    Draining(JobId),
}

pub(super) fn claims_of(order: &StartOrder) -> BTreeSet<Claim> {
    let units = order.fields.units().into_iter().flatten();
    let units = units.flat_map(|(name, units)| units.iter().map(|unit| Claim::Unit(name.clone(), unit.clone())));
    units
        .chain(JobRole::of_order(&order.fields).instance().map(|own| Claim::Instance(own.service.clone(), own.number)))
        .collect()
}

impl Worker {
    /// Returns whether a job runs here as the instance of a service.
    pub(crate) fn is_instance(&self, job: JobId) -> bool {
        let is_of_instance = |claim: &Claim| matches!(claim, Claim::Instance(..) | Claim::Draining(_));
        self.running.get(&job).is_some_and(|running| running.claims.iter().any(is_of_instance))
    }

    pub(super) fn on_draining(&mut self, job: JobId, fence: Fence) {
        if let Some(running) = self.running.get_mut(&job).filter(|running| running.fence == fence) {
            running.claims.retain(|claim| !matches!(claim, Claim::Instance(..)));
            running.claims.insert(Claim::Draining(job));
        }
    }

    /// Returns whether anything but instances runs here.
    pub(crate) fn runs_jobs(&self) -> bool {
        self.running.keys().any(|job| !self.is_instance(*job))
    }
}
