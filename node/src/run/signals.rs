//! The signals that stop a node.

use crate::run::StartFailed;
use relais_worker::spawner::Spawner;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(super) struct StopSignals {
    pub(super) term: Signal,
    pub(super) int: Signal,
    pub(super) drain: Signal,
    pub(super) again: Signal,
}

impl StopSignals {
    /// From now on, these signals no longer kill the process. `spawner` is `None` on a witness.
    pub(super) fn listen(spawner: Option<&Spawner>) -> Result<Self, StartFailed> {
        let listen = |kind| signal(kind).map_err(|error| StartFailed(format!("cannot listen for signals: {error}")));
        let signals = Self {
            term: listen(SignalKind::terminate())?,
            int: listen(SignalKind::interrupt())?,
            drain: listen(SignalKind::user_defined1())?,
            again: listen(SignalKind::user_defined2())?,
        };
        if let Some(Err(error)) = spawner.map(Spawner::await_stop) {
            tracing::warn!(%error, "could not install a signal handler; if a signal that stops this node also kills \
                its jobs, those jobs will count as failed");
        }
        Ok(signals)
    }
}
