//! Secrets in submitted jobs: has their use [authorized](access) by a current ledger, and seals the private values before the
//! journal gets them.

use crate::Api;
use crate::commit::unexpected_reply;
use crate::http::problem::Problem;
use crate::http::request::Caller;
use crate::queue_access::check_sql;
use crate::read::{self, Freshness};
use relais_protocol::access::secret::SealedFor;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::message::{Call, Reply};
use relais_protocol::queues::confinement::named_user;
use relais_protocol::record::Record;
use relais_spec::{Cause, SpecError, access};

/// How many unknown names of a request are compared with the known ones.
const UNKNOWN_NAMES_MAX: usize = 10;

/// Authorizes the jobs of one request.
#[derive(Default)]
pub(crate) struct Authorizer {
    freshness: Option<Freshness>,
    unknown_names: usize,
}

impl Authorizer {
    /// Refuses a job that may not use what it names. The first job that names anything waits until the ledger is current.
    pub(crate) async fn check(&mut self, api: &Api, caller: &Caller, spec: &mut JobSpec) -> Result<(), Problem> {
        let names_user = spec.with_follow_up().any(|job| named_user(&job.kind, &job.payload).is_some());
        let needs_check = access::names_any(spec) || (names_user && api.backend.has_ledger());
        if !needs_check {
            return Ok(());
        }
        let freshness = match self.freshness {
            Some(freshness) => freshness,
            None => *self.freshness.insert(read::refresh(api, false).await),
        };
        let hints = if self.unknown_names < UNKNOWN_NAMES_MAX { caller.hints() } else { access::Hints::None };
        let authorized = access::authorize(&api.backend.ledger(), spec, hints);
        match authorized {
            Err(error @ SpecError::Fields(Cause::Missing, _)) => {
                self.unknown_names += 1;
                Err(freshness.not_found(error.into()))
            }
            Err(error) => Err(error.into()),
            Ok(()) => check_sql(api, caller, spec, &access::Planned::new()),
        }
    }
}

/// Seals the private values of all new jobs.
pub(crate) async fn seal(api: &Api, records: &mut [Record]) -> Result<(), Problem> {
    let mut values = Vec::new();
    let mut collect = |value| {
        values.push(value);
        None
    };
    records.iter_mut().filter_map(Record::new_job_mut).for_each(|spec| spec.seal(&mut collect));
    if values.is_empty() {
        return Ok(());
    }
    let count = values.len();
    let mut sealed = match api.backend.ask_dispatcher(Call::Seal(SealedFor::Job, values)).await? {
        Reply::Sealed(sealed) if sealed.len() == count => sealed.into_iter(),
        _ => return Err(unexpected_reply()),
    };
    records.iter_mut().filter_map(Record::new_job_mut).for_each(|spec| spec.seal(&mut |_| sealed.next()));
    Ok(())
}
