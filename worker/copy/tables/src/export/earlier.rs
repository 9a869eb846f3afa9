//! Works out how far the rows that the last run remembered can be compared with today's, after the source or the query has changed.

use super::boundary::{Boundary, Details};
use super::fingerprint::{self, Fingerprint, Fingerprints};
use super::since::Since;
use crate::row::{self, Column, Row, Type};

/// The columns of a source, and what a cursor makes of them.
pub(super) struct Source<'a> {
    pub(super) columns: &'a [Column],
    /// The positions of the cursor column and the primary key.
    pub(super) identity: &'a [usize],
    pub(super) follows_updates: bool,
    pub(super) since: &'a Since<'a>,
}

/// What the last run stored.
#[derive(Default)]
pub(super) struct Earlier {
    pub(super) boundary: Boundary,
    pub(super) details: Details,
    /// If not, the rows with NULL count as delivered.
    pub(super) knows_nulls: bool,
    pub(super) has_comparable_contents: bool,
    pub(super) translation: Translation,
    /// Set if nothing can be compared.
    pub(super) doubt: Option<&'static str>,
}

/// Turns a row's fingerprint into the one that the last run would have given it.
#[derive(Clone, Default)]
pub(super) struct Translation {
    /// The positions of the last run's columns, if there are more now.
    columns: Option<Vec<usize>>,
    /// Set if other columns identify a row now, as after a table was replaced by a query.
    pub(super) lacks_identity: bool,
}

impl Translation {
    pub(super) fn apply(&self, current: Fingerprint, row: &Row, buffer: &mut Vec<u8>) -> Fingerprint {
        let earlier = self.columns.as_ref().map_or(current, |columns| current.with_content_of(row, columns, buffer));
        if self.lacks_identity { earlier.without_identity() } else { earlier }
    }
}

impl Source<'_> {
    /// Returns a boundary that only describes the source.
    pub(super) fn describe(&self) -> Boundary {
        let details = Details {
            identity: self.identity_hash(),
            query: fingerprint::hash([self.since.written_query]),
            columns: self.since.copied_columns(self.columns),
            ..Details::default()
        };
        Boundary { layout: self.layout(0..self.columns.len()), details: Some(details), ..Boundary::default() }
    }

    fn identity_hash(&self) -> u32 {
        fingerprint::hash(self.identity.iter().map(|at| self.columns[*at].name.as_str()))
    }

    /// Includes as much of each type as decides how its values are spelt.
    fn layout(&self, positions: impl Iterator<Item = usize>) -> u32 {
        let spelling = |kind: &Type| match kind {
            _ if self.since.takes_text || kind.is_integer() => String::new(),
            Type::Decimal { scale, .. } => scale.to_string(),
            other => format!("{other:?}"),
        };
        let texts: Vec<String> =
            positions.flat_map(|at| [self.columns[at].name.clone(), spelling(&self.columns[at].kind)]).collect();
        fingerprint::hash(texts.iter().map(String::as_str).chain([if self.follows_updates {
            "updates"
        } else {
            "inserts"
        }]))
    }

    /// Returns the layout that version 0.9.0 would have stored.
    fn legacy_layout(&self) -> u32 {
        let identifying = self.identity.iter().map(|at| &self.columns[*at]);
        let names = self.columns.iter().chain(identifying).map(|column| column.name.as_str());
        let kind =
            row::find(self.columns, self.since.column).map(|column| format!("{:?}", column.kind)).unwrap_or_default();
        fingerprint::hash(names.chain([self.since.written_query, &kind]))
    }

    pub(super) fn compare_with(&self, stored: Option<Boundary>) -> Earlier {
        let Some(mut boundary) = stored else { return self.unknown(0) };
        let Some(mut details) = boundary.details.as_mut().map(std::mem::take) else { return self.migrate(boundary) };

        let has_same_columns = boundary.layout == self.layout(0..self.columns.len());
        let earlier_columns = details.columns.positions_in(self.columns).filter(|_| !has_same_columns);
        let columns = earlier_columns.filter(|positions| self.layout(positions.iter().copied()) == boundary.layout);
        let has_comparable_contents = has_same_columns || columns.is_some();

        let lacks_identity = details.identity != self.identity_hash();
        if lacks_identity && !has_comparable_contents {
            let mut earlier = self.unknown(boundary.runs_at_mark);
            earlier.doubt = Some("both the source's key and its columns have changed");
            return earlier;
        }
        if lacks_identity {
            let lists = boundary
                .absent
                .iter_mut()
                .map(|absent| &mut absent.rows)
                .chain([&mut details.rows, &mut details.ahead]);
            lists.flat_map(|list| &mut list.0).for_each(|row| *row = row.without_identity());
        }

        let translation = Translation { columns, lacks_identity };
        Earlier { boundary, details, knows_nulls: true, has_comparable_contents, translation, doubt: None }
    }

    /// Nothing is known about the rows up to the mark, so they count as delivered.
    fn unknown(&self, runs_at_mark: u32) -> Earlier {
        let edge = self.since.after.map(str::to_owned);
        let boundary = Boundary { mark: edge.clone().unwrap_or_default(), edge, runs_at_mark, ..Boundary::default() };
        Earlier { boundary, has_comparable_contents: true, ..Earlier::default() }
    }

    /// Reads a boundary of version 0.9.0.
    fn migrate(&self, mut boundary: Boundary) -> Earlier {
        if boundary.layout != self.legacy_layout() {
            return self.unknown(boundary.runs_at_mark);
        }

        let knows_nulls = boundary.nulls.is_some();
        let lists = boundary.absent.drain(..).map(|group| group.rows).chain(boundary.nulls.take());
        let details = Details { rows: Fingerprints(lists.flat_map(|list| list.0).collect()), ..Details::default() };
        Earlier { boundary, details, knows_nulls, has_comparable_contents: true, ..Earlier::default() }
    }
}
