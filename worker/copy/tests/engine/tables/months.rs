//! Replays months of a shop whose table changes in every way that can hide a row from a cursor.

use super::upsert;
use crate::random_trees::Dice;
use crate::run::size;
use crate::servers::databases::{Database, mysql, postgres};
use relais_protocol::time::UnixMs;

const DAY: u64 = 86_400;
const FIRST_DAY: u64 = 1_577_836_800;

struct Shop {
    database: Database,
    dice: Dice,
    /// The server's clock, in whole seconds.
    clock: u64,
    next_id: u64,
    columns: Vec<String>,
    /// The statements of transactions that are still open, and the day on which each commits.
    uncommitted: Vec<(u64, String)>,
}

impl Shop {
    fn now(&self) -> String {
        format!("'{:.19}'", UnixMs(self.clock * 1_000).rfc3339().replace('T', " "))
    }

    fn insert(&mut self, count: u64, time: &str) -> String {
        self.next_id += count;
        let rows = Vec::from_iter((self.next_id - count..self.next_id).map(|id| format!("({id}, 0, {time})")));
        format!("INSERT INTO source (id, version, changed) VALUES {}", rows.join(", "))
    }

    /// Order 0 is the oldest and never changes, so no row counts as pruned.
    fn some_orders(&mut self, count: u64) -> String {
        let first = 1 + self.dice.below(self.next_id);
        format!("id BETWEEN {first} AND {}", first + count)
    }

    fn live_through(&mut self, day: u64) {
        let mut statements =
            Vec::from_iter(self.uncommitted.extract_if(.., |(due, _)| *due <= day).map(|(_, sql)| sql));
        self.clock = FIRST_DAY + day * DAY;
        for _ in 0..8 {
            self.clock += 1 + self.dice.below(DAY / 10);
            let now = self.now();
            let update = format!("UPDATE source SET version = version + 1, changed = {now} WHERE");
            match self.dice.below(12) {
                0 => {
                    let slow = (day + 1 + self.dice.below(5), self.insert(30, &now));
                    self.uncommitted.push(slow);
                }
                1 => statements.push(format!("{update} {}", self.some_orders(1_500))),
                2 => statements.push(self.insert(2, "NULL")),
                3 => statements.push(format!("DELETE FROM source WHERE {}", self.some_orders(9))),
                4 => self.clock -= 3_600 * (1 + self.dice.below(30)),
                5 if self.dice.below(8) == 0 => {
                    let name = format!("extra{}", self.columns.len());
                    statements.push(format!("ALTER TABLE source ADD {name} int DEFAULT {day}"));
                    self.columns.push(name);
                }
                6 | 7 => statements.push(format!("{update} {}", self.some_orders(3))),
                _ => statements.push(self.insert(150, &now)),
            }
        }

        // The shop is open during the load, so this order changes again within the same second.
        self.clock = FIRST_DAY + (day + 1) * DAY - 1;
        statements.push(self.insert(1, &self.now()));
        self.database.sql(&statements.join("; "));
    }
}

fn assert_stays_equal(source: Database, warehouse: &Database, seed: u64) {
    let timestamp = if source.end.kind() == "postgres" { "timestamp(0)" } else { "datetime" };
    source.sql(&format!("CREATE TABLE source (id int PRIMARY KEY, version int, changed {timestamp})"));
    source.sql("CREATE INDEX by_time ON source (changed); INSERT INTO source VALUES (0, 0, '2019-01-01')");
    let columns = ["id", "version", "changed"].map(str::to_owned).into();
    let mut shop = Shop { database: source, dice: Dice(seed), clock: 0, next_id: 1, columns, uncommitted: Vec::new() };

    let mut repaired = 0;
    for day in 0..size("RELAIS_DAYS", 60) {
        shop.live_through(day);
        let ended = upsert(&shop.database, warehouse).set("to.deleted", "remove").run().ok();
        let found = &ended.result["verification"];
        assert!(day == 0 || found["newer"] == 0, "seed {seed}, day {day}: {found}");
        assert_eq!(ended.warning(), "", "seed {seed}, day {day}");
        repaired += found["repaired"].as_u64().unwrap_or(0);

        let rows = |database: &Database, table: &str| {
            let values = shop.columns.join(", ");
            database.sql(&format!("SELECT concat_ws(' ', {values}) FROM {table} ORDER BY id"))
        };
        assert!(rows(&shop.database, "source") == rows(warehouse, "orders"), "seed {seed}, day {day}: {found}");
        shop.database.sql(&format!("UPDATE source SET version = version + 1 WHERE id = {}", shop.next_id - 1));
    }
    assert!(repaired > 100, "the history must need repairs, but had {repaired}");
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn the_tables_are_equal_after_every_night_from_postgres() {
    assert_stays_equal(postgres(), &mysql(), size("RELAIS_SEED", 1));
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn the_tables_are_equal_after_every_night_from_mariadb() {
    assert_stays_equal(mysql(), &postgres(), size("RELAIS_SEED", 2));
}
