//! Sweeps seeds of the simulator, and checks that planted bugs are found.
//!
//! `RELAIS_SEEDS` and `RELAIS_FIRST_SEED` select other seeds. `RELAIS_SEED` runs one seed again, and
//! `RELAIS_TRACE=file` writes its trace. `RELAIS_REPLAY=file` runs a trace again and shows where the runs differ.

use super::{is_long, number, seed_count, threads};
use crate::simulator::{
    Profile, SERVICE_FEATURES, SICK_FEATURES, WORKFLOW_FEATURES, one_seed, replay, search, sweep, write_trace,
};
use std::path::Path;
use std::process::Command;
use tokio::time::Instant;

/// The number of seeds of the long run. That many must use every feature.
const SEEDS: u64 = 2_000;
/// The largest number of seeds in which each planted bug is searched.
const PLANTED_SEEDS: u64 = 1_000;
/// With fewer seeds, the frequency of faults proves nothing.
const SEEDS_TELLING: u64 = 200;

/// Every planted bug, its place (in one of the product's cores, or in the simulator's model of the rest), and the
/// profile and seed that find it. If the simulator changes, the search goes on from there and takes longer: then enter the
/// seed that it reports.
const PLANTED: &[(&str, &str, Profile, u64)] = &[
    // The journal and its disk.
    ("sync-skipped", "model of the store", Profile::Any, 13),
    ("failed-sync-ignored", "model of the store", Profile::Journals, 13),
    ("damage-ignored", "model of the store: votes after damage", Profile::Any, 497),
    ("raft-id-reused", "model of the store", Profile::Any, 63),
    ("snapshot-without-keys", "model of the store", Profile::Any, 1),
    ("keys-not-kept", "ledger", Profile::Any, 1),
    ("one-copy", "model of the journal: acknowledged after one copy", Profile::Any, 2),
    ("old-term-committed", "model of the journal", Profile::Journals, 34),
    ("vote-forgotten", "model of the journal", Profile::Journals, 14),
    ("joint-set-skipped", "model of the journal", Profile::Journals, 10),
    ("stale-read", "model of the journal", Profile::Any, 291),
    // The election.
    ("confirm-round-skipped", "election", Profile::Any, 2),
    ("resignation-skipped", "election", Profile::Leases, 22),
    // This bug has no effect with a single pending batch, so that rule is disabled with it.
    ("rank-without-term", "election, and model of the journal's vote", Profile::Any, 54),
    // The network.
    ("round-of-fixed-length", "election: 150 ms at any distance", Profile::Networks, 6),
    ("promise-ignores-links", "survival", Profile::Networks, 42),
    ("any-node-votes", "voters' core", Profile::Networks, 3),
    ("stored-address-wins", "address book", Profile::Networks, 34),
    ("lease-of-fixed-length", "extension of leases", Profile::Networks, 8),
    // The dispatcher.
    ("early-acknowledgement", "dispatcher's core", Profile::Any, 1),
    ("epoch-ignored", "ledger and dispatcher's core", Profile::Any, 15),
    ("epoch-not-raised", "ledger", Profile::Any, 1),
    ("lease-not-regranted", "dispatcher's core", Profile::Leases, 8),
    ("lease-without-majority", "dispatcher's core", Profile::Leases, 22),
    ("reassigned-without-patience", "dispatcher's core", Profile::Outages, 1),
    ("closed-port-is-proof", "dispatcher's core", Profile::Outages, 18),
    ("lost-on-suspicion", "dispatcher's core", Profile::Any, 2),
    // A worker makes up for this bug when it is ordered to start the attempt again, so that rule is disabled with it.
    ("report-answered-early", "dispatcher's core", Profile::Any, 2),
    ("stamp-of-the-wall-clock", "dispatcher's core", Profile::Any, 77),
    // The ledger.
    ("dedupe-skipped", "ledger", Profile::Any, 17),
    ("limit-in-memory", "ledger", Profile::Any, 1),
    ("memory-ignored", "ledger", Profile::Any, 1),
    ("no-node-kept-free", "ledger", Profile::Any, 33),
    ("retry-returns-to-failed-node", "ledger", Profile::Sick, 1),
    ("cancel-not-kept", "ledger", Profile::Any, 22),
    ("late-report-accepted", "ledger", Profile::Any, 60),
    ("terminal-overwritten", "ledger", Profile::Any, 857),
    ("failure-counted-twice", "ledger", Profile::Any, 1),
    ("losses-not-counted", "ledger", Profile::Any, 1166),
    ("restart-not-noticed", "ledger", Profile::Any, 1),
    ("cron-slot-in-memory", "ledger", Profile::Any, 4),
    ("notices-in-memory", "ledger", Profile::Any, 13),
    ("final-end-retried", "ledger", Profile::Any, 15),
    ("labels-ignored", "ledger", Profile::Any, 1),
    ("rate-in-memory", "ledger", Profile::Any, 20),
    ("unique-not-kept", "ledger", Profile::Any, 1),
    ("group-skips-a-member", "ledger's groups", Profile::Any, 3),
    ("every-node-unbound", "ledger's groups", Profile::Any, 3),
    ("every-node-unlabelled", "ledger's groups", Profile::Any, 3),
    ("forgets-what-runs", "ledger's retention", Profile::Any, 66),
    ("forgets-keyed", "ledger's retention", Profile::Any, 8),
    ("forgets-members", "ledger's retention", Profile::Any, 43),
    ("forgets-too-soon", "dispatcher's core", Profile::Any, 1),
    ("surplus-miscounted", "ledger's retention", Profile::Any, 263),
    // The worker.
    ("worker-ignores-epoch", "worker's core", Profile::Any, 169),
    ("order-without-incarnation", "worker's core", Profile::Any, 563),
    ("settled-forgotten", "worker's core", Profile::Any, 79),
    ("expired-lease-kills", "worker's core", Profile::Outages, 1),
    ("lease-from-answer", "worker's core", Profile::Leases, 1),
    // Voters, removal and the replacement of the authority.
    ("removal-ignores-majority", "voters' core", Profile::Removals, 8),
    ("removed-while-member", "removal's core", Profile::Removals, 15),
    ("removed-while-working", "removal's core", Profile::Removals, 13),
    ("rotation-skips-silent-nodes", "rotation's core", Profile::Rotations, 1),
    ("rotation-begun-twice", "rotation's core", Profile::Rotations, 1),
    // Workflows.
    ("step-starts-early", "rules of runs", Profile::Workflows, 1),
    ("step-decided-twice", "driver of runs", Profile::Workflows, 1),
    ("open-runs-forgotten", "driver of runs", Profile::Workflows, 12),
    ("continued-run-forgets", "ledger's runs", Profile::Workflows, 2),
    ("basis-ignored", "driver of runs", Profile::PairWorkflows, 240),
    ("child-not-awaited", "driver of runs", Profile::Workflows, 4),
    ("follows-too-early", "driver of runs", Profile::Workflows, 4),
    ("backfill-too-parallel", "model of the API", Profile::Workflows, 1),
    ("delivery-id-ignored", "model of the API", Profile::Workflows, 3),
    ("file-taken-before-its-run", "model of scans", Profile::Workflows, 3),
    ("kept-files-not-listed", "model of the worker", Profile::Workflows, 1),
    // Alerts.
    ("refused-alert-removed", "model of the sender", Profile::Services, 2),
    ("later-failures-untold", "ledger's alerts", Profile::Workflows, 1),
    ("any-success-mends", "ledger's alerts", Profile::Workflows, 1),
    ("missed-runs-untold", "ledger's alerts", Profile::Services, 7),
    // Services and units.
    ("next-instance-starts-early", "ledger's services", Profile::Services, 1),
    ("next-instance-gets-no-node", "ledger's services", Profile::Services, 1),
    ("failed-deploy-stays", "ledger's services", Profile::Services, 1),
    ("pool-for-each-node", "ledger's units", Profile::Services, 1),
    // The pair.
    ("tail-dropped", "model of the journal's fork", Profile::Pair, 3),
    ("merge-drops-tombstones", "ledger's merge", Profile::Pair, 4),
    ("merge-drops-rows", "ledger's merge", Profile::Pair, 4),
    ("merge-drops-aliases", "ledger's merge", Profile::Pair, 6),
    ("split-holds-nothing", "ledger", Profile::PairOutages, 1),
];

/// Returns the requested profile.
fn profile() -> Profile {
    let name = std::env::var("RELAIS_WORLD").unwrap_or_default();
    if name.is_empty() { Profile::Any } else { Profile::named(&name).expect("RELAIS_WORLD names a kind of world") }
}

#[test]
fn seeds_have_no_violation() {
    let (first, seeds) = (number("RELAIS_FIRST_SEED").unwrap_or(1), seed_count("RELAIS_SEEDS", SEEDS_TELLING, SEEDS));
    let began = Instant::now();
    let mut swept = sweep(Profile::Any, first, seeds, threads());
    swept.took = began.elapsed();
    println!("{swept}");
    let complaints: Vec<String> = swept.violated().take(10).map(|report| report.failure_message()).collect();
    assert!(complaints.is_empty(), "{} seeds broke a promise\n{}", swept.violated().count(), complaints.join("\n"));
    if seeds >= SEEDS_TELLING {
        let (events, jobs) = (swept.median(|report| report.events), swept.median(|report| report.jobs as u64));
        assert!(events >= 2_000 && jobs >= 20, "a seed has too little in it: {events} events, {jobs} jobs");
        assert!(swept.median(|report| report.fault_count()) >= 3, "a seed has too few faults");
        let common = swept.kinds().values().filter(|(in_seeds, _)| in_seeds * 20 >= seeds).count();
        assert!(common >= 20, "only {common} kinds of fault come in one seed of twenty");
    }
    if seeds >= SEEDS {
        let unused: Vec<&str> =
            swept.features().into_iter().filter(|(_, (_, times))| *times == 0).map(|(feature, _)| feature).collect();
        assert!(unused.is_empty(), "no seed makes use of {unused:?}");
    }
}

/// Sweeps one profile, and checks that it has no violation and uses its features.
/// `RELAIS_SPECIAL_SEEDS` replaces both numbers of seeds.
fn has_no_violation(profile: Profile, quick: u64, long: u64) {
    let first = number("RELAIS_FIRST_SEED").unwrap_or(1);
    let began = Instant::now();
    let mut swept = sweep(profile, first, seed_count("RELAIS_SPECIAL_SEEDS", quick, long), threads());
    swept.took = began.elapsed();
    println!("{}: {swept}", profile.name());
    let complaints: Vec<String> = swept.violated().take(10).map(|report| report.failure_message()).collect();
    assert!(complaints.is_empty(), "{} seeds broke a promise\n{}", swept.violated().count(), complaints.join("\n"));

    let wanted = match profile {
        Profile::Workflows | Profile::PairWorkflows => WORKFLOW_FEATURES,
        Profile::Services | Profile::PairServices => SERVICE_FEATURES,
        Profile::Sick => SICK_FEATURES,
        Profile::Outages => &["lease: a job outlasts its node's lease", "lease: a firewall fakes a closed port"],
        _ => &[],
    };
    let used = swept.features();
    let is_unused = |feature: &&str| used.get(feature).is_none_or(|(_, times)| *times == 0);
    let unused: Vec<&str> = wanted.iter().copied().filter(is_unused).collect();
    assert!(unused.is_empty() || (swept.reports.len() as u64) < quick, "no seed makes use of {unused:?}");
}

#[test]
fn pairs_have_no_violation() {
    has_no_violation(Profile::Pair, 40, 400);
}

#[test]
fn workflows_have_no_violation() {
    has_no_violation(Profile::Workflows, 25, 400);
}

#[test]
fn workflows_in_pairs_have_no_violation() {
    has_no_violation(Profile::PairWorkflows, 25, 400);
}

#[test]
fn services_have_no_violation() {
    has_no_violation(Profile::Services, 20, 300);
}

#[test]
fn services_in_pairs_have_no_violation() {
    has_no_violation(Profile::PairServices, 20, 300);
}

#[test]
fn leases_have_no_violation() {
    has_no_violation(Profile::Leases, 15, 120);
}

#[test]
fn short_outages_have_no_violation() {
    has_no_violation(Profile::Outages, 12, 300);
}

#[test]
fn short_outages_in_pairs_have_no_violation() {
    has_no_violation(Profile::PairOutages, 8, 200);
}

#[test]
fn sick_nodes_cause_no_violation() {
    has_no_violation(Profile::Sick, 16, 300);
}

#[test]
fn networks_have_no_violation() {
    has_no_violation(Profile::Networks, 30, 600);
}

#[test]
fn external_workers_have_no_violation() {
    has_no_violation(Profile::Outside, 15, 120);
}

#[test]
fn journals_have_no_violation() {
    has_no_violation(Profile::Journals, 300, 2_000);
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in [number("RELAIS_SEED").unwrap_or(7), 8, 9].into_iter().take(if is_long() { 3 } else { 1 }) {
        for profile in Profile::ALL {
            let (first, _) = one_seed(profile, seed, false);
            let (second, _) = one_seed(profile, seed, true);
            let name = profile.name();
            assert_eq!((first.trace_hash, first.events), (second.trace_hash, second.events), "{name} seed {seed}");
        }
    }
}

#[test]
fn a_trace_can_be_replayed() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("trace");
    write_trace(Profile::Pair, 11, &path).expect("a trace");
    let (report, differs) = replay(&path).expect("a replay");
    assert_eq!((report.seed, differs), (11, None));
    let spoiled = std::fs::read_to_string(&path).expect("text").replacen("boots", "sleeps", 1);
    std::fs::write(&path, spoiled).expect("a trace");
    assert!(replay(&path).expect("a replay").1.is_some_and(|differs| differs.contains("sleeps")));
}

#[test]
fn one_seed_again() {
    if let Ok(path) = std::env::var("RELAIS_REPLAY") {
        let (report, differs) = replay(Path::new(&path)).expect("a trace to replay");
        println!("{report:#?}");
        assert_eq!(differs, None, "the run is another one now");
    }
    let seed = number("RELAIS_SEED").unwrap_or(1);
    if let Ok(path) = std::env::var("RELAIS_TRACE") {
        write_trace(profile(), seed, Path::new(&path)).expect("the trace can be written");
    }
    let (report, _) = one_seed(profile(), seed, false);
    println!("{report:#?}");
    assert!(report.violations.is_empty(), "{}", report.failure_message());
}

/// Searches the bug that is planted in this process.
fn search_here() {
    let (first, seeds) = (number("RELAIS_FIRST_SEED"), number("RELAIS_PLANTED_SEEDS"));
    let swept = search(profile(), first.unwrap_or(1), seeds.unwrap_or(PLANTED_SEEDS), 1, 1);
    println!("FOUND IN {} of {}", swept.violated().count(), swept.reports.len());
    if let Some(report) = swept.violated().next() {
        println!("{}: {}", report.seed, report.violations[0]);
    }
}

/// Searches a planted bug, and reports the seed that found it.
fn look_for(name: &str, place: &str, profile: Profile, first: u64) -> bool {
    let this = std::env::current_exe().expect("a test knows its own file");
    let child = Command::new(&this)
        .args(["--exact", "tests::world::planted_bugs_are_found", "--nocapture"])
        .env("RELAIS_PLANTED", name)
        .env("RELAIS_WORLD", profile.name())
        .env("RELAIS_FIRST_SEED", first.to_string())
        .output()
        .expect("a test can run itself");
    let told = String::from_utf8_lossy(&child.stdout).into_owned();
    let mut lines = told.split("FOUND IN ").nth(1).unwrap_or("").lines();
    let (found, example) = (lines.next().unwrap_or("0"), lines.next().unwrap_or(""));
    let example: String = example.chars().take(140).collect();
    println!("{name:<26} ({place}): in {found} seeds of `{}`; {example}", profile.name());
    !found.starts_with('0')
}

/// Runs itself in a child process for each bug, since the switch is read once per process.
#[test]
fn planted_bugs_are_found() {
    if std::env::var_os("RELAIS_PLANTED").is_some() {
        return search_here();
    }
    let only = std::env::var("RELAIS_PLANTED_ONLY").unwrap_or_default();
    let asked_for: Vec<_> = PLANTED.iter().copied().filter(|(name, ..)| name.contains(&only)).collect();
    let missed: Vec<&str> = asked_for
        .iter()
        .filter(|(name, place, profile, seed)| !look_for(name, place, *profile, *seed))
        .map(|(name, ..)| *name)
        .collect();
    println!("{} of {} planted bugs found", asked_for.len() - missed.len(), asked_for.len());
    assert!(missed.is_empty(), "not found: {missed:?}");
}
