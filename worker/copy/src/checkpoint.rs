//! What an attempt tells the next one. It only saves work: the target shows what is really there.

use crate::host;
use crate::listing::Key;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// These two keep a checkpoint under 4 KiB.
const NAME_MAX: usize = 1_024;
const UPLOADS_MAX: usize = 96;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Saved {
    /// When the first attempt began.
    began: UnixMs,
    /// All files up to this one are done.
    done: Option<String>,
    /// A hash of the id and the source's version for each upload whose parts come from that version.
    uploads: Vec<String>,
}

pub(crate) struct Checkpoint {
    earlier: Option<Saved>,
    current: Saved,
    written: Option<Saved>,
    /// The files that were begun and are not done, by their number, with the name of the file before each.
    open: BTreeMap<usize, Option<String>>,
    last_begun: Option<String>,
    /// Whether a file has failed. No later one can count as done.
    is_stuck: bool,
}

impl Checkpoint {
    pub(crate) fn load() -> Self {
        let earlier: Option<Saved> = host::read(host::CHECKPOINT);
        let current = earlier.clone().unwrap_or_else(|| Saved { began: host::now(), done: None, uploads: Vec::new() });
        Self { earlier, current, written: None, open: BTreeMap::new(), last_begun: None, is_stuck: false }
    }

    /// Returns when the first attempt began, if this is a later one.
    pub(crate) fn resumes(&self) -> Option<UnixMs> {
        self.earlier.as_ref().map(|earlier| earlier.began)
    }

    /// Returns whether an earlier attempt was done with a file that has not changed since.
    pub(crate) fn was_done(&self, key: &Key, modified: Option<UnixMs>) -> bool {
        let Some(Saved { began, done: Some(done), .. }) = &self.earlier else { return false };
        modified.is_some_and(|time| time.plus(1_000) < *began) && *key <= Key::new(done)
    }

    pub(crate) fn begin(&mut self, number: usize, name: &str) {
        if !self.is_stuck {
            self.open.insert(number, self.last_begun.replace(name.to_owned()));
        }
        if self.written.is_none() {
            self.save();
        }
    }

    pub(crate) fn end(&mut self, number: usize, is_done: bool) {
        self.is_stuck |= !is_done;
        if is_done {
            self.open.remove(&number);
        }
    }

    pub(crate) fn trusts(&self, upload: &String) -> bool {
        self.current.uploads.contains(upload)
    }

    pub(crate) fn trust(&mut self, upload: String) {
        self.forget(&upload);
        self.current.uploads.insert(0, upload);
        self.current.uploads.truncate(UPLOADS_MAX);
    }

    pub(crate) fn forget(&mut self, upload: &str) {
        self.current.uploads.retain(|known| known != upload);
    }

    /// Writes the checkpoint if work has begun and it has changed.
    pub(crate) fn save(&mut self) {
        let done = self.open.values().next().unwrap_or(&self.last_begun);
        if let Some(done) = done
            && done.len() <= NAME_MAX
            && !done.contains(char::is_control)
        {
            self.current.done = Some(done.clone());
        }
        if self.last_begun.is_some()
            && self.written.as_ref() != Some(&self.current)
            && host::write(host::CHECKPOINT, &self.current).is_ok()
        {
            self.written = Some(self.current.clone());
        }
    }
}
