//! Decides how long a file must be watched before it counts as complete.

use crate::host;
use relais_formats::QUIET_MS;
use relais_protocol::time::UnixMs;
use std::time::Duration;

/// A file of this age need not be watched. It is twice the quiet time, because file times come from another clock.
pub(crate) const COMPLETE_AGE_MS: u64 = 2 * QUIET_MS;

/// Returns how much longer a file with this time must stay unchanged, after it was watched for a while.
pub(crate) fn time_to_watch(modified: Option<UnixMs>, watched: Duration) -> Duration {
    let rest_of_quiet_time = Duration::from_millis(QUIET_MS).saturating_sub(watched);
    let until_old = modified.map(|time| Duration::from_millis(time.plus(COMPLETE_AGE_MS).since(host::now())));
    until_old.map_or(rest_of_quiet_time, |until_old| until_old.min(rest_of_quiet_time))
}
