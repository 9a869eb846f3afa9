//! After a batch with several proposals, the next one gathers records.

use super::*;

/// Proposes one record for each of `callers`, and returns the batches that this has caused.
fn propose(fixture: &mut Fixture, callers: u64) -> Vec<Batch> {
    let inputs = (0..callers).map(|caller| Input::Propose(Ticket(10 + caller), vec![Record::Tick]));
    inputs.flat_map(|input| batches_after(fixture, input)).collect()
}

fn batches_after(fixture: &mut Fixture, input: Input) -> Vec<Batch> {
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, input);
    effects
        .into_iter()
        .filter_map(|effect| if let Effect::Propose(batch) = effect { Some(batch) } else { None })
        .collect()
}

/// Returns a dispatcher that has just committed one batch with the proposals of `callers`.
fn after_batch_of(callers: u64) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.input(Input::Tick);
    // The first proposal goes alone, and the others collect behind it.
    let mut batches = propose(&mut fixture, 1 + callers);
    for size in [1, callers as usize] {
        assert_eq!(sizes(&batches), [size]);
        let committed = fixture.commit(batches.remove(0));
        batches = batches_after(&mut fixture, Input::Committed(committed));
    }
    assert_eq!(batches, []);
    fixture
}

fn sizes(batches: &[Batch]) -> Vec<usize> {
    batches.iter().map(|batch| batch.records.len()).collect()
}

#[test]
fn a_few_callers_never_wait() {
    let mut fixture = after_batch_of(3);
    assert!(!fixture.core.batches.is_gathering());
    assert_eq!(sizes(&propose(&mut fixture, 1)), [1]);
}

#[test]
fn the_next_batch_waits_until_it_is_as_large() {
    let mut fixture = after_batch_of(6);
    assert!(propose(&mut fixture, 5).is_empty() && fixture.core.batches.is_gathering());
    assert_eq!(sizes(&propose(&mut fixture, 1)), [6]);
    assert!(!fixture.core.batches.is_gathering());
}

#[test]
fn a_tick_ends_the_wait() {
    let mut fixture = after_batch_of(6);
    assert_eq!(propose(&mut fixture, 2), []);
    assert_eq!(sizes(&batches_after(&mut fixture, Input::Tick)), [2]);

    let mut fixture = after_batch_of(6);
    assert_eq!(batches_after(&mut fixture, Input::Tick), []);
    assert_eq!(sizes(&propose(&mut fixture, 1)), [1]);
}
