//! F8: a network that loses and delays packets, and a link that flaps.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::{Cluster, Options};
use crate::network_proxy::Rule;
use std::time::Duration;
use tokio::time::Instant;

/// The duration of the fault in a long run, and otherwise.
const FAULT_TIME: Duration = Duration::from_secs(20);
const FAULT_TIME_QUICK: Duration = Duration::from_secs(2);
/// The share of submits that must be acknowledged.
const SHARE_MIN: f64 = 0.5;
/// The number of clients. Each submits once per second, so few of them wait at a time.
const CLIENTS: usize = 60;
/// How long a flapping link is up, and down.
const FLAP: Duration = Duration::from_secs(2);
/// The epoch may change once in this time, in seconds.
const EPOCH_EVERY_S: u64 = 10;

/// A lossy network.
pub(crate) const F8: Fault = Fault {
    id: "F8",
    title: "20 % loss, 100 ± 50 ms; a link flapping 2 s up, 2 s down",
    variants: &[Variant::timed("loss", loss), Variant::timed("flapping", flapping)],
};

/// Disturbs the network with `bad` for a while, and measures the share of submits that got through.
fn measure_losses(run: &mut Run, bad: impl FnOnce(&Scenario, Duration), good: impl FnOnce(&Cluster)) {
    let cluster = Cluster::start(3, Options { proxy: true, ..Options::default() });
    let mut scenario = Scenario::with(run, cluster, CLIENTS, 1.0);
    scenario.await_acknowledged(CLIENTS);
    let time = run.size(FAULT_TIME_QUICK, FAULT_TIME);
    let (_, epoch) = scenario.cluster.dispatcher();
    let (before, from, began) = (scenario.load.acknowledged(), scenario.cluster.now(), Instant::now());
    bad(&scenario, time);
    let took = began.elapsed().as_secs_f64();
    let acknowledged = scenario.load.acknowledged() - before;
    good(&scenario.cluster);
    scenario.heal();
    let whole = scenario.cluster.await_whole();
    // Leases can expire if enough heartbeats are lost.
    scenario.declare_outage_of_all(from);
    let share = acknowledged as f64 / (took * CLIENTS as f64);
    let epochs = whole.epoch - epoch;
    run.note(format!("{:.0} % of what was offered, epochs {epochs} in {took:.0} s", share * 100.0));
    scenario.close(run);
    if run.is_long() {
        assert!(share >= SHARE_MIN, "only {:.0} % of what was offered came through", share * 100.0);
        let allowed = (took as u64).div_ceil(EPOCH_EVERY_S);
        assert!(epochs <= allowed, "{epochs} epochs in {took:.0} s");
    }
}

fn loss(run: &mut Run) {
    let rule = Rule {
        drop: 0.2,
        double: 0.05,
        delay: Duration::from_millis(50),
        jitter: Duration::from_millis(100),
        ..Rule::default()
    };
    let bad = |scenario: &Scenario, time| {
        scenario.cluster.proxy.as_ref().expect("a network proxy").set_all(rule);
        let end = Instant::now() + time;
        scenario.await_acknowledged(CLIENTS);
        scenario.run_load_for(end.saturating_duration_since(Instant::now()));
    };
    measure_losses(run, bad, |cluster| cluster.proxy.as_ref().expect("a network proxy").set_all(Rule::pass()));
}

fn flapping(run: &mut Run) {
    let number = run.number;
    let bad = |scenario: &Scenario, time| {
        let (dispatcher, _) = scenario.cluster.dispatcher();
        let other = scenario.cluster.others(dispatcher)[number % 2];
        let proxy = scenario.cluster.proxy.as_ref().expect("a network proxy");
        let end = Instant::now() + time;
        while Instant::now() < end {
            for rule in [Rule::cut(), Rule::pass()] {
                proxy.set((dispatcher, other), rule);
                proxy.set((other, dispatcher), rule);
                scenario.run_load_for(FLAP);
            }
        }
    };
    measure_losses(run, bad, |cluster| cluster.proxy.as_ref().expect("a network proxy").set_all(Rule::pass()));
}
