//! Merges of the two sides of a split.

use super::join_laws::{split_histories, steps};
use super::reload::tables;
use super::*;
use crate::ledger::jobs::Key;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::cluster::history::{Side, Stamp, common_point};
use relais_protocol::cluster::merge::{MERGE_ROWS_MAX, Merge, MergeCursor, MergeRow, Merged};
use relais_protocol::jobs::job::Job;
use std::collections::BTreeSet;

/// The part of a job that does not depend on the direction of a merge.
type Face = (StateName, Vec<(Fence, Option<AttemptOutcome>)>, Vec<(u16, StateName, Option<Fence>)>, String);

fn visible_job(job: &Job) -> Face {
    let attempts = job.attempts.iter().map(|a| (a.fence, a.end.as_ref().map(|end| end.outcome))).collect();
    let all = job.endings.iter().cloned().chain(job.ending());
    let mut endings: Vec<_> = all.map(|ending| (ending.rerun, ending.state, ending.fence)).collect();
    endings.sort_unstable();
    let rest = (
        job.rerun,
        job.alias_of,
        job.replaced_by,
        job.failures,
        job.losses,
        job.cancel.is_some(),
        job.duplicate_executions(),
    );
    (job.state.name(), attempts, endings, format!("{rest:?}"))
}

impl Fixture {
    fn exported(&self, since: Stamp) -> Vec<Vec<MergeRow>> {
        self.exported_by(since, MERGE_ROWS_MAX)
    }

    /// Returns all rows that changed since then, in chunks with this number of rows.
    pub(super) fn exported_by(&self, since: Stamp, most: usize) -> Vec<Vec<MergeRow>> {
        let (mut chunks, mut from) = (Vec::new(), None::<MergeCursor>);
        loop {
            let chunk = self.ledger.export_chunk(since, from.as_ref(), most);
            chunks.push(chunk.rows);
            from = chunk.next;
            if from.is_none() {
                return chunks;
            }
        }
    }

    pub(super) fn merge_with(&mut self, other: &Fixture) -> Merged {
        let (ours, theirs) = (self.ledger.lineage(), other.ledger.lineage());
        let since = common_point((ours, self.ledger.applied()), (theirs, other.ledger.applied()));
        let chunks = other.exported(since);
        let (mut sum, count, from) = (Merged::default(), chunks.len(), other.ledger.dispatcher_term());
        for (number, rows) in chunks.into_iter().enumerate() {
            let merge = Merge { from, since, rows, last: number + 1 == count, now: other.ledger.now() };
            let Outcome::Merged(merged) = self.apply(Record::Merge(Box::new(merge))) else { panic!("not merged") };
            sum.jobs += merged.jobs;
            sum.duplicates += merged.duplicates;
            sum.aliases += merged.aliases;
            sum.conflicts += merged.conflicts;
        }
        sum
    }

    /// Brings both sides to the same time without placing jobs.
    fn settle_at(&mut self, now: u64) {
        self.now = now;
        for node in [1, 2] {
            self.apply(Record::Drain { node: NodeId(node), on: true });
        }
        self.apply(Record::Tick);
    }

    fn visible_state(&self) -> BTreeMap<JobId, Face> {
        self.jobs().iter().map(|job| (job.id, visible_job(job))).collect()
    }

    fn small_rows(&self) -> String {
        let nodes: Vec<_> = self.ledger.nodes().map(|row| (row.id, row.incarnation, row.draining)).collect();
        let tokens: Vec<_> = self.ledger.tokens().map(|token| (token.id, &token.name)).collect();
        let trail: Vec<_> = self.ledger.audit_entries(None, 99).iter().map(|row| (row.entry.id, row.count)).collect();
        let settings: Vec<_> = self.ledger.setting_rows().map(|row| (&row.key, &row.value)).collect();
        // The key of a deleted job is free, even if its row still exists.
        let holder = |key| {
            self.ledger.idempotency_key_row(Key::Text(&format!("k{key}"))).filter(|row| !self.ledger.is_key_free(row))
        };
        let keys: Vec<_> = (0..4).map(|key| holder(key).map(|row| row.job)).collect();
        let queues: Vec<_> = self.ledger.queue_rows().map(|row| (&row.name, &row.config, row.paused)).collect();
        let unique: Vec<_> =
            (0..2).map(|key| self.ledger.unique_holder(&format!("u{key}")).map(|job| job.id)).collect();
        let (schedules, groups) =
            (super::schedules::visible_state(&self.ledger), super::groups::visible_state(&self.ledger));
        format!("{nodes:?} {tokens:?} {trail:?} {settings:?} {keys:?} {queues:?} {unique:?} {schedules:?} {groups}")
    }
}

#[test]
fn a_group_that_one_side_has_removed_and_the_other_has_retried_comes_back_whole() {
    // The last two steps submit a group of one job and cancel it. Then one side deletes that job, and the other retries it.
    let past = [(23, 1, 0), (13, 0, 2), (23, 4, 0), (27, 4, 3)];
    let [mut remover, retrier] = split_histories(&past, [&[(28, 0, 2)], &[(28, 4, 0)]]);
    assert_eq!([&remover, &retrier].map(|side| side.ledger.groups().count()), [1, 2]);
    remover.take_over(1, 101, Side::Odd, 0);
    remover.merge_with(&retrier);
    assert_eq!(remover.ledger.groups().filter_map(|id| remover.ledger.group(id)).count(), 2);
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn merges_give_the_same_result_in_both_directions(past in steps(24), one in steps(30), two in steps(30)) {
        let [mut a, mut b] = split_histories(&past, [&one, &two]);
        let now = a.now.max(b.now) + 60_000;
        let known: BTreeSet<JobId> = a.jobs().iter().chain(&b.jobs()).map(|job| job.id).collect();
        a.settle_at(now);
        b.settle_at(now);
        let [mut c, mut d] = split_histories(&past, [&one, &two]);
        c.settle_at(now);
        d.settle_at(now);
        let tombstone = |id: &JobId| c.ledger.tombstones.has_job(*id, 0) || d.ledger.tombstones.has_job(*id, 0);
        let tombstone: BTreeSet<JobId> = known.iter().copied().filter(tombstone).collect();
        // Only the side with the higher generation can merge, so each side gets it once.
        a.take_over(1, 101, Side::Odd, 0);
        b.merge_with(&c);
        d.take_over(2, 100, Side::Even, 0);
        a.merge_with(&d);
        prop_assert_eq!(a.visible_state(), b.visible_state());
        prop_assert_eq!(a.small_rows(), b.small_rows());
        let kept: BTreeSet<JobId> = a.visible_state().into_keys().collect();
        prop_assert!(known.iter().all(|id| kept.contains(id) || tombstone.contains(id)), "a job is dropped");
        let before = (a.visible_state(), a.small_rows(), a.ledger.dispatcher_term());
        prop_assert_eq!(a.merge_with(&d), Merged::default(), "a second merge changes nothing");
        prop_assert_eq!((a.visible_state(), a.small_rows(), a.ledger.dispatcher_term()), before);
        prop_assert!(!a.ledger.is_merge_pending());
        prop_assert!(a.ledger.dispatcher_term().epoch > d.ledger.dispatcher_term().epoch);
    }

    #[test]
    fn merged_replicas_agree_after_a_restart(
        past in steps(16), one in steps(20), two in steps(20),
    ) {
        let [_, other] = split_histories(&past, [&one, &two]);
        let [mut a, _] = split_histories(&past, [&one, &two]);
        a.take_over(1, 101, Side::Odd, 0);
        a.merge_with(&other);
        let rows = Arc::new(MemoryRows::default());
        rows.keep(&a.ledger.drain_changes());
        let mut again = Ledger::load(rows, a.ledger.applied()).unwrap();
        again.check_invariants().unwrap();
        prop_assert_eq!(tables(&again), tables(&a.ledger));
        let tick = a.batch(vec![Record::Tick]);
        again.apply_batch(Index(a.index + 1), tick);
        a.apply(Record::Tick);
        prop_assert_eq!(again.digest(), a.ledger.digest());
    }

    #[test]
    fn epochs_are_unique_across_splits(moves in proptest::collection::vec((0u8..6, 0usize..2), 1..40)) {
        use relais_protocol::cluster::history::TakeoverCause;
        use relais_protocol::ids::{Epoch, Generation};
        // For each side: generation, epoch, and the epochs that it may use. The sides are together while `parted` is
        // false.
        let mut sides = [(Generation(0), Epoch(1), Side::Both); 2];
        let (mut parted, mut seen) = (false, BTreeSet::from([Epoch(1)]));
        for (kind, who) in moves {
            let own = if who == 0 { Side::Odd } else { Side::Even };
            let before = sides[who];
            let forks = |cause: TakeoverCause| {
                let generation = before.0.after(cause, own);
                (generation, before.1.after(cause).next(own), own)
            };
            let after = match kind {
                0..=2 if !parted || before.2 != Side::Both => (before.0, before.1.next(before.2), before.2),
                3 => forks(TakeoverCause::Takeover),
                4 => forks(TakeoverCause::Recovery),
                5 if parted => {
                    let winner = usize::from(sides[1].0 > sides[0].0);
                    let (generation, epoch, side) = sides[winner];
                    parted = false;
                    sides = [(generation, epoch.max(sides[1 - winner].1).next(side), Side::Both); 2];
                    prop_assert!(seen.insert(sides[0].1), "a heal took {:?} again", sides[0].1);
                    continue;
                }
                _ => continue,
            };
            prop_assert!(after.1 > before.1);
            prop_assert!(seen.insert(after.1), "{:?} is taken again by side {who}", after.1);
            parted |= kind >= 3;
            sides[who] = after;
            if !parted {
                sides[1 - who] = after;
            }
        }
    }
}

/// The two sides of a pair, right after a split. The second one wins.
pub(super) fn split_pair(past: impl Fn(&mut Fixture)) -> [Fixture; 2] {
    [1u32, 2].map(|node| {
        let mut fixture = Fixture::pair();
        past(&mut fixture);
        let common = fixture.index;
        let side = if node == 1 { Side::Odd } else { Side::Even };
        fixture.take_over(node, u64::from(node), side, common);
        fixture
    })
}

/// Runs both sides of a split pair. Returns the winner after the merge.
fn split(past: impl Fn(&mut Fixture), one: impl Fn(&mut Fixture), two: impl Fn(&mut Fixture)) -> (Fixture, Merged) {
    let mut made = split_pair(past);
    one(&mut made[0]);
    two(&mut made[1]);
    let [loser, mut winner] = made;
    winner.now = winner.now.max(loser.now);
    let merged = winner.merge_with(&loser);
    (winner, merged)
}

fn keyed(key: &str) -> JobOptions {
    JobOptions { idempotency_key: Some(key.into()), ..JobOptions::default() }
}

#[test]
fn a_success_beats_an_earlier_failure() {
    let ends = |fixture: &mut Fixture, outcome| {
        fixture.give_up(1);
        let fence = fixture.fence(1);
        assert_eq!(fixture.apply(finish(1, fence, outcome)), Outcome::Done);
    };
    let (winner, merged) = split(
        |fixture| drop(fixture.apply(submit(1, JobOptions::default()))),
        |fixture| ends(fixture, AttemptOutcome::Failed),
        |fixture| ends(fixture, AttemptOutcome::Succeeded),
    );
    let job = winner.ledger.job(JobId(1)).unwrap();
    assert_eq!((job.state.name(), job.attempts.len()), (StateName::Succeeded, 3), "lost, and one on each side");
    assert_eq!((job.duplicate_executions(), merged.duplicates), (1, 1));
    assert_eq!(job.endings[0].state, StateName::Failed);
}

#[test]
fn jobs_with_the_same_key_become_aliases() {
    let (mut winner, merged) = split(
        |fixture| drop((0..4).map(|n| fixture.apply(submit(100 + n, JobOptions::default()))).collect::<Vec<_>>()),
        |fixture| drop(fixture.apply(submit(1, keyed("k")))),
        |fixture| drop(fixture.apply(submit(2, keyed("k")))),
    );
    let (first, second) = (winner.ledger.job(JobId(1)).unwrap(), winner.ledger.job(JobId(2)).unwrap());
    assert_eq!((first.state.name(), first.alias_of), (StateName::Queued, None), "generation 1 comes before 2");
    assert_eq!((second.state.name(), second.alias_of), (StateName::Cancelled, Some(JobId(1))));
    assert!(second.error.unwrap().message.text().contains(&JobId(1).to_string()));
    assert_eq!(merged.aliases, 1);
    let again = winner.apply(submit(3, keyed("k")));
    assert!(matches!(again, Outcome::Submitted { id: JobId(1), deduplicated: true, .. }));
}

#[test]
fn keys_of_deleted_jobs_are_free() {
    let past = |fixture: &mut Fixture| {
        fixture.apply(submit(1, keyed("k")));
        let fence = fixture.fence(1);
        fixture.apply(finish(1, fence, AttemptOutcome::Succeeded));
    };
    let again = |fixture: &mut Fixture| {
        fixture.apply(Record::Delete { job: JobId(1) });
        fixture.apply(submit(2, keyed("k")));
    };
    let idle = |fixture: &mut Fixture| drop(fixture.apply(Record::Tick));
    for (winner, merged) in [split(past, again, idle), split(past, idle, again)] {
        assert_eq!((winner.ledger.job(JobId(1)), winner.ledger.job(JobId(2)).unwrap().alias_of), (None, None));
        assert_eq!(merged.aliases, 0);
    }
}

#[test]
fn deletions_cancellations_and_revocations_survive_a_merge() {
    let token = |id| {
        Record::TokenCreated(Box::new(Token {
            id,
            name: "t".into(),
            role: TokenRole::Read,
            hash: [1; 32],
            created_at: UnixMs(1),
            expires_at: None,
            fields: Default::default(),
        }))
    };
    let past = |fixture: &mut Fixture| {
        for id in 1..=6 {
            fixture.apply(submit(id, JobOptions::default()));
        }
        fixture.apply(token(7));
        let fence = fixture.fence(1);
        fixture.apply(finish(1, fence, AttemptOutcome::Succeeded));
    };
    let one = |fixture: &mut Fixture| {
        fixture.apply(Record::Delete { job: JobId(1) });
        fixture.apply(Record::Cancel { job: JobId(6), reason: "not any more".into() });
        fixture.apply(Record::Cancel { job: JobId(2), reason: "nor that".into() });
        fixture.apply(Record::TokenRevoked { id: 7 });
    };
    let (winner, _) = split(past, one, |fixture| drop(fixture.apply(Record::Tick)));
    assert_eq!(winner.ledger.job(JobId(1)), None);
    assert_eq!(winner.state(6), StateName::Cancelled);
    assert!(winner.ledger.is_cancel_requested(JobId(2)), "it runs, and is to be stopped");
    assert_eq!(winner.ledger.tokens().count(), 0);
    let (winner, _) = split(past, |fixture| drop(fixture.apply(Record::Tick)), one);
    assert_eq!(winner.ledger.job(JobId(1)), None, "what the winner deleted does not come back");
}

#[test]
fn retries_survive_a_merge() {
    let past = |fixture: &mut Fixture| {
        fixture.apply(submit(1, JobOptions::default()));
        let fence = fixture.fence(1);
        fixture.apply(finish(1, fence, AttemptOutcome::Failed));
    };
    let (winner, _) = split(
        past,
        |fixture| drop(fixture.apply(Record::retry(JobId(1)))),
        |fixture| {
            fixture.apply(Record::Delete { job: JobId(1) });
        },
    );
    assert_eq!(winner.state(1), StateName::Running, "a later life outlives the tombstone of an earlier one");
}

#[test]
fn attempts_with_a_lower_fencing_token_are_superseded() {
    let once = |fixture: &mut Fixture| drop(fixture.apply(submit(1, JobOptions::default())));
    let twice = |fixture: &mut Fixture| {
        fixture.apply(submit(1, JobOptions::default()));
        let fence = fixture.fence(1);
        fixture.apply(finish(1, fence, AttemptOutcome::Failed));
        fixture.apply(Record::retry(JobId(1)));
    };
    for winner in [split(|_| {}, once, twice).0, split(|_| {}, twice, once).0] {
        let job = winner.ledger.job(JobId(1)).unwrap();
        let newest = job.attempts.iter().map(|attempt| attempt.fence).max();
        let runs = job.attempts.iter().filter(|attempt| attempt.end.is_none()).map(|attempt| attempt.fence);
        let runs: Vec<Fence> = runs.collect();
        assert_eq!(job.rerun, 1, "the wish to run again stands");
        assert!(runs.is_empty() || runs == newest.into_iter().collect::<Vec<_>>(), "{:?}", job.attempts);
    }
}

#[test]
fn running_attempts_continue_after_a_merge() {
    let (mut winner, _) = split(
        |_| {},
        |fixture| {
            for _ in 0..20 {
                fixture.apply(Record::Promote { node: NodeId(1), incarnation: Incarnation(1) });
            }
            fixture.give_up(2);
            fixture.apply(submit(1, JobOptions::default()));
        },
        |fixture| {
            fixture.give_up(1);
        },
    );
    let before = winner.fence(1);
    assert_eq!((winner.state(1), winner.ledger.running_on(NodeId(1)).count()), (StateName::Running, 1));
    assert!(winner.ledger.dispatcher_term().epoch > before.epoch());
    winner.apply(finish(1, before, AttemptOutcome::Failed));
    winner.apply(Record::retry(JobId(1)));
    winner.apply(up(2, 1, 2));
    assert!(winner.fence(1) > before);
}

#[test]
fn nodes_with_the_same_name_are_renamed() {
    let join = |fixture: &mut Fixture, key: u8| {
        let token = Token {
            id: 1,
            name: "join".into(),
            role: TokenRole::Join,
            hash: [9; 32],
            created_at: UnixMs(1),
            expires_at: None,
            fields: Default::default(),
        };
        fixture.apply(Record::TokenCreated(Box::new(token)));
        let join =
            Box::new(relais_protocol::record::Join { name: "third".into(), secret_hash: [9; 32], key_hash: [key; 32] });
        fixture.apply(Record::Join(join));
    };
    let (winner, merged) = split(|_| {}, |fixture| join(fixture, 1), |fixture| join(fixture, 2));
    let names: Vec<&str> = winner.ledger.nodes().map(|row| row.name.as_str()).collect();
    assert_eq!(names, ["n1", "n2", "third", "third-4"]);
    assert!(merged.conflicts >= 1);
}

#[test]
fn exports_are_chunked_and_higher_generations_are_refused() {
    let (mut winner, merged) = split(
        |_| {},
        |fixture| {
            for half in 0..2 {
                let jobs = (0..600).map(|n| submit(half * 1_000 + n, JobOptions::default()));
                fixture.index += 1;
                fixture.ledger.apply_batch(Index(fixture.index), fixture.batch(jobs.collect()));
            }
            assert!(fixture.exported((Generation(0), Index(3))).len() > 2);
        },
        |_| {},
    );
    assert_eq!(merged.jobs, 1_200);
    let from = DispatcherTerm { generation: Generation(99), epoch: winner.ledger.dispatcher_term().epoch };
    let stale = Merge { from, since: (Generation(0), Index(0)), rows: Vec::new(), last: true, now: UnixMs(0) };
    assert_eq!(winner.apply(Record::Merge(Box::new(stale))), Outcome::Refused(Refusal::StaleTerm));
}

#[test]
fn a_side_that_has_not_heard_of_the_merge_repeats_no_epoch() {
    let [left_behind, mut winner] = split_pair(|_| {});
    winner.merge_with(&left_behind);
    let (mut sides, mut epochs) = ([left_behind, winner], BTreeSet::new());
    for restart in 2..6 {
        for (node, side) in (1..).zip(&mut sides) {
            side.apply(Record::Promote { node: NodeId(node), incarnation: Incarnation(restart) });
            assert!(epochs.insert(side.ledger.dispatcher_term().epoch), "node {node} repeats one of {epochs:?}");
        }
    }
}
