//! Compares the rows that a window has now with those that it had, and decides which ones to deliver.

use super::fingerprint::{Counted, Fingerprint};
use std::collections::{HashMap, HashSet};

/// What a copy does about a row that differs from the remembered one.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    /// Whether a changed row is a new version. It isn't if the cursor only counts inserts, like an id.
    pub(super) follows_updates: bool,
    /// Whether the destination can take a row twice.
    pub(super) may_repeat: bool,
    /// Whether the source has a primary key. Such a source is a table, so it has no column like `now()`.
    pub(super) has_key: bool,
    /// False after a column was dropped or retyped.
    pub(super) has_comparable_contents: bool,
    pub(super) is_time: bool,
}

/// The rows of a window that were read again.
#[derive(Default)]
pub(super) struct Reread {
    pub(super) known: Vec<Fingerprint>,
    pub(super) unknown: Vec<Fingerprint>,
    /// The remembered rows that weren't found.
    pub(super) gone: Vec<Fingerprint>,
}

/// The rows to deliver.
#[derive(Default)]
pub(super) struct Late {
    /// All rows with these identities, whose contents may differ from one query to the next.
    pub(super) identities: HashSet<u32>,
    pub(super) rows: Counted,
    pub(super) count: usize,
    /// Whether the contents mean nothing in this run.
    pub(super) ignores_contents: bool,
    /// Whether a known row has other contents now, although updates aren't followed.
    pub(super) has_ignored_changes: bool,
    /// Why some rows can't be delivered exactly once. They are left out.
    pub(super) doubt: Option<&'static str>,
    /// The rows that are gone, and that no other version has replaced.
    pub(super) absent: Vec<Fingerprint>,
}

/// How many rows with one identity are in each group.
#[derive(Clone, Copy, Default)]
struct Counts {
    known: u32,
    unknown: u32,
    gone: u32,
}

impl Reread {
    pub(super) fn late_rows(self, policy: Policy) -> Late {
        let mut counts: HashMap<u32, Counts> = HashMap::new();
        self.unknown.iter().for_each(|row| counts.entry(row.identity).or_default().unknown += 1);
        self.gone.iter().for_each(|row| counts.entry(row.identity).or_default().gone += 1);
        if !counts.is_empty() {
            self.known.iter().for_each(|row| _ = counts.entry(row.identity).and_modify(|same| same.known += 1));
        }

        let has_replacements = counts.values().any(|same| same.unknown > 0 && same.gone > 0);
        let is_volatile = !policy.has_key && self.known.is_empty() && has_replacements;
        let has_similar_size = !self.gone.is_empty() && self.unknown.len() > 1.max(self.gone.len() / 2);
        if policy.is_time && !policy.may_repeat && self.known.is_empty() && !has_replacements && has_similar_size {
            let doubt = Some("all of the most recent rows have other times now, as after a change of time zone");
            return Late { doubt, ..Late::default() };
        }

        let mut late = Late { ignores_contents: is_volatile || !policy.has_comparable_contents, ..Late::default() };
        let mut exact = Vec::new();
        for row in &self.unknown {
            let Counts { known, unknown, gone } = counts[&row.identity];
            let is_new = known + gone == 0;
            if is_new || (late.ignores_contents && policy.may_repeat) {
                late.identities.insert(row.identity);
            } else if late.ignores_contents && gone > 0 && unknown > gone {
                late.doubt =
                    Some("a row was added among others with the same value, and their contents can't be compared");
                continue;
            } else if (late.ignores_contents && gone > 0)
                || (!policy.follows_updates && (known, unknown, gone) == (0, 1, 1))
            {
                late.has_ignored_changes = true;
                continue;
            } else {
                exact.push(*row);
            }
            late.count += 1;
        }

        late.rows = exact.into_iter().collect();
        late.absent = self.gone.into_iter().filter(|row| counts[&row.identity].unknown == 0).collect();
        late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: Policy = Policy {
        follows_updates: true,
        may_repeat: false,
        has_key: true,
        has_comparable_contents: true,
        is_time: true,
    };

    fn late(policy: Policy, groups: [&[(u32, u32)]; 3]) -> Result<usize, &'static str> {
        let rows =
            |pairs: &[(u32, u32)]| pairs.iter().map(|&(identity, content)| Fingerprint { identity, content }).collect();
        let [known, unknown, gone] = groups.map(rows);
        let late = Reread { known, unknown, gone }.late_rows(policy);
        late.doubt.map_or(Ok(late.count), Err)
    }

    #[test]
    fn a_changed_row_is_a_new_version_unless_the_cursor_counts_inserts() {
        let groups: [&[_]; 3] = [&[(1, 1)], &[(2, 20), (3, 3)], &[(2, 2)]];
        assert_eq!(late(TABLE, groups), Ok(2));
        assert_eq!(late(Policy { follows_updates: false, ..TABLE }, groups), Ok(1));
    }

    #[test]
    fn a_query_whose_rows_all_differ_repeats_none_of_them() {
        let query = Policy { has_key: false, ..TABLE };
        assert_eq!(late(query, [&[], &[(1, 10), (2, 20), (3, 30)], &[(1, 1), (2, 2)]]), Ok(1));

        let ambiguous: [&[_]; 3] = [&[], &[(1, 10), (1, 11)], &[(1, 1)]];
        assert!(late(query, ambiguous).is_err());
        assert_eq!(late(Policy { may_repeat: true, ..query }, ambiguous), Ok(2));
    }
}
