//! Commits the ends of many leases, in one record if it can.

use crate::Api;
use crate::commit::{commit_all, only_outcome, unexpected_reply};
use crate::http::problem::Problem;
use relais_protocol::codec;
use relais_protocol::record::{BATCH_BYTES_MAX, Outcome, Record, Refusal};

/// Returns the outcome that each record would have on its own.
pub(super) async fn commit(api: &Api, records: Vec<Record>) -> Result<Vec<Outcome>, Problem> {
    if records.is_empty() {
        return Ok(Vec::new());
    }
    if !can_be_joined(&records) {
        return Ok(commit_all(api, records).await?.outcomes.each);
    }

    let mut ends = Vec::with_capacity(records.len());
    for record in records {
        if let Record::LeaseEnd(end) = record {
            ends.push(*end);
        }
    }

    let committed = commit_all(api, vec![Record::LeaseEnds(ends)]).await?;
    let (Outcome::LeasesEnded(states), _) = only_outcome(committed)? else { return Err(unexpected_reply()) };
    Ok(states
        .into_iter()
        .map(|state| state.map_or(Outcome::Refused(Refusal::LeaseOver), Outcome::LeaseEnded))
        .collect())
}

fn can_be_joined(records: &[Record]) -> bool {
    records.len() > 1
        && records.iter().all(|record| matches!(record, Record::LeaseEnd(_)))
        && codec::encoded_len(records) <= BATCH_BYTES_MAX
}
