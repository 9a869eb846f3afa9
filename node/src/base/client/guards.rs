//! Puts [guards](relais_protocol::access::guard) into a journal entry, and takes their outcomes out of its result. This happens after
//! the records are split into entries, because a guard covers only records of its own entry.

use relais_protocol::access::guard::Guard;
use relais_protocol::record::{Outcome, Record};

/// Puts a guard before the records of one entry.
pub(super) fn guard_all(guard: &Guard, mut records: Vec<Record>) -> Vec<Record> {
    if !guard.premises.is_empty() {
        records.insert(0, Record::Guard(Box::new(guard.clone()), records.len() as u32));
    }
    records
}

/// Returns one entry for the records of several requests. Neighbours with equal guards share one.
pub(super) fn guard_each(requests: &[(Guard, Record)]) -> Vec<Record> {
    let mut entry = Vec::with_capacity(requests.len() + 1);
    for alike in requests.chunk_by(|(one, _), (other, _)| one == other) {
        let (guard, _) = &alike[0];
        entry.extend(guard_all(guard, alike.iter().map(|(_, record)| record.clone()).collect()));
    }
    entry
}

/// Leaves one outcome for each record that the caller has proposed.
pub(super) fn remove_outcomes(entry: &[Record], outcomes: &mut Vec<Outcome>) {
    let mut records = entry.iter();
    outcomes.retain(|_| !records.next().is_some_and(Record::is_guard));
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::access::guard::Premise;
    use relais_protocol::ids::NodeId;

    #[test]
    fn each_request_of_a_shared_entry_keeps_its_guard_and_its_outcome() {
        let of_token = |id| Guard { premises: vec![Premise::TokenValid(id)], request: None };
        let guard = |id, count| Record::Guard(Box::new(of_token(id)), count);
        let requests = [of_token(1), of_token(1), Guard::default(), of_token(2)].map(|guard| (guard, Record::Tick));
        let entry = guard_each(&requests);
        assert_eq!(entry, [guard(1, 2), Record::Tick, Record::Tick, Record::Tick, guard(2, 1), Record::Tick]);

        let numbered = |position| Outcome::Joined { node: NodeId(position) };
        let mut outcomes: Vec<Outcome> = (0..6).map(numbered).collect();
        remove_outcomes(&entry, &mut outcomes);
        assert_eq!(outcomes, [1, 2, 3, 5].map(numbered));
    }
}
