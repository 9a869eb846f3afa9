//! Draws the nights of the pipeline from a seed. After each green run, the warehouse must have what the source had for that run.

use super::{Pipeline, Way};
use crate::node::three_nodes;
use crate::random_trees::Dice;
use crate::run::{size, wait_until};
use crate::servers::databases::postgres;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const NIGHTS: u64 = 30;
const SHOPS: [&str; 2] = ["north", "south"];

struct Run {
    id: String,
    shop: &'static str,
    has_succeeded: bool,
    /// The job of its copy, and the shop's orders when that job ran.
    read: (Value, String),
}

struct Nights {
    pipeline: Pipeline,
    dice: Dice,
    runs: Vec<Run>,
    /// The newest version of each order. Odd orders belong to the southern shop.
    versions: BTreeMap<u64, u64>,
    /// How often each kind of event has happened.
    counts: BTreeMap<&'static str, u32>,
    story: Vec<String>,
}

impl Nights {
    fn note(&mut self, event: &'static str, details: &str) {
        *self.counts.entry(event).or_default() += 1;
        self.story.push(format!("{event} {details}"));
    }

    fn orders(&self, table: &str, shop: &str) -> String {
        self.pipeline.database.sql(&format!("SELECT id, version FROM {table} WHERE shop = '{shop}' ORDER BY id"))
    }

    fn change(&mut self, id: u64, minutes: u64) {
        let version = self.versions.entry(id).or_default();
        *version += 1;
        self.pipeline.change(SHOPS[id as usize % 2], id, *version, minutes);
    }

    fn trade(&mut self, night: u64) {
        for _ in 0..self.dice.below(4) {
            let id = self.dice.below(2 * night + 2);
            self.change(id, night * 60);
        }
        if self.dice.below(3) == 0 {
            self.note("late commit", "");
            self.change(1_000 + night, (night - 1) * 60 - 5);
        }
    }

    fn edit(&mut self, night: u64) {
        let is_table = self.pipeline.way == Way::Table;
        let from = &mut self.pipeline.copy()["from"];
        match self.dice.below(3) {
            0 if is_table => {
                from["query"] = json!(format!("SELECT * FROM source WHERE shop = :shop AND id <> -{night}"))
            }
            0 => from["path"] = json!(self.dice.pick(&["in/${{ params.shop }}", "in/${{ params.shop }}/"])),
            1 => from["connection"] = json!(self.dice.pick(&if is_table { ["erp", "dwh"] } else { ["share", "nas"] })),
            _ => self.pipeline.definition["workflow"] = json!(format!("orders-{night}")),
        }
        self.pipeline.apply();
        self.note("edit", "");
    }

    /// Starts runs with `begin`, and waits for their end. A step may fail meanwhile, and a node may be killed.
    fn disturbed(&mut self, begin: impl FnOnce(&Pipeline) -> Vec<String>) -> Vec<Value> {
        let steps = ["clear", "pull", "load", "merge", "report"];
        let fault = if self.dice.below(5) < 2 { self.dice.pick(&steps) } else { "no fault" };
        self.note(fault, "");

        let kills = self.pipeline.nodes.len() > 1 && self.dice.below(3) == 0;
        let victim = self.dice.below(3) as usize;
        let during = self.dice.pick(&["clear", "pull", "merge", "report"]);
        if kills {
            self.note("kill", during);
        }

        self.pipeline.failing(fault, |pipeline| {
            let ids = begin(pipeline);
            if kills {
                wait_until("the step begins", || {
                    pipeline.nodes[0].show(&ids[0])["steps"][during]["state"] != "pending"
                });
                pipeline.nodes[victim].restart();
            }
            let ended: Vec<Value> = ids.iter().map(|id| pipeline.ended(id)).collect();
            for run in &ended {
                assert!(fault != "no fault" || run["state"] == "succeeded", "{}", run["error"]);
            }
            ended
        })
    }

    /// Notes how a run has ended. Returns the difference if it is green, and the warehouse is not as it should be.
    fn check(&mut self, at: usize, shown: &Value) -> Result<(), String> {
        let shop = self.runs[at].shop;
        let job = &shown["steps"]["pull"]["job"];
        if self.runs[at].read.0 != *job {
            self.runs[at].read = (job.clone(), self.orders("source", shop));
        }
        self.runs[at].has_succeeded = shown["state"] == "succeeded";
        self.story.push(format!("run {at} of {shop} has {}", shown["state"]));
        if !self.runs[at].has_succeeded {
            return Ok(());
        }

        let (stored, expected) = (self.orders("orders", shop), &self.runs[at].read.1);
        if stored != *expected {
            return Err(format!(
                "{}\nthe warehouse has {stored:?}, but the source had {expected:?}",
                self.story.join("\n")
            ));
        }
        Ok(())
    }

    /// The runs of the shops start together, and share the staging table.
    fn new_runs(&mut self, shops: &[&'static str]) -> Result<(), String> {
        let ended = self.disturbed(|pipeline| shops.iter().map(|shop| pipeline.start(shop)).collect());
        for (shop, shown) in shops.iter().zip(ended) {
            let id = shown["id"].as_str().unwrap().to_owned();
            self.runs.push(Run { id, shop, has_succeeded: false, read: (Value::Null, String::new()) });
            self.check(self.runs.len() - 1, &shown)?;
        }
        Ok(())
    }

    fn continue_or_repeat(&mut self) -> Result<(), String> {
        let failed: Vec<usize> = (0..self.runs.len()).filter(|at| !self.runs[*at].has_succeeded).collect();
        let (at, flags) = match self.dice.below(3) {
            0 if !failed.is_empty() => (self.dice.pick(&failed), self.dice.pick(&["", " --latest"])),
            1 if !failed.is_empty() => (failed[failed.len() - 1], ""),
            _ => (self.dice.below(self.runs.len() as u64) as usize, " --from clear"),
        };
        self.note(if flags.contains("from") { "repeat" } else { "continue" }, &format!("{at}{flags}"));

        let id = self.runs[at].id.clone();
        let version = if flags.contains("latest") { "" } else { " --original" };
        let ended = self.disturbed(|pipeline| {
            pipeline.nodes[0].run(&format!("retry {id} --yes{flags}{version}"));
            vec![id]
        });
        self.check(at, &ended[0])
    }

    fn draw(pipeline: Pipeline, seed: u64) -> Result<Self, String> {
        pipeline.apply();
        let mut nights = Self {
            pipeline,
            dice: Dice(seed),
            runs: Vec::new(),
            versions: BTreeMap::new(),
            counts: BTreeMap::new(),
            story: vec![format!("seed {seed}")],
        };
        nights.change(0, 0);
        nights.change(1, 0);

        for night in 2..2 + NIGHTS {
            nights.trade(night);
            if nights.dice.below(5) == 0 {
                nights.edit(night);
            }
            while !nights.runs.is_empty() && nights.dice.below(5) < 2 {
                nights.continue_or_repeat()?;
            }
            let shops = if night > 8 { nights.dice.pick(&[&SHOPS[..1], &SHOPS[1..], &SHOPS]) } else { &SHOPS[..1] };
            nights.new_runs(shops)?;
        }
        Ok(nights)
    }
}

fn assert_no_row_is_lost(pipeline: Pipeline, seed: u64) {
    let Nights { pipeline, counts, .. } = Nights::draw(pipeline, seed).unwrap_or_else(|story| panic!("{story}"));
    println!("{:?}, seed {seed}: {counts:?}", pipeline.way);

    // A cursor that never moved would pass so far. The lookback reads only the newest order again.
    pipeline.add(500);
    pipeline.night();
    pipeline.night();
    assert_eq!(pipeline.ids("stage"), if pipeline.way == Way::Table { "500" } else { "" });
}

fn on_sqlite(way: Way) {
    let seeds = if size("RELAIS_LONG", 0) == 1 { 3 } else { 1 };
    for seed in 0..seeds {
        assert_no_row_is_lost(Pipeline::on_sqlite(way), 10 * way as u64 + seed);
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn thirty_nights_of_a_table() {
    on_sqlite(Way::Table);
}

#[test]
#[ignore = "needs sqlite3"]
fn thirty_nights_of_files() {
    on_sqlite(Way::Files);
}

#[test]
#[ignore = "needs sqlite3"]
fn thirty_nights_of_kept_files() {
    on_sqlite(Way::Artifacts);
}

#[test]
#[ignore = "long: nodes are killed; needs PostgreSQL"]
fn thirty_nights_on_postgres_with_kills() {
    for (seed, way) in [(100, Way::Table), (101, Way::Files)] {
        assert_no_row_is_lost(Pipeline::new(way, three_nodes(), postgres()), seed);
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn the_same_nights_lose_rows_if_the_cursor_moves_with_its_step() {
    let mut pipeline = Pipeline::on_sqlite(Way::Files);
    pipeline.copy()["cursor"]["commit"] = json!("step");
    assert!(Nights::draw(pipeline, 10).is_err());
}
