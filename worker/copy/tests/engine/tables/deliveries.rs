//! A load recognises files that are sent again, extended or archived.

use super::increments::{Schedule, load};
use crate::random_trees::Dice;
use crate::run::{Copy, Ended, Folder, THEN};
use crate::servers::databases::{Database, all, sqlite};

/// A supplier's folder, and the schedule that loads it into the table `t`.
struct Intake {
    database: Database,
    folder: Folder,
    schedule: Schedule,
    now: u64,
}

impl Intake {
    fn new(database: Database, columns: &str) -> Self {
        database.sql(&format!("CREATE TABLE t ({columns})"));
        Self { database, folder: Folder::new(), schedule: Schedule::default(), now: THEN }
    }

    fn deliver(&mut self, name: &str, text: &str) {
        self.now += 100;
        self.folder.write(name, text, self.now);
    }

    fn archive(&self, name: &str, folder: &str) {
        std::fs::create_dir_all(self.folder.join(folder)).unwrap();
        std::fs::rename(self.folder.join(name), self.folder.join(folder).join(name)).unwrap();
    }

    fn run_with(&mut self, change: impl FnOnce(Copy) -> Copy) -> Ended {
        self.now += 100;
        self.schedule.run(change(load(&self.database, &self.folder)), self.now)
    }

    fn run(&mut self) -> Ended {
        self.run_with(|copy| copy)
    }

    fn ids(&self) -> String {
        self.database.sql("SELECT id FROM t ORDER BY id").replace('\n', " ")
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn rows_arrive_once_while_files_are_resent_extended_replaced_and_archived() {
    for (seed, database) in (1..).zip(all()) {
        let (mut dice, mut intake) = (Dice(seed), Intake::new(database, "id int"));
        let (mut latest, mut count) = ([const { String::new() }; 3], 0);
        for round in 0..30 {
            let slot = dice.below(3) as usize;
            let (name, text) = (format!("{slot}.csv"), &mut latest[slot]);
            let action = if text.is_empty() { "replace" } else { dice.pick(&["replace", "extend", "resend"]) };
            if action == "replace" {
                "id\n".clone_into(text);
            }
            if action != "resend" {
                count += 1;
                *text += &format!("{count}\n");
            }
            intake.deliver(&name, text);

            if dice.below(4) == 0 {
                intake.deliver("z.csv", "id\nx\n");
                assert_ne!(intake.run().code, Some(0));
                std::fs::remove_file(intake.folder.join("z.csv")).unwrap();
            }
            let before = intake.schedule.last_success.clone();
            intake.run().ok();
            // The node may lose the result of a run that has committed.
            if dice.below(4) == 0 {
                intake.schedule.last_success = before;
            }
            if dice.below(3) == 0 {
                intake.archive(&name, &format!("archive/{round}"));
            }
        }
        intake.run().ok();
        let expected: Vec<String> = (1..=count).map(|id| id.to_string()).collect();
        assert_eq!(intake.ids(), expected.join(" "), "seed {seed}");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn an_archived_file_does_not_undo_a_newer_one_but_a_new_delivery_may_return_to_old_values() {
    let mut intake = Intake::new(sqlite(), "id int PRIMARY KEY, price int");
    let upsert = |intake: &mut Intake| {
        let ended = intake.run_with(|copy| copy.set("to.upsert", ["id"])).ok();
        (intake.database.sql("SELECT price FROM t"), ended.paths("already_loaded"))
    };
    intake.deliver("prices.csv", "id,price\n1,10\n");
    upsert(&mut intake);
    intake.archive("prices.csv", "_held");
    intake.deliver("prices.csv", "id,price\n1,12\n");
    upsert(&mut intake);

    std::fs::rename(intake.folder.join("_held"), intake.folder.join("archive")).unwrap();
    assert_eq!(upsert(&mut intake), ("12".to_owned(), vec!["archive/prices.csv".to_owned()]));
    intake.deliver("prices.csv", "id,price\n1,10\n");
    assert_eq!(upsert(&mut intake), ("10".to_owned(), Vec::new()));
}

#[test]
#[ignore = "needs sqlite3"]
fn equal_contents_are_loaded_under_another_name_or_partition() {
    let mut intake = Intake::new(sqlite(), "id int, shop text");
    for name in ["a.csv", "b.csv", "shop=north/a.csv", "shop=south/a.csv"] {
        intake.deliver(name, "id\n1\n");
    }
    assert_eq!(intake.run().ok().count("copied"), 4);
    assert_eq!(intake.ids(), "1 1 1 1");
}

#[test]
#[ignore = "needs sqlite3"]
fn directories_that_share_a_file_name_are_each_recognised() {
    let mut intake = Intake::new(sqlite(), "id int");
    for _ in 0..2 {
        intake.deliver("north/sales.csv", "id\n1\n");
        intake.deliver("south/sales.csv", "id\n2\n");
        intake.run().ok();
        assert_eq!(intake.ids(), "1 2");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn a_growing_file_adds_its_new_rows_unless_a_loaded_row_was_cut_off() {
    let mut intake = Intake::new(sqlite(), "id int, extra int");
    for text in ["", "id\r\n", "id\r\n1", "id\r\n1\r\n2"] {
        intake.deliver("log.csv", text);
        intake.run().ok();
    }
    intake.deliver("log.csv", "id\r\n1\r\n25\r\n");
    intake.run().fails(2, "line 3 was loaded before it was complete");
    assert_eq!(intake.ids(), "1 2");

    std::fs::remove_file(intake.folder.join("log.csv")).unwrap();
    for text in ["{\"id\": 3}\n", "{\"id\": 3}\n{\"extra\": 0, \"id\": 4}\n"] {
        intake.deliver("log.ndjson", text);
        intake.run_with(|copy| copy.set("from.format", "ndjson")).ok();
    }
    assert_eq!(intake.ids(), "1 2 3 4");
}
