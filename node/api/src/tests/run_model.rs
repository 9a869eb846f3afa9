//! Draws workflows and what people do with them. After each action, the product must agree with the [`model`] of the manual on
//! the state of each step, and on how often it has started.

mod model;

use super::harness::TestServer;
use crate::backend::Backend;
use model::{Run, State, Step};
use relais_core::ledger::JobFilter;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::StateName;
use relais_workflow::Driver;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

const ACTIONS: usize = 45;
const RUNS_MAX: usize = 4;

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_be_bytes());
        (self.0 % bound as u64) as usize
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn step(&mut self, position: usize) -> Step {
        const CONDITIONS: [&str; 7] =
            ["succeeded", "succeeded", "succeeded", "failed", "finished", "not_failed", "ran"];
        let mut needs = Vec::new();
        for need in 0..position {
            if self.chance(50) {
                needs.push((need, CONDITIONS[self.below(CONDITIONS.len())]));
            }
        }

        let is_approval = self.chance(20);
        let items = if !is_approval && self.chance(25) { 2 } else { 1 };
        Step { needs, is_approval, allows_failure: self.chance(20), has_false_if: self.chance(10), items, edition: 0 }
    }
}

fn name(step: usize) -> String {
    format!("s{step}")
}

fn written(step: &Step) -> Value {
    let needs: Map<String, Value> =
        step.needs.iter().map(|(need, condition)| (name(*need), json!(condition))).collect();
    let mut fields = json!({"needs": needs, "allow_failure": step.allows_failure, "without_approval": true});
    if step.is_approval {
        fields["approval"] = json!({"text": format!("Edition {}?", step.edition)});
    } else {
        fields["run"] = json!(format!("echo {}", step.edition));
    }
    if step.has_false_if {
        fields["if"] = json!("${{ params.region == 'none' }}");
    }
    if step.items > 1 {
        fields["for_each"] = (0..step.items).collect();
    }
    fields
}

/// A run in the model, and how to find it in the product.
struct Twin {
    id: String,
    /// Its day and its region.
    work: (usize, usize),
    model: Run,
}

struct Trial {
    server: TestServer,
    dice: Dice,
    version: Vec<Step>,
    runs: Vec<Twin>,
    actions: Vec<String>,
}

impl Trial {
    async fn post(&self, path: &str, body: Value) -> Value {
        let response = self.server.send_json("POST", path, &body).await;
        assert!(response.status < 300, "{path} {body}: {} after {:?}", response.text, self.actions);
        response.json()
    }

    fn jobs(&self, states: &[StateName]) -> Vec<Job> {
        let filter = JobFilter { states: states.to_vec(), ..JobFilter::default() };
        self.server.node.ledger().list(&filter, None, usize::MAX, usize::MAX).0
    }

    async fn apply(&mut self) -> &'static str {
        let changed = self.dice.below(self.version.len());
        self.version[changed].edition += 1;

        let steps: Map<String, Value> =
            self.version.iter().enumerate().map(|(at, step)| (name(at), written(step))).collect();
        // Each version has its nightly run at another hour.
        let on = json!({"schedule": {"cron": format!("0 {} * * *", self.dice.below(24))}});
        let definition = json!({"params": {"region": {"default": "0"}}, "on": on, "steps": steps});
        let response = self.server.send_json("PUT", "/v1/workflows/w", &definition).await;
        assert!(response.status < 300, "{}", response.text);
        "apply"
    }

    async fn backfill(&mut self) -> &'static str {
        let last_day = 1 + self.dice.below(2);
        let region = self.dice.below(2);
        let covers =
            |twin: &Twin, day| twin.work == (day, region) && ["running", "succeeded"].contains(&twin.model.outcome());
        let days: Vec<usize> = (1..=last_day).filter(|day| !self.runs.iter().any(|twin| covers(twin, *day))).collect();

        let is_dry = self.runs.len() + days.len() > RUNS_MAX;
        let body = json!({"from": "2021-05-01", "to": format!("2021-05-0{last_day}"), "parallel": 2, "params": {"region": region.to_string()}});
        let answer = self.post(&format!("/v1/workflows/w:backfill?dry_run={is_dry}"), body).await;
        let started = answer["runs"].as_array().unwrap();
        let started_days: Vec<usize> =
            started.iter().map(|run| run["time"].as_str().unwrap()[8..10].parse().unwrap()).collect();
        assert_eq!(started_days, days, "{:?}", self.actions);

        for (id, day) in started.iter().filter_map(|run| run["id"].as_str()).zip(&days) {
            self.runs.push(Twin { id: id.to_owned(), work: (*day, region), model: Run::new(&self.version) });
        }
        if days.len() < last_day { "backfill-some" } else { "backfill" }
    }

    async fn cancel(&mut self, run: usize) -> &'static str {
        self.post(&format!("/v1/runs/{}:cancel", self.runs[run].id), json!({})).await;
        self.runs[run].model.cancel();
        "cancel"
    }

    async fn go_on(&mut self, run: usize) -> &'static str {
        let latest = self.dice.chance(70);
        let keeps = self.dice.chance(50);
        let Twin { id, model, .. } = &mut self.runs[run];
        let from = (model.outcome() == "succeeded" || self.dice.chance(20)).then(|| self.dice.below(model.steps.len()));
        let version = if latest { self.version.clone() } else { model.steps.clone() };
        let is_changed = version != model.steps;
        let expected: BTreeSet<String> = model.go_on(&version, keeps, from).into_iter().map(name).collect();

        let path = format!("/v1/runs/{id}");
        let body = json!({"latest": latest, "keep_succeeded": keeps, "from": from.map(name)});
        let preview = self.post(&format!("{path}:preview-retry"), body.clone()).await;
        let listed = preview["steps"].as_array().unwrap().iter().map(|step| step["name"].as_str().unwrap().to_owned());
        assert_eq!(listed.collect::<BTreeSet<_>>(), expected, "{body} of {version:?} after {:?}", self.actions);

        self.post(&format!("{path}:retry"), body).await;
        match (is_changed, keeps) {
            (false, _) => "continue",
            (true, false) => "continue-latest",
            (true, true) => "continue-keeping",
        }
    }

    /// Ends one job or approval of a run.
    async fn end_one(&mut self, run: usize) -> &'static str {
        let id = self.runs[run].id.clone();
        let mut open = self.jobs(&[StateName::Running]);
        open.retain(|job| job.role().step().is_some_and(|step| step.run.id.to_string() == id));
        let job = &open[self.dice.below(open.len())];
        let step: usize = job.role().step().unwrap().name[1..].parse().unwrap();
        let item = if let Some(Origin::Member { index, .. }) = job.spec.options().origin { index as usize } else { 0 };

        let succeeds = self.dice.chance(70);
        self.runs[run].model.items[step][item] = if succeeds { State::Succeeded } else { State::Failed };
        if self.version[step].is_approval {
            let verb = if succeeds { "approve" } else { "reject" };
            self.post(&format!("/v1/runs/{id}:{verb}"), json!({"step": name(step)})).await;
            return verb;
        }
        let outcome = if succeeds { AttemptOutcome::Succeeded } else { AttemptOutcome::Failed };
        self.server.node.finish(&job.id.to_string(), outcome);
        outcome.as_str()
    }

    /// Lets the product decide all that is due. The driver is new each time, as after a failover.
    fn settle(&self) {
        loop {
            let records = Driver::default().decide(&|| self.server.node.ledger());
            if records.is_empty() {
                return;
            }
            self.server.node.apply(records);
            for job in
                self.jobs(&[StateName::Running]).iter().filter(|job| job.cancel.is_some() && job.role().takes_slot())
            {
                self.server.node.finish(&job.id.to_string(), AttemptOutcome::Cancelled);
            }
        }
    }

    async fn compare(&self) {
        let shown = self.server.get("/v1/runs").await.json();
        let jobs = self.jobs(&[]);
        let started: Vec<_> = jobs
            .iter()
            .filter(|job| !job.attempts.is_empty())
            .filter_map(|job| job.role().step())
            .map(|step| (step.run.id.to_string(), step.name.clone()))
            .collect();

        for Twin { id, model, .. } in &self.runs {
            let run = shown["runs"].as_array().unwrap().iter().find(|run| run["id"] == **id).unwrap();
            for (at, step) in model.steps.iter().enumerate() {
                let expected = match model.state(at) {
                    State::Pending => "pending",
                    State::Open if step.is_approval => "waiting",
                    State::Open => "running",
                    State::Succeeded => "succeeded",
                    State::Failed => "failed",
                    State::Cancelled => "cancelled",
                    State::Skipped | State::SkippedAfterFailure | State::SkippedAfterCancel => "skipped",
                };
                let name = name(at);
                let starts = started.iter().filter(|(run, step)| run == id && *step == name).count();
                let found = (run["steps"][&name]["state"].as_str().unwrap(), starts);
                assert_eq!(found, (expected, model.starts[at]), "{name} of {model:?} after {:?}", self.actions);
            }
            assert_eq!(run["state"], model.outcome(), "{model:?} after {:?}", self.actions);
        }
    }

    async fn act(&mut self) -> &'static str {
        let run = self.dice.below(self.runs.len().max(1));
        let action = match self.dice.below(12) {
            _ if self.runs.is_empty() => self.backfill().await,
            0 => self.backfill().await,
            1 | 2 => self.apply().await,
            _ if self.runs[run].model.outcome() != "running" => self.go_on(run).await,
            3 => self.cancel(run).await,
            _ => self.end_one(run).await,
        };
        self.actions.push(format!("{action} {run}"));

        self.settle();
        self.runs.iter_mut().for_each(|twin| twin.model.advance());
        self.compare().await;
        action
    }
}

#[actix_web::test]
async fn runs_do_what_the_manual_says() {
    let seeds = if std::env::var_os("RELAIS_LONG").is_some() { 300 } else { 20 };
    let mut kinds = BTreeSet::new();
    for seed in 0..seeds {
        let mut dice = Dice(seed);
        let version = (0..3 + dice.below(4)).map(|position| dice.step(position)).collect();
        let actions = vec![format!("seed {seed}")];
        let mut trial = Trial { server: TestServer::current(100), dice, version, runs: Vec::new(), actions };

        trial.apply().await;
        for _ in 0..ACTIONS {
            kinds.insert(trial.act().await);
        }
    }
    assert_eq!(kinds.len(), 11, "some kind of action was never drawn: {kinds:?}");
}
