//! Tells the service manager, such as systemd, when this node serves and that it needs more time to stop. Without a
//! service manager, nothing happens.

use sd_notify::NotifyState;

/// How much longer the service manager waits for a node that waits for its jobs, in µs.
const EXTENSION_US: u32 = 60_000_000;

/// The node serves requests.
pub(super) fn ready() {
    // A node that restarted in the same process must clear its last status.
    notify(&[NotifyState::Ready]);
    set_status("");
}

/// The node is being stopped.
pub(super) fn stopping() {
    notify(&[NotifyState::Stopping]);
}

/// The node waits for running jobs. Must be called again within a minute.
pub(super) fn extend_stop() {
    notify(&[NotifyState::ExtendTimeoutUsec(EXTENSION_US)]);
}

/// Sets the line that `systemctl status` shows.
pub(super) fn set_status(status: &str) {
    notify(&[NotifyState::Status(status)]);
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, ?state, "could not notify the service manager; it may restart or kill this node");
    }
}
