//! Crosses each row of [work](rows) with each [disturbance](disturbances), on real processes.
//!
//! A disturbance has one cluster, on which each row is begun twice and held half done:
//!
//! ```text
//!                          ┌─── disturbance ───┐
//!   early wave   begin ────┼─ release ─ check ─┼─────────── check ─ check at each node
//!   late wave    begin ────┼───────────────────┼─ release ─ check ─ check at each node
//! ```
//!
//! So the early wave has ended work that must stay as it is, and the late wave has open work that must go on. The rows go
//! through each phase together, with one deadline. A row that fails prints its evidence and drops out, and the others go on.

pub(super) mod database;
mod disturbances;
mod expect;
mod provider;
mod rows;
mod work;

use database::Database;
use expect::HalfDone;
use provider::Provider;
use relais_tests::cluster::program::{LAST_RELEASE, released};
use relais_tests::cluster::{Cluster, NodeLocation, Options, free_address};
use relais_tests::tier;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use work::{Outcome, Work};

/// The stall of a dispatcher that the nodes tolerate. A split begins that much later.
const STALL: Duration = Duration::from_secs(2);
/// One node alone must have room for all work that is held.
const SLOTS: u32 = 64;

/// When work is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wave {
    /// During the disturbance.
    Early,
    /// After the disturbance.
    Late,
}

/// The cluster that a disturbance needs, and what the disturbance may cost.
#[derive(Clone, Copy)]
struct Plan {
    nodes: usize,
    has_proxy: bool,
    begins_with_last_release: bool,
    /// The `max_attempts` of all jobs. With one attempt, no retry can hide a failure that a merge should have dropped.
    attempts: u32,
    /// The waves that two histories carry out, neither of which knows of the other.
    in_two_histories: &'static [Wave],
}

/// A row in one wave.
struct Trial {
    wave: Wave,
    work: Work,
    begin: rows::Begin,
    half_done: HalfDone,
    failure: Option<String>,
}

impl Trial {
    fn release(&self) -> Outcome {
        self.work.open_gates();
        (self.half_done.release)(&self.work)
    }

    fn check(&self) -> Outcome {
        self.work.await_all(&self.half_done.expected)
    }
}

/// A cluster with all work on it.
struct Crossing {
    cluster: Cluster,
    database: Arc<Database>,
    /// The token of an admin.
    token: String,
    trials: Vec<Trial>,
    is_split: bool,
}

impl Crossing {
    /// Starts a cluster, and returns when all work is half done.
    fn begin(plan: Plan) -> Self {
        // The cluster keeps this permit.
        let _permit = tier::alone_if_long();
        let database = Arc::new(Database::start());
        let mut cluster = start_cluster(plan, &database);
        connect(&cluster, &database);

        let token = close_with_token(&mut cluster);
        let provider = Provider::start(cluster.folder());
        cluster.retry_until_accepted("PUT", "/v1/sign-on", &provider.settings());

        let mut crossing = Self { cluster, database, token, trials: Vec::new(), is_split: false };
        for wave in [Wave::Early, Wave::Late] {
            for &(row, begin) in rows::ROWS {
                let name = format!("{row:?}-{wave:?}").to_lowercase();
                let work = Work::new(name, &crossing, plan, wave);
                crossing.trials.push(Trial { wave, work, begin, half_done: HalfDone::expecting([]), failure: None });
            }
        }

        crossing.phase("before the disturbance", 0, |trial| {
            trial.half_done = (trial.begin)(&trial.work)?;
            Ok(())
        });
        crossing
    }

    /// Brings the early wave to its end, with requests to this node.
    fn end_early_wave(&mut self, phase: &str, node: usize) {
        self.phase(phase, node, |trial| match trial.wave {
            Wave::Early => trial.release().and_then(|()| trial.check()),
            Wave::Late => Ok(()),
        });
    }

    /// Waits for a whole cluster, brings the late wave to its end, and fails if any row has failed.
    fn finish(mut self) {
        self.cluster.await_whole();
        self.is_split = false;

        self.phase("after the disturbance", 0, |trial| match trial.wave {
            Wave::Early => trial.check(),
            Wave::Late => trial.release().and_then(|()| trial.check()),
        });
        // This also finds an effect that was repeated after its row had passed.
        for node in self.cluster.running() {
            self.phase("at the end", node, |trial| trial.check());
        }

        let failures: Vec<&str> = self.trials.iter().filter_map(|trial| trial.failure.as_deref()).collect();
        assert!(failures.is_empty(), "these rows have failed; their jobs are listed above:\n{}", failures.join("\n"));
    }

    /// Takes all rows that have not failed through one phase, with requests to this node.
    fn phase(&mut self, phase: &str, node: usize, step: impl Fn(&mut Trial) -> Outcome + Sync) {
        let node = &self.cluster.nodes[node];
        let phase = format!("{phase}, at {}", node.name);
        let began = Instant::now();
        // Only the long run has the machine to itself.
        let deadline = began + Duration::from_secs(tier::size(90, 45));

        let run = &|trial: &mut Trial| {
            let Err(problem) = step(trial) else { return };
            let failure = format!("{} ({phase}): {problem}", trial.work.name);
            // It is printed now, because the disturbance can still panic.
            println!("FAILED {failure}\n{}", trial.work.evidence());
            trial.failure = Some(failure);
        };
        std::thread::scope(|scope| {
            for trial in self.trials.iter_mut().filter(|trial| trial.failure.is_none()) {
                trial.work.node = node.http;
                trial.work.deadline = deadline;
                trial.work.is_split = self.is_split;
                scope.spawn(move || run(trial));
            }
        });
        println!("{phase}: {:.1?}, until {}", began.elapsed(), self.cluster.now());
    }
}

fn start_cluster(plan: Plan, database: &Database) -> Cluster {
    let mut options = Options { slots: SLOTS, proxy: plan.has_proxy, ..Options::tolerating(plan.nodes, STALL) };
    for node in 0..plan.nodes {
        let under = database.add_node(node);
        options.places.push(NodeLocation { http: free_address(), quic: free_address(), under });
        options.env.push((node, "RELAIS_HEALTH_COMMAND", format!("[ ! -e '{}' ]", database.sick_file(node).display())));
        // Jobs that are held don't end, however long their node waits.
        options.env.push((node, "RELAIS_STOP_TIMEOUT", "1s".to_owned()));
        if plan.begins_with_last_release {
            options.programs.push((node, released(LAST_RELEASE)));
        }
    }

    let cluster = Cluster::start(plan.nodes, options);
    if !plan.begins_with_last_release {
        // By default, a retry can wait five minutes for a node that the disturbance has taken away.
        cluster.nodes[0].set(&json!({"retry_elsewhere": "2s"}));
    }
    cluster
}

/// Stores the connections `share` and `database`.
fn connect(cluster: &Cluster, database: &Database) {
    cluster.retry_until_accepted("PUT", "/v1/connections/share", &json!({"type": "file", "path": cluster.folder()}));
    cluster.retry_until_accepted("PUT", "/v1/connections/database", &database.connection());

    // The first write creates the table of receipts, which must not be left to a transaction that is held.
    let payload = json!({"connection": "database", "query": "insert into effects values ('setup', 'first')"});
    cluster.await_state(&cluster.nodes[0].submit(&json!({"kind": "sql", "payload": payload})), "succeeded");
}

/// Creates the token that all requests need in a cluster with sign-on.
fn close_with_token(cluster: &mut Cluster) -> String {
    let created = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"role": "admin"}));
    let token = created["token"].as_str().expect("a token").to_owned();
    for node in &mut cluster.nodes {
        node.token = Some(token.clone());
    }
    cluster.await_whole();
    token
}
