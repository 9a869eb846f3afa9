//! Masks the output of an attempt, and passes it on to its recording and to the node's output log.

use super::json_log::AttemptLog;
use super::recording::Recording;
use super::{Stream, WallClock};
use crate::mask::Mask;

pub(super) struct Sink {
    pub(super) recording: Recording,
    pub(super) mask: Option<Mask>,
    pub(super) log: Option<AttemptLog>,
    pub(super) clock: Option<WallClock>,
    /// The last bytes of stdout and of stderr, while they may be the beginning of a secret.
    pub(super) pending: [Vec<u8>; 2],
}

impl Sink {
    pub(super) fn write(&mut self, stream: Stream, data: &[u8], has_ended: bool) {
        let Some(mask) = &self.mask else { return self.store(stream, data) };
        let pending = &mut self.pending[usize::from(stream == Stream::Stderr)];
        pending.extend_from_slice(data);
        let masked = mask.stream(pending, has_ended);
        self.store(stream, &masked);
    }

    fn store(&mut self, stream: Stream, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        if let Some(log) = &mut self.log {
            log.write(stream, data);
        }
        let time = self.clock.as_ref().map(|clock| clock());
        self.recording.write(stream, data, time);
    }
}
