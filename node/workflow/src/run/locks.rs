//! Lets runs take turns if they share a cursor with `commit: run`, or the target of such a copy.
//!
//! A turn covers the whole run. Otherwise the first step of one run could empty the staging table that another run is about to
//! merge. For the same reason, two shops with their own cursors take turns at one table, and so does any other
//! workflow that empties it.
//!
//! A document for each cursor and each target names the run that has had the last turn. So a failed run can tell later whether its
//! rows are still there, even if retention has deleted the other run.
//!
//! After the merge of a split pair, several runs can be in the middle of a turn. None of them can trust the staging table, so all
//! of them are [interrupted](crate::run::interruption).

use crate::definition::links::Wait;
use crate::definition::params;
use crate::definition::{Need, Step, StepKind, Workflow};
use crate::expression::template::{Place, Text};
use crate::expression::{Expr, Fuel, Scope};
use crate::run::state::{Progress, Source, StepState};
use relais_core::ledger::Ledger;
use relais_protocol::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::record::Record;
use relais_protocol::state::StateName;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_128;

/// The documents of the cursors and the targets that a run needs for itself.
pub type Claims = BTreeSet<DocumentId>;

/// The run that has had the last turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Turn {
    run: JobId,
    round: u16,
    /// A merge has put another run in between its steps.
    was_interrupted: bool,
}

impl Turn {
    /// A document that can't be read names no run. So a continued run starts over, which is safe.
    fn read(ledger: &Ledger, claim: &DocumentId) -> Option<Self> {
        let (run, round, was_interrupted): (String, _, _) = serde_json::from_str(ledger.own_document(claim)?).ok()?;
        Some(Self { run: run.parse().ok()?, round, was_interrupted })
    }

    fn record(self, claim: DocumentId) -> Record {
        let text = serde_json::json!([self.run.to_string(), self.round, self.was_interrupted]).to_string();
        Record::DocumentChanged(Box::new(DocumentChange::put(claim, text, None)))
    }

    fn goes_on(self, ledger: &Ledger) -> bool {
        ledger.job(self.run).is_some_and(|run| run.state.name() == StateName::Running && run.rerun == self.round)
    }

    fn is_unbroken_for(self, run: &Job) -> bool {
        self.run == run.id && !self.was_interrupted
    }
}

/// Returns the claims of a run that has this version.
pub(crate) fn claims(workflow: &Workflow, run: &Job) -> Claims {
    let mut claims = Claims::new();
    for step in workflow.steps.iter().filter(|step| step.commits_with_run()) {
        let name = known_at_start(workflow, run, &step.work().get("cursor").get("name"));
        claims.insert(claim_of(&format!("cursor {} {name}", step.queue())));
    }

    for at in workflow.staging_steps() {
        let to = workflow.steps[at].work().get("to");
        if let Some(table) = to.given("table") {
            claims.insert(claim_of_table(workflow, run, &to.get("connection"), &table));
        } else {
            let [connection, path] = ["connection", "path"].map(|field| known_at_start(workflow, run, &to.get(field)));
            claims.insert(claim_of(&format!("folder {connection} {}", path.trim_end_matches('/'))));
        }
    }
    claims
}

fn claim_of(name: &str) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("turn_{:x}", xxh3_128(name.as_bytes())))
}

/// The schema is left out, since `stage` and `public.stage` can be one table.
fn claim_of_table(workflow: &Workflow, run: &Job, connection: &Json, table: &Json) -> DocumentId {
    let [connection, table] = [connection, table].map(|value| known_at_start(workflow, run, value));
    claim_of(&format!("table {connection} {}", table.rsplit('.').next().unwrap_or_default().to_lowercase()))
}

/// Fills the parameters and variables into a field. Other expressions stay, so that their text stands for all their values.
fn known_at_start(workflow: &Workflow, run: &Job, value: &Json) -> String {
    if value.is_list() {
        return value.items().map(|part| known_at_start(workflow, run, &part)).collect::<Vec<_>>().join(".");
    }
    let written = value.as_str().unwrap_or(value.text().into());

    let is_of_step = |inner: &Expr| match inner {
        Expr::Name(name) => name != "params" && name != "vars",
        other => matches!(other, Expr::Step(_)),
    };
    let filled = || {
        let values = params::carried_over(&workflow.params, &params::stored(&run.spec)).ok()?;
        let names = [("params", params::complete(&workflow.params, &values).ok()?), ("vars", workflow.vars.clone())];
        let scope = Scope { names: &names, steps: &BTreeMap::new(), item: None, fuel: &Fuel::default() };
        let text = Text::parse(&written, Place::Text).ok()?.with_known(|one| !one.has(is_of_step), scope).ok()?;
        Some(text.as_str()?.into_owned())
    };
    // The step reports such an error when it begins.
    filled().unwrap_or_else(|| written.to_string())
}

/// Returns the round since which nothing has touched the data that the copies of a run have read.
pub(crate) fn first_round(run: &Job) -> u16 {
    run.spec.fields.turn_since().copied().unwrap_or(0)
}

/// Returns the run for whose end a run waits.
#[must_use]
pub fn run_before(ledger: &Ledger, workflow: &Workflow, run: &Job) -> Option<JobId> {
    if run.state.name() != StateName::Running {
        return None;
    }
    let turns = Turns::default();
    turns.holder(ledger, &turns.needed(ledger, workflow, run), run)
}

/// Says why the data that a run has staged may be gone, or will be before its next round. `claimed` belong to other runs that
/// are continued first.
pub(crate) fn why_lost(source: &impl Source, run: &Job, new: &Workflow, claimed: Option<&Claims>) -> Option<String> {
    let own = claims(new, run);
    let ledger = source.ledger();
    if own.is_empty() {
        return None;
    }
    if !own.iter().all(|claim| Turn::read(&ledger, claim).is_some_and(|turn| turn.is_unbroken_for(run))) {
        return Some("another run may have used its cursor or its target since".to_owned());
    }

    // A parent continues its failed children together.
    let parent = run.parent().map(|parent| parent.run);
    let open = ledger.runs_for(&new.name, UnixMs(0)..=UnixMs(u64::MAX)).filter(|(id, other)| {
        let is_sibling = *id != run.id && other.parent.as_ref().is_some_and(|theirs| Some(theirs.run) == parent);
        !other.state.is_terminal() || is_sibling && other.state != StateName::Succeeded
    });
    let is_behind = open.filter_map(|(id, _)| ledger.job(id)).any(|other| !claims(new, &other).is_disjoint(&own));
    if is_behind || claimed.is_some_and(|claimed| !claimed.is_disjoint(&own)) {
        return Some("another run uses its cursor or its target first".to_owned());
    }

    let staging = new.staging_steps();
    let may_have_emptied = |step: &&Step| {
        let follows_failure = step.needs.iter().any(|(_, need)| matches!(need, Need::Finished | Need::Failed));
        let may_write = !step.kind.is_for_people() && step.kind != StepKind::Http;
        let has_run = || StepState::read(&ledger, run, step).progress == Progress::Succeeded;
        follows_failure && may_write && staging.iter().any(|at| step.before[*at]) && has_run()
    };
    new.steps.iter().find(may_have_emptied).map(|step| format!("`{}` may have removed the copied data", step.name))
}

/// The answer to a run that asks for its turn.
pub(crate) enum Admission {
    /// It may go on after these records.
    Granted(Vec<Record>),
    /// It has begun, but another run has come between its steps. Its own steps may disturb the `displaced` runs, too.
    Interrupted { records: Vec<Record>, displaced: Vec<JobId> },
    /// It waits for the end of this run.
    After(JobId),
    /// It must fail for this reason.
    Refused(&'static str),
}

/// The turns that the driver has given. The ledger may not have their records yet.
#[derive(Default)]
pub(crate) struct Turns {
    last: BTreeMap<DocumentId, Turn>,
    /// Their steps may still run, so each of these runs keeps its claims until its round ends.
    interrupted: BTreeMap<JobId, (Turn, Claims)>,
}

impl Turns {
    fn last(&self, ledger: &Ledger, claim: &DocumentId) -> Option<Turn> {
        self.last.get(claim).copied().or_else(|| Turn::read(ledger, claim))
    }

    /// Returns the turns that other runs have for these claims.
    fn holders(&self, ledger: &Ledger, claims: &Claims, run: &Job) -> impl Iterator<Item = Turn> {
        let last = claims.iter().filter_map(|claim| self.last(ledger, claim));
        let interrupted = self.interrupted.values().filter(|(_, theirs)| !theirs.is_disjoint(claims));
        last.chain(interrupted.map(|(turn, _)| *turn)).filter(|turn| turn.run != run.id && turn.goes_on(ledger))
    }

    fn holder(&self, ledger: &Ledger, claims: &Claims, run: &Job) -> Option<JobId> {
        self.holders(ledger, claims, run).next().map(|turn| turn.run)
    }

    pub(crate) fn is_interrupted(&self, run: &Job) -> bool {
        self.interrupted.get(&run.id).is_some_and(|(turn, _)| turn.round == run.rerun)
    }

    /// Returns the claims of a run. Without any, it needs the staging tables of others that it would empty.
    fn needed(&self, ledger: &Ledger, workflow: &Workflow, run: &Job) -> Claims {
        let own = claims(workflow, run);
        // A run that waits for other workflows could hold up just those.
        let waits_for_others =
            workflow.steps.iter().any(|step| matches!(step.wait(), Some(Wait::Child(_) | Wait::Run(_))));
        if !own.is_empty() || waits_for_others {
            return own;
        }

        let wiped = workflow.steps.iter().flat_map(Step::wiped_tables);
        let mut claims: Claims =
            wiped.map(|(connection, table)| claim_of_table(workflow, run, &connection, &table)).collect();
        let is_foreign = |turn: Turn| ledger.ancestors(run).all(|above| above.id != turn.run);
        claims.retain(|claim| self.last(ledger, claim).is_some_and(is_foreign));
        if claims.is_empty() || has_begun(ledger, workflow, run) { own } else { claims }
    }

    /// Returns whether no other run has come between the steps of this one.
    fn is_unbroken(&self, ledger: &Ledger, workflow: &Workflow, run: &Job) -> bool {
        claims(workflow, run).iter().all(|claim| self.last(ledger, claim).is_some_and(|turn| turn.is_unbroken_for(run)))
    }

    /// Gives a run all its claims at once, so that two runs never wait for each other.
    pub(crate) fn ask(&mut self, ledger: &Ledger, workflow: &Workflow, run: &Job) -> Admission {
        let claims = self.needed(ledger, workflow, run);
        let is_own = |turn: Turn| turn.is_unbroken_for(run) && turn.round == run.rerun;
        if claims.iter().all(|claim| self.last(ledger, claim).is_some_and(is_own)) {
            return Admission::Granted(Vec::new());
        }
        if self.is_interrupted(run) || has_begun(ledger, workflow, run) {
            return self.interrupt(ledger, claims, run);
        }

        if let Some(holder) = self.holder(ledger, &claims, run) {
            if ledger.ancestors(run).any(|above| above.id == holder) {
                return Admission::Refused(
                    "a run that has called this one uses the same cursor or target with `commit: run`; give each its own",
                );
            }
            return Admission::After(holder);
        }

        if first_round(run) < run.rerun && !self.is_unbroken(ledger, workflow, run) {
            return Admission::Refused(
                "another run has used its cursor or its target while it waited; continue it again, and it reads its data anew",
            );
        }

        Admission::Granted(self.give(Turn { run: run.id, round: run.rerun, was_interrupted: false }, claims))
    }

    fn interrupt(&mut self, ledger: &Ledger, claims: Claims, run: &Job) -> Admission {
        let unaware = self.holders(ledger, &claims, run).filter(|turn| !turn.was_interrupted);
        let displaced = unaware.map(|turn| turn.run).collect();

        let turn = Turn { run: run.id, round: run.rerun, was_interrupted: true };
        self.interrupted.retain(|_, (other, _)| other.goes_on(ledger));
        self.interrupted.insert(run.id, (turn, claims.clone()));
        Admission::Interrupted { records: self.give(turn, claims), displaced }
    }

    fn give(&mut self, turn: Turn, claims: Claims) -> Vec<Record> {
        self.last.extend(claims.iter().map(|claim| (claim.clone(), turn)));
        claims.into_iter().map(|claim| turn.record(claim)).collect()
    }
}

/// Returns whether a step of the run's present round is decided.
fn has_begun(ledger: &Ledger, workflow: &Workflow, run: &Job) -> bool {
    let own = workflow.steps.iter().filter(|step| run.borrowed_from(&step.name).is_none());
    let mut of_round = own.filter(|step| run.round_of(&step.name) == run.rerun);
    of_round.any(|step| StepState::read(ledger, run, step).progress != Progress::Pending)
}
