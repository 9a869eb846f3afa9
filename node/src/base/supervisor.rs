//! Restarts actors that have died. An actor that panics ends silently, but its [`ExitSignal`] is dropped with it. The
//! actor is then restarted after a pause. After five exits within a minute, the process ends.

use crate::base::exit::give_up;
use parking_lot::Mutex;
use relais_host::clock::Clock;
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// The number of exits within [`WINDOW_MS`] after which the process ends.
const EXITS_MAX: usize = 5;
const WINDOW_MS: u64 = 60_000;
/// The first pause. It doubles with each exit in the window.
const PAUSE: Duration = Duration::from_millis(50);
/// An actor that has run for this time counts as healthy again.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct ActorHealth {
    /// The actor's current problem, if it has one.
    problem: Option<String>,
    restarts: u64,
}

/// The health of the actors that have died since the process started.
#[derive(Debug, Default)]
pub(crate) struct Health(Mutex<BTreeMap<&'static str, ActorHealth>>);

impl Health {
    fn record_restart(&self, actor: &'static str, problem: String) {
        let mut actors = self.0.lock();
        let actor = actors.entry(actor).or_default();
        actor.problem = Some(problem);
        actor.restarts += 1;
    }

    fn record_recovery(&self, actor: &'static str) {
        if let Some(actor) = self.0.lock().get_mut(actor) {
            actor.problem = None;
        }
    }

    /// Returns what is wrong with an actor, if anything.
    #[must_use]
    pub(crate) fn problem_of(&self, actor: &str) -> Option<String> {
        self.0.lock().get(actor)?.problem.clone()
    }

    /// Returns how often an actor was restarted.
    #[must_use]
    pub(crate) fn restarts(&self, actor: &str) -> u64 {
        self.0.lock().get(actor).map_or(0, |actor| actor.restarts)
    }

    /// Describes the first problem of any actor.
    #[must_use]
    pub(crate) fn first_problem(&self) -> Option<String> {
        self.0.lock().iter().find_map(|(name, actor)| Some(format!("its {name} {}", actor.problem.as_ref()?)))
    }
}

/// Set when the node stops, so that actors are not restarted any more.
#[derive(Clone, Default)]
pub(crate) struct Shutdown(Arc<AtomicBool>);

impl Shutdown {
    /// Begins the shutdown.
    pub(crate) fn begin(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Belongs to a running actor, and reports its exit when it is dropped.
struct ExitSignal {
    exits: UnboundedSender<()>,
    shutdown: Shutdown,
}

impl Drop for ExitSignal {
    fn drop(&mut self) {
        if !self.shutdown.0.load(Ordering::Acquire) {
            // The receiver exists as long as the process.
            let _ = self.exits.send(());
        }
    }
}

/// Starts an actor, and restarts it when it has died. `start` gets a value that the actor must own until it exits.
/// `on_exit` is called after each exit.
pub(crate) fn supervise(
    name: &'static str,
    (clock, health): (Clock, Arc<Health>),
    shutdown: Shutdown,
    start: impl Fn(Box<dyn Send>) + Send + 'static,
    on_exit: impl Fn() + Send + 'static,
) {
    let (sender, mut exits) = unbounded_channel();
    let signal = move || Box::new(ExitSignal { exits: sender.clone(), shutdown: shutdown.clone() });
    start(signal());
    let mut recent: VecDeque<Mono> = VecDeque::new();
    actix_rt::spawn(async move {
        loop {
            let Ok(exit) = tokio::time::timeout(HEALTHY_AFTER, exits.recv()).await else {
                health.record_recovery(name);
                continue;
            };
            if exit.is_none() {
                return;
            }
            on_exit();
            let now = clock.mono();
            recent.push_back(now);
            recent.retain(|at| now.since(*at) < WINDOW_MS);
            let count = recent.len();
            let pause = PAUSE * (1 << count);
            tracing::error!(part = name, count, ?pause, "an actor died and is being restarted");
            health.record_restart(name, format!("died {count} times within a minute and is being restarted"));
            if count >= EXITS_MAX {
                give_up(&format!("the {name} died {count} times within a minute; see the log for details"));
            }
            tokio::time::sleep(pause).await;
            start(signal());
        }
    });
}
