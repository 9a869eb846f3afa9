//! Checks the [guards](relais_protocol::access::guard) of requests, and tells a node what to put into them.

use crate::ledger::Ledger;
use relais_protocol::access::audit::AuditResult;
use relais_protocol::access::document::DocumentId;
use relais_protocol::access::guard::{Guard, Premise, SeenRuns};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::covers;
use relais_protocol::record::Refusal;
use relais_protocol::time::UnixMs;
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

impl Ledger {
    /// Checks the premises of a guard.
    ///
    /// # Errors
    /// The refusal for the first premise that is false.
    pub fn check_guard(&self, guard: &Guard) -> Result<(), Refusal> {
        for premise in guard.premises.iter().filter(|premise| !self.is_true(premise)) {
            match premise {
                Premise::SameRuns(_) => return Err(Refusal::PremiseChanged),
                _ if self.has_made_change(guard) => {}
                Premise::TokenValid(_) | Premise::NoTokenNeeded => return Err(Refusal::AccessEnded),
                Premise::SameDocument(..)
                | Premise::WithinQueues(..)
                | Premise::DocumentWithin(..)
                | Premise::SameQueueSettings(..) => return Err(Refusal::PremiseChanged),
            }
        }
        Ok(())
    }

    fn has_made_change(&self, guard: &Guard) -> bool {
        guard.request.and_then(|id| self.audit_row(id)).is_some_and(|row| row.entry.result == AuditResult::Done)
    }

    fn is_true(&self, premise: &Premise) -> bool {
        match premise {
            Premise::TokenValid(id) => self.is_token_valid(*id),
            Premise::NoTokenNeeded => !self.needs_token(),
            Premise::SameDocument(id, _) => self.same_document(id.clone()) == *premise,
            Premise::WithinQueues(name, queues) => {
                self.schedule(name).is_none_or(|(row, _)| row.schedule.job.is_open_to(queues))
            }
            Premise::DocumentWithin(id, queues) => {
                self.document(id).is_none_or(|(_, document)| covers(queues, &document.queues))
            }
            Premise::SameQueueSettings(queue, settings) => self.queue_config(queue).of_cluster_admin() == **settings,
            Premise::SameRuns(seen) => {
                self.seen_runs(&seen.workflow, seen.first..=seen.last, seen.own.clone()).hash == seen.hash
            }
        }
    }

    /// Returns the premise that a document stays as it is now.
    #[must_use]
    pub fn same_document(&self, id: DocumentId) -> Premise {
        // Versions would not do: both sides of a split can give the same version to different texts.
        let hash = self.own_document(&id).map_or(0, |text| xxh3_64(text.as_bytes()));
        Premise::SameDocument(id, hash)
    }

    /// Sums up the open and successful runs of a workflow for these times, except `own`.
    #[must_use]
    pub fn seen_runs(&self, workflow: &str, times: RangeInclusive<UnixMs>, mut own: Vec<JobId>) -> SeenRuns {
        own.sort_unstable();
        let first = *times.start();
        // The index panics at a reversed range, and no record may stop a replica.
        let last = first.max(*times.end());

        let mut hash = 0;
        for (id, run) in self.runs_for(workflow, first..=last) {
            let covers_its_time = !run.state.is_terminal() || run.state == StateName::Succeeded;
            if covers_its_time && own.binary_search(&id).is_err() {
                hash = xxh3_64_with_seed(&id.0.to_be_bytes(), hash);
            }
        }
        SeenRuns { workflow: workflow.to_owned(), first, last, own, hash }
    }
}
