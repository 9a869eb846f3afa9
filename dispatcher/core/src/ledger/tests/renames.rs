//! A renamed schedule keeps its runs and alerts, also across a restart and a split.

use super::merge::split_pair;
use super::schedules::{name, set};
use super::*;
use AttemptOutcome::{Failed, Succeeded};
use relais_protocol::alerts::alert::Subject;
use relais_protocol::schedules::schedule::Overlap;

impl Fixture {
    fn rename(&mut self, from: &str, to: &str) -> Outcome {
        self.apply(Record::ScheduleRenamed { from: name(from), to: name(to) })
    }

    fn schedule_names(&self) -> Vec<Vec<&str>> {
        self.ledger.schedules().map(|(row, _)| row.names().collect()).collect()
    }
}

#[test]
fn waiting_runs_and_alerts_follow_a_rename() {
    let mut fixture = Fixture::with_channel();
    fixture.schedule(Overlap::Queue, |_| {});
    assert_eq!(fixture.run(Failed), ["schedule s failed"]);
    let key = fixture.ledger.alerts().next().unwrap().key();
    let [active, waiting] = [fixture.fire(), fixture.fire()];

    assert_eq!([fixture.rename("s", "t"), fixture.rename("s", "t")], [Outcome::Done, Outcome::Done]);
    fixture.restart();
    assert_eq!(fixture.ledger.open_alerts_of(&Subject::Schedule("t".into())).count(), 1);
    assert_eq!(fixture.state(waiting), StateName::Blocked);

    fixture.now += 60_000;
    fixture.end(active, Succeeded);
    assert_eq!(fixture.state(waiting), StateName::Running);
    let recovery = fixture.messages().remove(0);
    assert_eq!((recovery.summary(), recovery.contents.resolved_keys), ("schedule t recovered".to_owned(), vec![key]));
}

#[test]
fn a_former_name_is_taken_until_its_schedule_is_deleted() {
    let mut fixture = Fixture::new(1);
    for one in ["a", "other"] {
        fixture.apply(set(one, "* * * * * *", Overlap::Allow));
    }
    fixture.rename("a", "b");
    let refused = Outcome::Refused(Refusal::PremiseChanged);
    assert_eq!(fixture.apply(set("a", "* * * * * *", Overlap::Allow)), refused);
    assert_eq!(fixture.rename("other", "a"), refused);
    assert_eq!(fixture.apply(Record::ScheduleRemoved(name("a"))), Outcome::Refused(Refusal::NoSuchSchedule));

    assert_eq!(fixture.rename("b", "a"), Outcome::Done);
    assert_eq!((fixture.ledger.current_name("b"), fixture.ledger.first_name("b")), ("a", "a"));
    fixture.apply(Record::ScheduleRemoved(name("a")));
    assert_eq!(fixture.apply(set("b", "* * * * * *", Overlap::Allow)), Outcome::Done);
    assert_eq!(fixture.schedule_names(), [["b"], ["other"]]);
}

#[test]
fn a_rename_on_either_side_of_a_split_leaves_one_schedule() {
    for renaming_side in 0..2 {
        let mut sides = split_pair(|fixture| fixture.schedule(Overlap::Allow, |_| {}));
        sides[renaming_side].rename("s", "t");
        sides[1 - renaming_side].fire();

        let [loser, mut winner] = sides;
        winner.now = winner.now.max(loser.now);
        winner.merge_with(&loser);
        winner.restart();
        assert_eq!(winner.schedule_names(), [["t", "s"]]);
        assert_eq!(winner.ledger.schedule(&name("t")).unwrap().1.counts.fired, 1);
    }
}
