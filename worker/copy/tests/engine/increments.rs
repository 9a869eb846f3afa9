//! The runs of a schedule with `last_success` copy each file once.

use crate::random_trees::Dice;
use crate::run::{Copy, Folder, THEN};
use relais_protocol::time::UnixMs;

/// Keeps the state between runs, as the node does.
#[derive(Default)]
struct Schedule {
    last_success: Option<UnixMs>,
    seen: String,
}

impl Schedule {
    /// Copies to a new folder, as with `{time}` in the target's path. Returns the files that have arrived.
    fn run(&mut self, source: &Folder, now: u64, edit: impl FnOnce(Copy) -> Copy) -> Vec<String> {
        let target = Folder::new();
        let mut copy = edit(Copy::new(&source.end(), &target.end()).set("from.modified.since", "last_success"));
        (copy.task.submitted_at, copy.task.last_success) = (UnixMs(now * 1_000), self.last_success);
        copy.task.seen = Some(self.seen.clone());
        if copy.run().code == Some(0) {
            self.last_success = Some(copy.task.submitted_at);
        }
        if copy.files.join("seen").exists() {
            self.seen = copy.files.read("seen");
        }
        target.names()
    }
}

#[test]
fn files_with_any_time_arrive_once_while_runs_fail_and_are_edited() {
    for seed in 0..4 {
        let (mut dice, source, mut schedule, mut arrived) =
            (Dice(seed), Folder::new(), Schedule::default(), Vec::new());
        for now in (0..12).map(|run| THEN + run * 100) {
            for number in 0..dice.below(4) {
                let name = format!("{now}-{number}.{}", dice.pick(&["csv", "txt"]));
                source.write(&name, "", dice.pick(&[now, now - 70, now - 100_000, 4_000_000_000]));
            }
            arrived.extend(match dice.below(6) {
                0 => {
                    source.write("bad\n", "", now);
                    let names = schedule.run(&source, now, |copy| copy);
                    std::fs::remove_file(source.join("bad\n")).unwrap();
                    names
                }
                // The share is not mounted.
                1 => schedule.run(&Folder::new(), now, |copy| copy),
                2 => schedule.run(&source, now, |copy| copy.set("from.modified.until", "5m")),
                3 => schedule.run(&source, now, |copy| copy.set("from.include", ["*.csv"])),
                _ => schedule.run(&source, now, |copy| copy),
            });
        }
        arrived.extend(schedule.run(&source, THEN + 10_000, |copy| copy));
        arrived.sort();
        assert_eq!(arrived, source.names(), "seed {seed}");
    }
}

#[test]
fn the_files_of_runs_that_knew_only_times_are_not_copied_again() {
    let (source, mut schedule) =
        (Folder::new(), Schedule { last_success: Some(UnixMs(THEN * 1_000)), seen: String::new() });
    source.write("old", "", THEN - 100);
    source.write("new", "", THEN + 10);
    assert_eq!(schedule.run(&source, THEN + 100, |copy| copy), ["new"]);
    source.write("late", "", THEN - 100);
    assert_eq!(schedule.run(&source, THEN + 200, |copy| copy), ["late"]);
}
