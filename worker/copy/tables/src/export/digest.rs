//! Summarises the rows of a window that are too many to remember one by one.
//!
//! A single sum would change whenever a row leaves the window because it was updated or deleted, which is healthy. So the rows are
//! spread over many buckets, each with a count and a sum. A bucket that changed without shrinking has received a row.

use super::fingerprint::{self, Fingerprint};
use serde::{Deserialize, Serialize};

const BUCKETS: usize = 1 << 15;

/// Each bucket has a number of rows and the sum of their hashes. There are no buckets until a row is added.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Digest(Vec<[u32; 2]>);

impl Digest {
    pub(super) fn bucket_of(row: Fingerprint) -> usize {
        // Both halves are equal if the table has only its key and its time, so they must not cancel out.
        (row.identity.rotate_left(16) ^ row.content) as usize % BUCKETS
    }

    pub(super) fn add(&mut self, row: Fingerprint) {
        self.0.resize(BUCKETS, [0, 0]);
        let [count, sum] = &mut self.0[Self::bucket_of(row)];
        *count += 1;
        *sum = sum.wrapping_add(row.identity).wrapping_add(row.content.wrapping_mul(2));
    }

    pub(super) fn rows(&self) -> u64 {
        self.0.iter().map(|[count, _]| u64::from(*count)).sum()
    }

    /// Returns the buckets that have a new or changed row.
    pub(super) fn arrivals_since(&self, earlier: &Self) -> impl Iterator<Item = usize> {
        let has_arrival = |at: &usize| {
            let ([count, sum], [old_count, old_sum]) = (self.0[*at], earlier.0.get(*at).copied().unwrap_or_default());
            count > old_count || (count == old_count && sum != old_sum)
        };
        (0..self.0.len()).filter(has_arrival)
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        fingerprint::encode(digest.0.into_iter())
    }
}

impl TryFrom<String> for Digest {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        fingerprint::decode(&text).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(ids: impl Iterator<Item = u32>) -> Digest {
        let mut digest = Digest::default();
        ids.for_each(|id| {
            digest.add(Fingerprint { identity: fingerprint::hash([id.to_string().as_str()]), content: 0 })
        });
        digest
    }

    #[test]
    fn rows_that_leave_are_no_arrivals_and_do_not_hide_one() {
        let before = digest(0..200_000);
        assert_eq!(digest(2_000..200_000).arrivals_since(&before).count(), 0);
        assert_eq!(digest(2_000..200_001).arrivals_since(&before).count(), 1);
    }
}
