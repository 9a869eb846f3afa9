//! Checks an export that had no snapshot. A row that moves within an index during such a read can be missed or read twice.
//!
//! Locking the rows would stop the application's writes for the whole export. So the query runs again, and the two results must agree.

use crate::error::{Error, Result};
use crate::row::Row;
use xxhash_rust::xxh3::xxh3_64;

const CHANGED: &str = "the rows changed during the export, and the source has no snapshots, so some may be missing or \
    duplicated. Retry at a quieter time, or ask a database administrator to run ALTER DATABASE CURRENT SET \
    ALLOW_SNAPSHOT_ISOLATION ON. To accept the risk, or for a query with random values, set `allow_inexact`";

/// Summarises a result, whatever the order of its rows.
#[derive(Default)]
pub(super) struct Digest {
    rows: u64,
    columns: Vec<ColumnDigest>,
}

struct ColumnDigest {
    sum: u64,
    first: u64,
    varies: bool,
}

impl Digest {
    pub(super) fn add(&mut self, row: &Row) {
        self.rows += 1;
        for (at, value) in row.values().enumerate() {
            let hash = value.map_or(0, |text| xxh3_64(text.as_bytes()));
            if at == self.columns.len() {
                self.columns.push(ColumnDigest { sum: 0, first: hash, varies: false });
            }
            let column = &mut self.columns[at];
            column.sum = column.sum.wrapping_add(hash);
            column.varies |= hash != column.first;
        }
    }

    pub(super) fn confirm(&self, second: &Self) -> Result<()> {
        // A column like `GETDATE()` has one value in each read, but another one in the next.
        let agrees =
            |(one, other): (&ColumnDigest, &ColumnDigest)| one.sum == other.sum || !(one.varies || other.varies);
        let is_same = self.rows == second.rows && self.columns.iter().zip(&second.columns).all(agrees);
        if is_same { Ok(()) } else { Err(Error::Failed(CHANGED.to_owned())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(ids: &[u32], time: &str) -> Digest {
        let mut digest = Digest::default();
        for id in ids {
            let mut row = Row::default();
            row.push_display(id);
            row.push(time);
            digest.add(&row);
        }
        digest
    }

    #[test]
    fn only_the_order_of_rows_and_constant_columns_may_differ() {
        let first = digest(&[1, 2, 3], "12:00");
        assert!(first.confirm(&digest(&[3, 1, 2], "12:01")).is_ok());
        for ids in [&[1, 2][..], &[1, 2, 2], &[1, 2, 3, 4]] {
            assert!(first.confirm(&digest(ids, "12:00")).is_err(), "{ids:?}");
        }
    }
}
