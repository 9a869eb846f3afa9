//! How the cluster treats each role of a job.
//!
//! Every match here names every role. So a new role does not compile until each rule has an answer for it.
//!
//! The ledger follows these rules when it applies entries. To change the answer for a role that a release has stored, add a
//! [`Feature`](crate::feature::Feature).

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use super::JobRole;
use crate::fields::field;
use crate::ids::JobId;
use crate::jobs::spec::JobSpec;
use crate::queues::queue_name::{QueuePattern, selects};
use crate::schedules::run::Run;
use crate::workflows::step::Step;

/// The part of the ledger that starts a job when it is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Starter {
    /// Its queue gives it to a worker, within the limits of the queue.
    Queue,
    /// Its service chooses a node. Neither the limits of its queue nor a pause hold it back.
    Service,
    /// It needs no worker, and counts as running at once.
    Itself,
}

/// The way in which the work of a job is done again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat<'a> {
    /// The job is retried.
    Retry,
    /// The job is a run, which is continued.
    Continue,
    /// This run is continued.
    WithRun(JobId),
    /// The service with this name starts another job.
    ByService(&'a str),
}

/// A change of all jobs that match a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BulkAction {
    /// A cancel, or the purge of a queue.
    Cancel,
    /// A retry.
    Retry,
    /// The deletion of ended jobs.
    Delete,
}

/// The source of the alert when a job fails or is late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reporter<'a> {
    /// The job, by its own rule or that of its queue.
    Itself,
    /// Its run, which fails with it.
    Run,
    /// The schedule, workflow or service with this name.
    Definition(&'a str),
    /// It is a trial, whose failure must wake nobody.
    Nobody,
}

/// How the versions of a job from the two sides of a split become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeRule {
    /// Another job takes its place when it ends, so a merge must not open it again.
    pub is_replaced_when_it_ends: bool,
    /// A success beats an earlier end even by the rules of 0.7.0.
    pub success_wins: bool,
    /// Each side has decided the job's work by itself, so the two can be [contested](crate::workflows::workflow::CONTESTED).
    pub can_be_contested: bool,
}

impl<'a> JobRole<'a> {
    /// Returns the step of a workflow that the job stands for.
    #[must_use]
    pub fn step(self) -> Option<&'a Step> {
        match self {
            Self::Step(step) | Self::Approval(step) | Self::Wait(step, _) => Some(step),
            Self::Plain(_) | Self::Run(_) | Self::Instance(_) | Self::Scan(_) => None,
        }
    }

    /// Returns the run for which a schedule or a stored workflow has made the job. The schedule's log follows how it ends.
    #[must_use]
    #[inline]
    pub fn scheduled(self) -> Option<&'a Run> {
        match self {
            Self::Plain(run) => run,
            Self::Run(run) => run.scheduled(),
            Self::Step(_) | Self::Approval(_) | Self::Wait(..) | Self::Instance(_) | Self::Scan(_) => None,
        }
    }

    /// Returns what starts the job.
    #[must_use]
    pub fn starter(self) -> Starter {
        match self {
            Self::Plain(_) | Self::Step(_) | Self::Scan(_) => Starter::Queue,
            Self::Instance(_) => Starter::Service,
            Self::Run(_) | Self::Approval(_) | Self::Wait(..) => Starter::Itself,
        }
    }

    /// Returns whether the job runs on a worker, and takes the slots that it requires.
    #[must_use]
    #[inline]
    pub fn takes_slot(self) -> bool {
        self.starter() != Starter::Itself
    }

    /// Returns whether the job counts in the figures of its queue and in the metrics of jobs. Those are about the work of
    /// workers, and a run would count the failure of its step a second time.
    #[must_use]
    #[inline]
    pub fn counts_as_work(self) -> bool {
        match self {
            Self::Plain(_) | Self::Instance(_) | Self::Scan(_) => true,
            Self::Step(step) => step.skip.is_none(),
            Self::Run(_) | Self::Approval(_) | Self::Wait(..) => false,
        }
    }

    /// Returns whether its results count in the [streaks](crate::nodes::failure_streak) of nodes. A scan succeeds every few seconds, also
    /// on a node that fails all real work. A service moves its failing instances itself.
    #[must_use]
    pub fn judges_nodes(self) -> bool {
        match self {
            Self::Plain(_) | Self::Step(_) => true,
            Self::Run(_) | Self::Approval(_) | Self::Wait(..) | Self::Instance(_) | Self::Scan(_) => false,
        }
    }

    /// Returns how its work is done again.
    #[must_use]
    pub fn repeat(self) -> Repeat<'a> {
        match self {
            Self::Plain(_) | Self::Scan(_) => Repeat::Retry,
            Self::Run(_) => Repeat::Continue,
            Self::Step(step) | Self::Approval(step) | Self::Wait(step, _) => Repeat::WithRun(step.run.id),
            Self::Instance(instance) => Repeat::ByService(&instance.service),
        }
    }

    /// Returns whether a further attempt begins with the checkpoint of the one before it.
    #[must_use]
    pub fn resumes(self) -> bool {
        match self {
            Self::Plain(_) | Self::Step(_) | Self::Scan(_) => true,
            Self::Run(_) | Self::Approval(_) | Self::Wait(..) | Self::Instance(_) => false,
        }
    }

    /// Says why a change by a filter leaves the job out, and what to do instead. Returns `None` if the job is changed.
    #[must_use]
    pub fn left_out_of(self, action: BulkAction) -> Option<&'static str> {
        match action {
            BulkAction::Cancel => match self {
                Self::Plain(_) | Self::Run(_) | Self::Step(_) | Self::Approval(_) | Self::Wait(..) => None,
                Self::Instance(_) => Some("to stop a service, use `relais services stop NAME`"),
                Self::Scan(_) => Some("to stop watching a folder, use `relais workflows pause NAME`"),
            },
            BulkAction::Retry => match self {
                Self::Plain(_) => None,
                Self::Run(_) => Some("to retry a workflow run, use `relais retry RUN`"),
                Self::Step(_) | Self::Approval(_) | Self::Wait(..) => Some("to rerun a step, retry its run"),
                Self::Instance(_) => Some("a service restarts its instances automatically"),
                Self::Scan(_) => Some("a workflow rescans its folder automatically"),
            },
            BulkAction::Delete => match self {
                Self::Plain(_) | Self::Instance(_) | Self::Scan(_) => None,
                // Without the run, a backfill would repeat its day.
                Self::Run(_) => Some("to delete a run with its history, use `relais runs delete RUN`"),
                Self::Step(_) | Self::Approval(_) | Self::Wait(..) => {
                    Some("a step can only be deleted together with its run")
                }
            },
        }
    }

    /// Returns the job with which this one is deleted. While that job is stored, neither a request nor retention deletes this one.
    #[must_use]
    pub fn deleted_with(self) -> Option<JobId> {
        match self {
            Self::Step(step) | Self::Approval(step) | Self::Wait(step, _) => Some(step.run.id),
            Self::Plain(_) | Self::Run(_) | Self::Instance(_) | Self::Scan(_) => None,
        }
    }

    /// Returns how it is merged after a split.
    #[must_use]
    pub fn merge_rule(self) -> MergeRule {
        let plain = MergeRule { is_replaced_when_it_ends: false, success_wins: false, can_be_contested: false };
        match self {
            Self::Plain(_) => plain,
            Self::Instance(_) | Self::Scan(_) => MergeRule { is_replaced_when_it_ends: true, ..plain },
            Self::Run(_) => MergeRule { success_wins: true, ..plain },
            Self::Step(_) | Self::Approval(_) | Self::Wait(..) => {
                MergeRule { success_wins: true, can_be_contested: true, ..plain }
            }
        }
    }
}

impl JobSpec {
    /// Returns the source of its alerts.
    #[must_use]
    pub fn reporter(&self) -> Reporter<'_> {
        let role = self.role();
        match role {
            JobRole::Run(_) if self.fields.trial().is_some() => Reporter::Nobody,
            JobRole::Plain(_) | JobRole::Run(_) => match role.scheduled() {
                Some(run) => Reporter::Definition(&run.schedule),
                None => Reporter::Itself,
            },
            JobRole::Step(_) | JobRole::Approval(_) | JobRole::Wait(..) if self.fields.alert().is_some() => {
                Reporter::Itself
            }
            JobRole::Step(_) | JobRole::Approval(_) | JobRole::Wait(..) => Reporter::Run,
            JobRole::Instance(instance) => Reporter::Definition(&instance.service),
            JobRole::Scan(_) => Reporter::Itself,
        }
    }

    /// Returns whether a token with these queues may see and change the job. A token without a list has all queues.
    #[must_use]
    pub fn is_open_to(&self, queues_of_token: &[QueuePattern]) -> bool {
        self.queues().all(|queue| selects(queues_of_token, queue))
    }

    /// Returns its queue and, if it is a run, the queues of its steps. A wait has those of its run, since it stands for other runs.
    pub fn queues(&self) -> impl Iterator<Item = &str> {
        let further_queues = match self.role() {
            JobRole::Run(run) => run.queues_of_steps(),
            JobRole::Plain(_) | JobRole::Step(_) | JobRole::Approval(_) | JobRole::Instance(_) | JobRole::Scan(_) => {
                &[]
            }
            JobRole::Wait(..) => self.fields.hidden::<field::Queues>().map_or(&[][..], Vec::as_slice),
        };

        further_queues.iter().map(QueuePattern::as_str).chain([self.queue.as_str()])
    }
}
