//! A sorted set of waiting jobs that needs about 15 bytes for each job.
//!
//! The elements are stored in chunks. In a chunk, only the difference to the previous element is stored. The
//! differences are small: timestamps and journal positions are close to each other, and ids begin with a timestamp. The
//! first element of a chunk is not encoded, so the two most frequent operations, to remove the first element and to
//! append one, decode at most one element.

use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::JobPosition;
use relais_protocol::time::UnixMs;
use std::collections::VecDeque;

/// The time since which a job can start, its position in the journal, and its id.
pub(super) type Arrival = (UnixMs, JobPosition, JobId);

/// The maximum number of elements in a chunk.
const CHUNK_LEN: usize = 64;

/// A range of neighbouring elements. Never empty.
#[derive(Clone, Debug)]
struct Chunk {
    first: Arrival,
    last: Arrival,
    len: usize,
    /// The differences between all elements after the first. They begin at `start`.
    encoded: Vec<u8>,
    start: usize,
}

/// A sorted set of jobs.
#[derive(Clone, Debug, Default)]
pub(super) struct CompactSet {
    chunks: VecDeque<Chunk>,
}

fn write_varint(into: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

fn read_varint(from: &[u8], at: &mut usize) -> u64 {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = from[*at];
        *at += 1;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return number;
        }
        shift += 7;
    }
}

/// Appends the difference between two neighbouring elements.
fn encode(into: &mut Vec<u8>, before: Arrival, next: Arrival) {
    write_varint(into, next.0.0.wrapping_sub(before.0.0));
    let step = next.1.0.wrapping_sub(before.1.0) as i64;
    // Zigzag encoding, so that small negative numbers are short, too.
    write_varint(into, (step << 1 ^ step >> 63) as u64);
    let shared = (next.2.0 ^ before.2.0).leading_zeros() as usize / 8;
    into.push(shared as u8);
    into.extend_from_slice(&next.2.0.to_be_bytes()[shared..]);
}

/// Decodes the element after `before`.
fn decode(from: &[u8], at: &mut usize, before: Arrival) -> Arrival {
    let time = before.0.0.wrapping_add(read_varint(from, at));
    let step = read_varint(from, at);
    let position = before.1.0.wrapping_add(step >> 1 ^ (step & 1).wrapping_neg());
    let shared = usize::from(from[*at]);
    *at += 1;
    let mut id = before.2.0.to_be_bytes();
    id[shared..].copy_from_slice(&from[*at..*at + 16 - shared]);
    *at += 16 - shared;
    (UnixMs(time), JobPosition(position), JobId(u128::from_be_bytes(id)))
}

impl Chunk {
    fn new(sorted: &[Arrival]) -> Self {
        let mut encoded = Vec::new();
        for pair in sorted.windows(2) {
            encode(&mut encoded, pair[0], pair[1]);
        }
        encoded.shrink_to_fit();
        Self { first: sorted[0], last: sorted[sorted.len() - 1], len: sorted.len(), encoded, start: 0 }
    }

    fn iter(&self) -> impl Iterator<Item = Arrival> {
        let (mut at, mut last) = (self.start, self.first);
        let following = (1..self.len).map(move |_| {
            last = decode(&self.encoded, &mut at, last);
            last
        });
        std::iter::once(self.first).chain(following)
    }

    fn push_last(&mut self, arrival: Arrival) {
        encode(&mut self.encoded, self.last, arrival);
        self.last = arrival;
        self.len += 1;
        if self.len == CHUNK_LEN {
            self.encoded.shrink_to_fit();
        }
    }

    /// Removes the first of at least two elements.
    fn pop_first(&mut self) {
        self.first = decode(&self.encoded, &mut self.start, self.first);
        self.len -= 1;
    }
}

impl CompactSet {
    /// Returns the index of the only chunk that can contain `arrival`.
    fn chunk_of(&self, arrival: Arrival) -> usize {
        // Nearly all changes are at one of the ends. In a long queue, each step of a search misses the CPU's cache.
        match (self.chunks.front(), self.chunks.back()) {
            (Some(front), _) if arrival <= front.last => 0,
            (_, Some(back)) if back.first <= arrival => self.chunks.len() - 1,
            _ => self.chunks.partition_point(|chunk| chunk.first <= arrival).saturating_sub(1),
        }
    }

    /// Adds a job. Does nothing if it is already there.
    pub(super) fn insert(&mut self, arrival: Arrival) {
        let at = self.chunk_of(arrival);
        let is_last = at + 1 >= self.chunks.len();
        let Some(chunk) = self.chunks.get_mut(at) else {
            self.chunks.push_back(Chunk::new(&[arrival]));
            return;
        };
        if is_last && arrival > chunk.last {
            if chunk.len < CHUNK_LEN {
                chunk.push_last(arrival);
            } else {
                self.chunks.push_back(Chunk::new(&[arrival]));
            }
            return;
        }
        let mut all: Vec<Arrival> = chunk.iter().collect();
        let Err(position) = all.binary_search(&arrival) else { return };
        all.insert(position, arrival);
        let (one, other) = all.split_at(if all.len() > CHUNK_LEN { all.len() / 2 } else { all.len() });
        *chunk = Chunk::new(one);
        if !other.is_empty() {
            self.chunks.insert(at + 1, Chunk::new(other));
        }
    }

    /// Removes a job. Does nothing if it is not there.
    pub(super) fn remove(&mut self, arrival: Arrival) {
        let at = self.chunk_of(arrival);
        let Some(chunk) = self.chunks.get_mut(at) else { return };
        if chunk.first == arrival && chunk.len > 1 {
            chunk.pop_first();
            return;
        }
        let mut all: Vec<Arrival> = chunk.iter().collect();
        let Ok(position) = all.binary_search(&arrival) else { return };
        all.remove(position);
        if all.is_empty() {
            self.chunks.remove(at);
            self.shrink();
        } else {
            *chunk = Chunk::new(&all);
        }
    }

    /// Releases memory after many jobs were removed.
    fn shrink(&mut self) {
        if self.chunks.capacity() > 64 && self.chunks.len() < self.chunks.capacity() / 4 {
            self.chunks.shrink_to(self.chunks.len() * 2);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns the first element.
    pub(super) fn first(&self) -> Option<Arrival> {
        self.chunks.front().map(|chunk| chunk.first)
    }

    /// Returns the number of elements before the first one for which `is_before` returns `false`.
    pub(super) fn count_while(&self, is_before: impl Fn(Arrival) -> bool) -> usize {
        let whole = self.chunks.partition_point(|chunk| is_before(chunk.last));
        let part =
            self.chunks.get(whole).map_or(0, |chunk| chunk.iter().take_while(|arrival| is_before(*arrival)).count());
        self.chunks.range(..whole).map(|chunk| chunk.len).sum::<usize>() + part
    }

    /// Returns all elements in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = Arrival> {
        self.chunks.iter().flat_map(Chunk::iter)
    }
}

/// The division into chunks does not matter.
impl PartialEq for CompactSet {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for CompactSet {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn any_arrival() -> impl Strategy<Value = Arrival> {
        let time = prop_oneof![0u64..20, any::<u64>()];
        let position = prop_oneof![0u64..40, any::<u64>()];
        let id = prop_oneof![0u128..300, any::<u128>()];
        (time, position, id).prop_map(|(time, position, id)| (UnixMs(time), JobPosition(position), JobId(id)))
    }

    fn check(set: &CompactSet, model: &BTreeSet<Arrival>) {
        assert!(set.iter().eq(model.iter().copied()), "{set:?} is not {model:?}");
        assert_eq!(set.first(), model.first().copied());
        assert_eq!(set.is_empty(), model.is_empty());
        assert!(set.chunks.iter().all(|chunk| (1..=CHUNK_LEN).contains(&chunk.len)));
        for limit in model.iter().step_by(7) {
            assert_eq!(set.count_while(|arrival| arrival < *limit), model.range(..limit).count());
        }
    }

    proptest! {
        #[test]
        fn behaves_like_a_sorted_set(arrivals in proptest::collection::vec(any_arrival(), 1..300), seed: u64) {
            let (mut set, mut model) = (CompactSet::default(), BTreeSet::new());
            for arrival in &arrivals {
                set.insert(*arrival);
                set.insert(*arrival);
                model.insert(*arrival);
            }
            check(&set, &model);
            let mut dice = seed;
            while !model.is_empty() {
                dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                // In practice, it is mostly the first element that is removed.
                let at = if dice >> 62 == 0 { (dice >> 33) as usize % model.len() } else { 0 };
                let arrival = *model.iter().nth(at).unwrap();
                set.remove(arrival);
                set.remove(arrival);
                model.remove(&arrival);
                if model.len() % 16 == 0 {
                    check(&set, &model);
                }
            }
            prop_assert!(set.is_empty() && set == CompactSet::default());
        }
    }

    #[test]
    fn uses_less_than_20_bytes_per_job() {
        let mut set = CompactSet::default();
        for n in 0..100_000u64 {
            // Ids from the same millisecond are not in order.
            let id = u128::from(n / 50) << 80 | u128::from(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) << 8;
            set.insert((
                UnixMs(n / 50),
                JobPosition::new(relais_protocol::ids::Index(n / 500), (n % 500) as usize),
                JobId(id),
            ));
        }
        let encoded: usize = set.chunks.iter().map(|chunk| chunk.encoded.capacity()).sum();
        let all = encoded + set.chunks.capacity() * size_of::<Chunk>();
        assert!(all < 100_000 * 20, "{all} bytes for 100,000");
        for arrival in set.clone().iter() {
            set.remove(arrival);
        }
        assert!(set.is_empty() && set.chunks.capacity() <= 64);
    }
}
