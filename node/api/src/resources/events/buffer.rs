//! The latest events of a node, for clients that reconnect.

use parking_lot::Mutex;
use relais_core::ledger::Event;
use relais_protocol::ids::{Generation, Index, JobId};
use relais_protocol::time::UnixMs;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of events.
pub(crate) const EVENTS_MAX: usize = 100_000;
/// The maximum age of an event.
const AGE_MAX: Duration = Duration::from_secs(3_600);

/// The events of a journal entry, as the node reports them.
pub(crate) type Applied = Arc<(Index, Vec<Event>)>;

/// The position of an event in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventId {
    generation: u64,
    index: u64,
    position: u64,
}

impl EventId {
    /// Parses an event id.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|part| part.parse::<u64>().ok());
        let id = Self { generation: numbers.next()??, index: numbers.next()??, position: numbers.next()?? };
        numbers.next().is_none().then_some(id)
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.generation, self.index, self.position)
    }
}

/// The number of latest events whose encoded text is kept, so that it is produced once for all following clients.
const LATEST_EVENTS_MAX: usize = 10_000;

/// The encoded events of a journal entry, while they are among the latest.
type EncodedEvents = Arc<Mutex<Option<Arc<Vec<EncodedEvent>>>>>;

/// The events of one journal entry; never empty.
#[derive(Clone)]
pub(crate) struct Entry {
    generation: u64,
    applied: Applied,
    /// The encoded events; `None` before the first use, and after the text was dropped.
    encoded: EncodedEvents,
    /// When this node applied the entry.
    pub(crate) at: UnixMs,
    seen: Instant,
}

impl Entry {
    pub(crate) fn events(&self) -> &[Event] {
        &self.applied.1
    }

    pub(crate) fn id(&self, position: usize) -> EventId {
        EventId { generation: self.generation, index: self.applied.0.0, position: position as u64 }
    }

    pub(crate) fn last(&self) -> EventId {
        self.id(self.applied.1.len() - 1)
    }

    /// The encoded events. `ledger` encodes them on the first use.
    pub(crate) fn encoded(&self, ledger: impl FnOnce(&Self) -> Vec<EncodedEvent>) -> Arc<Vec<EncodedEvent>> {
        let mut encoded = self.encoded.lock();
        encoded.get_or_insert_with(|| Arc::new(ledger(self))).clone()
    }
}

/// The result of looking for events after a position.
pub(crate) enum Next {
    /// The events of an entry, beginning at `from`.
    Entry { entry: Entry, from: usize },
    /// There are no newer events yet.
    Nothing,
    /// The next events were already deleted. Holds the latest event.
    Lost(Option<EventId>),
}

/// The latest journal entries with events, oldest first.
#[derive(Default)]
pub(crate) struct EventBuffer {
    entries: VecDeque<Entry>,
    events: usize,
    /// The encoded text of the latest entries, each with its number of events.
    latest: VecDeque<(usize, EncodedEvents)>,
    latest_events: usize,
    /// The last event that was deleted. If there is none, it is unknown what happened before the oldest event.
    dropped: Option<EventId>,
}

impl EventBuffer {
    /// Adds the events of a journal entry. `at` and `now` are the time at which this node applied it.
    pub(crate) fn push(&mut self, generation: Generation, applied: Applied, at: UnixMs, now: Instant) {
        if applied.1.iter().any(|event| matches!(event, Event::Loaded)) {
            self.clear();
            return;
        }
        if applied.1.is_empty() {
            return;
        }
        let entry = Entry { generation: generation.0, applied, encoded: EncodedEvents::default(), at, seen: now };
        // A restarted node applies some entries again. Their events are already here.
        if self.entries.back().is_some_and(|newest| newest.last() >= entry.last()) {
            return;
        }
        self.events += entry.events().len();
        self.mark_latest(&entry);
        self.entries.push_back(entry);
        while self.entries.len() > 1 && self.exceeds_limits(now) {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.events -= oldest.events().len();
            self.dropped = Some(oldest.last());
        }
    }

    /// Counts the entry among the latest, and drops the encoded text of older entries.
    fn mark_latest(&mut self, entry: &Entry) {
        self.latest_events += entry.events().len();
        self.latest.push_back((entry.events().len(), entry.encoded.clone()));
        while self.latest_events > LATEST_EVENTS_MAX && self.latest.len() > 1 {
            let Some((events, encoded)) = self.latest.pop_front() else { break };
            self.latest_events -= events;
            *encoded.lock() = None;
        }
    }

    fn exceeds_limits(&self, now: Instant) -> bool {
        let oldest = self.entries.front().map(|entry| entry.seen);
        self.events > EVENTS_MAX || oldest.is_some_and(|seen| now.duration_since(seen) > AGE_MAX)
    }

    /// Deletes everything, because the next events don't follow the stored ones.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The latest event, and the position before the oldest one.
    pub(crate) fn ends(&self) -> (Option<EventId>, Option<EventId>) {
        let before = self.entries.front().map(|oldest| EventId { position: 0, index: 0, ..oldest.id(0) });
        (self.entries.back().map(Entry::last), self.dropped.or(before))
    }

    /// Returns whether all events after `id` are stored or still to come.
    pub(crate) fn has_all_after(&self, id: EventId) -> bool {
        self.dropped.is_some_and(|dropped| id >= dropped)
            || self.entries.front().is_some_and(|oldest| id >= oldest.id(0))
    }

    /// Finds the events after `at`, or the oldest ones if `at` is `None`.
    pub(crate) fn after(&self, at: Option<EventId>) -> Next {
        let Some(oldest) = self.entries.front() else { return Next::Nothing };
        let Some(at) = at else { return Next::Entry { entry: oldest.clone(), from: 0 } };
        let before_all = at.index == 0 && self.dropped.is_none();
        if !before_all && !self.has_all_after(at) {
            return Next::Lost(self.entries.back().map(Entry::last));
        }
        let next = self.entries.partition_point(|entry| entry.last() <= at);
        let Some(entry) = self.entries.get(next) else { return Next::Nothing };
        let is_within = (entry.generation, entry.applied.0.0) == (at.generation, at.index);
        Next::Entry { entry: entry.clone(), from: if is_within { at.position as usize + 1 } else { 0 } }
    }
}

/// An encoded event.
pub(crate) struct EncodedEvent {
    /// The position of the event in its journal entry.
    pub(crate) position: usize,
    pub(crate) name: String,
    /// The job of the event, if it is about a job.
    pub(crate) job: Option<JobId>,
    /// The encoded text.
    pub(crate) text: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::ids::JobId;

    fn entry(index: u64, events: usize) -> Applied {
        let events = (0..events).map(|number| Event::Forgotten(JobId(number as u128))).collect();
        Arc::new((Index(index), events))
    }

    fn ids(buffer: &EventBuffer, mut at: Option<EventId>) -> Vec<String> {
        let mut seen = Vec::new();
        while let Next::Entry { entry, from } = buffer.after(at) {
            seen.extend((from..entry.events().len()).map(|position| entry.id(position).to_string()));
            at = Some(entry.last());
        }
        seen
    }

    #[test]
    fn clients_continue_after_the_last_event_they_saw() {
        let (mut buffer, now) = (EventBuffer::default(), Instant::now());
        assert!(matches!(buffer.after(None), Next::Nothing));
        for (index, events) in [(4, 2), (5, 0), (7, 1)] {
            buffer.push(Generation(0), entry(index, events), UnixMs(1), now);
        }
        buffer.push(Generation(5), entry(8, 1), UnixMs(1), now);
        assert_eq!(ids(&buffer, None), ["0.4.0", "0.4.1", "0.7.0", "5.8.0"]);
        assert_eq!(ids(&buffer, buffer.ends().1), ids(&buffer, None));
        assert_eq!(ids(&buffer, EventId::parse("0.4.0")), ["0.4.1", "0.7.0", "5.8.0"]);
        // The client saw more events of the abandoned generation than this node has.
        assert_eq!(ids(&buffer, EventId::parse("0.9.3")), ["5.8.0"]);
        assert_eq!(ids(&buffer, EventId::parse("5.8.0")), [""; 0]);
        assert!(
            buffer.has_all_after(EventId::parse("5.99.0").unwrap()),
            "this node is behind, and will apply it later"
        );
        assert!(
            !buffer.has_all_after(EventId::parse("0.3.0").unwrap()),
            "there may have been events before the oldest one"
        );
        buffer.push(Generation(5), entry(8, 1), UnixMs(1), now);
        assert_eq!(ids(&buffer, EventId::parse("0.7.0")), ["5.8.0"]);
    }

    #[test]
    fn old_events_are_deleted_by_number_and_age() {
        let (mut buffer, now) = (EventBuffer::default(), Instant::now());
        buffer.push(Generation(0), entry(1, 10), UnixMs(1), now);
        buffer.push(Generation(0), entry(2, EVENTS_MAX - 1), UnixMs(1), now);
        assert!(!buffer.has_all_after(EventId::parse("0.1.8").unwrap()));
        assert!(buffer.has_all_after(EventId::parse("0.1.9").unwrap()), "all later events are stored");
        assert!(matches!(buffer.after(EventId::parse("0.1.3")), Next::Lost(Some(_))));
        buffer.push(Generation(0), entry(3, 1), UnixMs(1), now + AGE_MAX * 2);
        assert_eq!(ids(&buffer, EventId::parse("0.2.99998")), ["0.3.0"]);
        buffer.push(Generation(0), Arc::new((Index(0), vec![Event::Loaded])), UnixMs(1), now);
        assert!(!buffer.has_all_after(EventId::parse("0.3.0").unwrap()));
    }

    #[test]
    fn ids_are_parsed_as_they_are_written() {
        for text in ["0.0.0", "5.812.3"] {
            assert_eq!(EventId::parse(text).map(|id| id.to_string()).as_deref(), Some(text));
        }
        for text in ["", "5", "5.1", "5.1.x", "5.1.2.3", "-1.2.3"] {
            assert_eq!(EventId::parse(text), None, "{text}");
        }
    }
}
