//! Delivers each version of a row once, even if it appears below the cursor's mark.
//!
//! A row can be written with a value that the cursor has already reached: within the same second or day, by a slow transaction,
//! behind a row with a wrong time, or with NULL. So each run rereads a *window* below the mark, and delivers the rows that it
//! doesn't recognise. The rows with NULL always belong to the window.
//!
//! ```text
//!   ───── old edge ─────────────────── old mark ─────────────── new mark ─────────────
//!    done │ delivered if new or changed │ delivered               │ delivered and remembered
//!                             new edge ─────────────────────────── new mark
//!                                      │ remembered for the next run
//! ```

use super::boundary::{Absent, Boundary, Collector, ROWS_MAX};
use super::digest::Digest;
use super::earlier::{Earlier, Source, Translation};
use super::fingerprint::{Counted, Fingerprint, Fingerprints};
use super::late_rows::{Late, Policy, Reread};
use super::reach::Reach;
use super::since::{Marks, Since};
use crate::database::Session;
use crate::error::{Error, Result};
use crate::position::Position;
use crate::row::{self, Row, Type};
use crate::selection::Selection;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// More unknown rows than this would take too much memory.
const LATE_ROWS_MAX: usize = 1_000_000;

/// What a run knows about its window, and the boundary that it builds for the next run.
pub(crate) struct Window {
    /// The position of the cursor column, and its type.
    column: (usize, Type),
    /// The positions of the cursor column and the primary key.
    identity: Vec<usize>,
    /// Rows above this are delivered in any case. A first run has none.
    start: Option<Position>,
    old_mark: Option<Position>,
    mark: Position,
    edge: Option<Position>,
    translation: Translation,
    /// Says why some late rows can't be delivered exactly once. The run must fail, unless the user has accepted that.
    pub(super) doubt: Option<String>,
    repeated: Repeated,
    /// Whether the last run delivered rows above its mark.
    had_rows_ahead: bool,
    for_digest: fn(Fingerprint) -> Fingerprint,
    /// The rows at or below this value need not be read.
    pub(super) lower_bound: Option<String>,
    /// Whether any row at or below the old mark is due.
    pub(crate) has_late_rows: bool,
    pub(crate) has_new_columns: bool,
    progress: Mutex<Progress>,
    next: Boundary,
}

/// The rows that are delivered again, because it is harmless and nothing tells them apart.
#[derive(Default)]
struct Repeated {
    everything: bool,
    nulls: bool,
    /// These buckets of the digest, which reaches up to this position.
    buckets: Option<(Position, BTreeSet<usize>)>,
}

struct Progress {
    late: Late,
    /// The rows that were above the old mark, and have been delivered.
    were_ahead: Counted,
    ahead: Vec<Fingerprint>,
    collector: Collector,
    has_delivered: bool,
    buffer: Vec<u8>,
}

impl Window {
    /// Rereads the old window.
    pub(super) fn open(
        selection: &Selection,
        session: &mut dyn Session,
        since: &Since<'_>,
        marks: &Marks,
        stored: Option<Boundary>,
    ) -> Result<Self> {
        let cursor_column = row::find(&selection.columns, since.column)?;
        let positions_of = |is_wanted: &dyn Fn(&String) -> bool| -> Vec<usize> {
            (0..selection.columns.len()).filter(|at| is_wanted(&selection.columns[*at].name)).collect()
        };
        let column = (positions_of(&|name| *name == cursor_column.name)[0], cursor_column.kind.clone());
        let identity = positions_of(&|name| *name == cursor_column.name || since.key.contains(name));

        let reach = since.reach();
        let is_time = reach.is_time(&marks.mark);
        let follows_updates = since.upserts || (is_time && !since.key.contains(&cursor_column.name));
        let source = Source { columns: &selection.columns, identity: &identity, follows_updates, since };
        let (mut next, earlier) = (source.describe(), source.compare_with(stored));

        let position = |value: Option<&str>| value.map(|value| Position::of(Some(value), &column.1));
        next.mark.clone_from(&marks.mark);
        next.runs_at_mark = earlier.boundary.runs_at_mark;
        let details = next.details.get_or_insert_default();
        details.horizons.clone_from(&earlier.details.horizons);
        next.edge = next_edge(reach, since, marks, earlier.boundary.edge.as_deref(), &mut details.horizons, &column.1);

        let has_stored_columns = earlier.boundary.details.is_some();
        let for_digest = if follows_updates { |row| row } else { Fingerprint::without_content };
        let mut window = Self {
            start: position(marks.start.as_deref()),
            old_mark: position(since.after),
            mark: Position::of(Some(&marks.mark), &column.1),
            edge: position(next.edge.as_deref()),
            translation: earlier.translation.clone(),
            doubt: earlier.doubt.filter(|_| !since.upserts).map(str::to_owned),
            repeated: Repeated::default(),
            had_rows_ahead: !earlier.details.ahead.0.is_empty(),
            for_digest,
            lower_bound: marks.start.clone(),
            has_late_rows: false,
            has_new_columns: has_stored_columns && details.columns.has_more_than(&earlier.details.columns),
            progress: Mutex::new(Progress {
                late: Late::default(),
                were_ahead: earlier.details.ahead.0.iter().copied().collect(),
                ahead: Vec::new(),
                collector: Collector::new(for_digest),
                has_delivered: false,
                buffer: Vec::new(),
            }),
            column,
            identity,
            next,
        };

        if since.after.is_some() {
            let may_repeat = since.upserts || since.lookback.is_some();
            let has_comparable_contents = earlier.has_comparable_contents;
            let policy = Policy {
                follows_updates,
                may_repeat,
                has_key: !since.key.is_empty(),
                has_comparable_contents,
                is_time,
            };
            window.find_late_rows(selection, session, since, marks, earlier, policy)?;
        }
        Ok(window)
    }

    fn position_of(&self, row: &Row) -> Position {
        Position::of(row.value(self.column.0), &self.column.1)
    }

    fn position(&self, value: Option<&str>) -> Option<Position> {
        value.map(|value| Position::of(Some(value), &self.column.1))
    }

    fn is_in_next_window(&self, position: &Position) -> bool {
        *position == Position::Missing || self.edge.as_ref().is_none_or(|edge| position > edge)
    }

    fn find_late_rows(
        &mut self,
        selection: &Selection,
        session: &mut dyn Session,
        since: &Since<'_>,
        marks: &Marks,
        earlier: Earlier,
        policy: Policy,
    ) -> Result<()> {
        let old_edge = earlier.boundary.edge.as_deref();
        let lowest_edge = if self.position(old_edge) < self.edge { old_edge } else { self.next.edge.as_deref() };
        let query = selection.query(Some(&since.range(selection, session, lowest_edge, since.after)?));
        let (reread, digest) = self.reread(selection, session, &query, &earlier)?;

        let knows_no_row = reread.known.is_empty() && policy.has_comparable_contents;
        let mut late = Late::default();
        if reread.unknown.len() <= LATE_ROWS_MAX {
            late = reread.late_rows(policy);
        } else if policy.may_repeat {
            self.repeated.everything = true;
        } else {
            late.doubt = Some("more than a million rows were added or changed below the cursor");
        }
        self.doubt = self.doubt.take().or(late.doubt.map(str::to_owned));
        if !since.accepts_changes
            && knows_no_row
            && late.has_ignored_changes
            && marks.is_source_behind
            && !policy.is_time
        {
            return Err(since.started_over());
        }

        if let Some((up_to, before)) = &earlier.details.digest {
            let has_other_hashes = !policy.has_comparable_contents || self.translation.lacks_identity;
            let goes_by_count = has_other_hashes || (late.ignores_contents && policy.follows_updates);
            let buckets: BTreeSet<usize> = digest.arrivals_since(before).collect();
            let has_arrivals = if goes_by_count { digest.rows() > before.rows() } else { !buckets.is_empty() };
            if has_arrivals && !policy.may_repeat {
                let rows = before.rows();
                self.doubt = Some(format!(
                    "a row was added or changed among {rows} recent rows, which are too many to tell apart"
                ));
            }
            let repeats = has_arrivals && policy.may_repeat;
            self.repeated.everything |= repeats && goes_by_count;
            self.repeated.buckets = repeats.then(|| (up_to.clone(), buckets));
        }
        self.repeated.nulls = !earlier.knows_nulls && policy.may_repeat;

        let Repeated { everything, nulls, buckets } = &self.repeated;
        self.has_late_rows = late.count > 0 || *everything || *nulls || buckets.is_some();
        if (late.count > 0 || *everything || buckets.is_some()) && self.position(old_edge) < self.start {
            self.lower_bound = old_edge.map(str::to_owned);
        }
        self.keep_absent_rows(earlier.boundary, std::mem::take(&mut late.absent));
        let progress = self.progress.get_mut();
        if late.ignores_contents {
            progress.were_ahead = progress.were_ahead.remaining().map(Fingerprint::without_content).collect();
        }
        progress.late = late;
        Ok(())
    }

    /// Sorts the rows up to the old mark, and collects those that stay in the window.
    fn reread(
        &self,
        selection: &Selection,
        session: &mut dyn Session,
        query: &str,
        earlier: &Earlier,
    ) -> Result<(Reread, Digest)> {
        let absent = earlier.boundary.absent.iter().flat_map(|absent| &absent.rows.0);
        let mut remembered: Counted = earlier.details.rows.0.iter().chain(absent).copied().collect();
        let old_edge = self.position(earlier.boundary.edge.as_deref());
        let digested_up_to = earlier.details.digest.as_ref().map(|(up_to, _)| up_to);

        let (mut reread, mut digest, mut progress) = (Reread::default(), Digest::default(), self.progress.lock());
        session.read(query, &selection.columns, &mut |row| {
            let position = self.position_of(row);
            if Some(&position) > self.old_mark.as_ref() {
                return Ok(());
            }

            let fingerprint = Fingerprint::of(row, &self.identity, &mut progress.buffer);
            let as_before = self.translation.apply(fingerprint, row, &mut progress.buffer);
            // The window can grow downwards. Nothing is known about those rows, so they count as delivered.
            let was_in_window = match position {
                Position::Missing => earlier.knows_nulls,
                _ => Some(&position) > old_edge.as_ref(),
            };
            match was_in_window {
                true if Some(&position) <= digested_up_to => digest.add((self.for_digest)(as_before)),
                true if remembered.take(as_before) => reread.known.push(as_before),
                true if reread.unknown.len() <= LATE_ROWS_MAX => reread.unknown.push(as_before),
                _ => {}
            }

            if self.is_in_next_window(&position) {
                progress.collector.add(position, fingerprint);
            }
            Ok(())
        })?;

        reread.gone = remembered.remaining().collect();
        Ok((reread, digest))
    }

    /// Keeps each absent row until the window has passed it, as far as there is room.
    fn keep_absent_rows(&mut self, earlier: Boundary, absent: Vec<Fingerprint>) {
        let mut absent: Counted = absent.into_iter().collect();
        let mut groups = earlier.absent;
        groups.iter_mut().for_each(|group| group.rows.0.retain(|row| absent.take(*row)));
        groups.push(Absent { mark: earlier.mark, rows: Fingerprints(absent.remaining().collect()) });

        let mut room = ROWS_MAX;
        for group in groups.into_iter().rev().filter(|group| !group.rows.0.is_empty()) {
            if self.position(Some(&group.mark)) > self.edge && group.rows.0.len() <= room {
                room -= group.rows.0.len();
                self.next.absent.insert(0, group);
            }
        }
    }

    /// Returns whether to deliver a row.
    pub(super) fn admits(&self, row: &Row) -> bool {
        let position = self.position_of(row);
        let is_new = Some(&position) > self.old_mark.as_ref();
        let is_remembered = is_new && self.is_in_next_window(&position);
        if is_new && !is_remembered && !self.had_rows_ahead {
            return true;
        }

        let progress = &mut *self.progress.lock();
        let fingerprint = Fingerprint::of(row, &self.identity, &mut progress.buffer);
        let as_before = self.translation.apply(fingerprint, row, &mut progress.buffer);
        let is_admitted = if is_new {
            !progress.was_ahead(as_before)
        } else {
            let late = &mut progress.late;
            let is_late = late.rows.take(as_before) || late.identities.contains(&as_before.identity);
            is_late || Some(&position) > self.start.as_ref() || self.is_repeated(&position, as_before)
        };
        progress.has_delivered |= is_admitted;

        if position > self.mark {
            progress.ahead.extend((progress.ahead.len() <= ROWS_MAX).then_some(fingerprint));
        } else if is_remembered {
            progress.collector.add(position, fingerprint);
        }
        is_admitted
    }

    fn is_repeated(&self, position: &Position, row: Fingerprint) -> bool {
        let Repeated { everything, nulls, buckets } = &self.repeated;
        let is_in_bucket = |(up_to, buckets): &(Position, BTreeSet<usize>)| {
            position <= up_to && buckets.contains(&Digest::bucket_of((self.for_digest)(row)))
        };
        *everything || (*nulls && *position == Position::Missing) || buckets.as_ref().is_some_and(is_in_bucket)
    }

    /// Returns the text for the next run. Call it after all rows were read.
    pub(super) fn into_boundary(self) -> Result<String> {
        let Progress { late, ahead, collector, has_delivered, .. } = self.progress.into_inner();
        if late.rows.remaining().next().is_some() {
            let why = "the source returned different rows for two identical queries; retry the job, and make sure that \
                the query has no random values";
            return Err(Error::Failed(why.to_owned()));
        }
        if ahead.len() > ROWS_MAX {
            return Err(Error::Fatal(format!(
                "more than {ROWS_MAX} rows have a time in the future, so the cursor can't follow that column; use a \
                 column that records when a row was written"
            )));
        }

        let mut next = self.next;
        let has_moved = self.old_mark != Some(self.mark);
        next.runs_at_mark = if has_moved { 0 } else { next.runs_at_mark + u32::from(has_delivered) };
        let details = next.details.get_or_insert_default();
        details.ahead = Fingerprints(ahead);
        (details.rows, details.digest) = collector.finish();
        next.digested_rows = details.digest.as_ref().map_or(0, |(_, digest)| digest.rows());
        Ok(next.write())
    }
}

impl Progress {
    fn was_ahead(&mut self, row: Fingerprint) -> bool {
        self.were_ahead.take(if self.late.ignores_contents { row.without_content() } else { row })
    }
}

/// Returns the lowest of the values that the window must begin at.
fn next_edge(
    reach: Reach,
    since: &Since<'_>,
    marks: &Marks,
    last_edge: Option<&str>,
    horizons: &mut Vec<(u64, String)>,
    kind: &Type,
) -> Option<String> {
    let held = since.open.and_then(|open| reach.held_edge(open, horizons, last_edge, &marks.mark));
    let by_distance = reach.below(&marks.mark);
    let below_newest_rows =
        marks.below_newest_rows.as_deref().filter(|value| by_distance.is_some() || *value != marks.mark);
    let by_count = below_newest_rows.or(last_edge)?.to_owned();

    let position = |value: &String| Position::of(Some(value), kind);
    let lowest = [by_count].into_iter().chain(by_distance).chain(held).min_by_key(position);
    lowest.into_iter().chain(since.first_after.map(str::to_owned)).max_by_key(position)
}
