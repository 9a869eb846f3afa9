//! Gives the attempt of an incremental copy the position of its cursor.

use super::adoption::{self, Past};
use super::ownership::Lookup;
use super::schedules::position_of;
use super::store::{Cursor, Position, cursor_id, free_slot, new_key, position_id, put, seen_id};
use super::unconsumed;
use super::user::User;
use crate::definition::copy_step::CopyStep;
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_formats::{Commit, CopySpec, CopyTask, CursorTask};
use relais_protocol::jobs::job::Job;
use relais_protocol::record::Record;

/// A cursor, as it is once the records of the attempt are committed.
struct Opened {
    cursor: Cursor,
    position: Option<Position>,
    /// The version that the next change of the position gets.
    version: u64,
    seen: Option<String>,
}

impl Opened {
    fn read(ledger: &Ledger, cursor: Cursor) -> Result<Self, String> {
        Ok(Self {
            position: position_of(ledger, &cursor)?,
            version: ledger.next_version(&position_id(&cursor.key)),
            seen: ledger.own_document(&seen_id(&cursor.key)).map(str::to_owned),
            cursor,
        })
    }

    /// Returns whether a trial leaves a named cursor alone, because real runs may have another target and need the same data.
    fn bypass(&mut self, ledger: &Ledger, trial: &User<'_>) -> Result<bool, String> {
        if !self.cursor.is_named() {
            return Ok(false);
        }

        let target = trial.describe(Cursor::default()).target;
        if target == self.cursor.target {
            // The first real run gets the same key for the same table, so it finds the position of the trial's load there.
            return Ok(Cursor::find(ledger, self.cursor.slot())?.is_none());
        }

        // The other table can lie in the same database, beside the position of the real runs.
        self.cursor.key = new_key(&format!("{} {target}", self.cursor.key));
        if let Some(position) = &mut self.position {
            position.target_key = None;
        }
        Ok(true)
    }
}

/// Names the cursor of a step or of a copy with `cursor`. Two jobs with the same one must not copy at the same time.
#[must_use]
pub fn name_of(source: &impl Source, versions: &Versions, job: &Job, spec: &CopySpec) -> Option<String> {
    match &spec.cursor {
        Some(cursor) => Some(cursor.name.clone()),
        None => job.role().step().and_then(|_| User::of(source, versions, job, spec).ok()?.first_key),
    }
}

/// Tells a task how far its cursor has come. The caller commits `records` before the attempt begins, also after an error.
///
/// # Errors
/// Says why the copy must not run.
pub fn open(
    source: &impl Source,
    versions: &Versions,
    job: &Job,
    spec: &CopySpec,
    task: &mut CopyTask,
    records: &mut Vec<Record>,
) -> Result<(), String> {
    let user = User::of(source, versions, job, spec)?;
    if user.run.is_none() && spec.commit() == Commit::Run {
        return Err(
            "`commit: run` is only valid in a workflow step; run the copy as part of a workflow, or remove `commit`"
                .to_owned(),
        );
    }

    let ledger = source.ledger();
    let mut changes = Vec::new();

    let mut opened = match (&spec.cursor, user.unnamed(&ledger)?) {
        (Some(named), _) => match user.look_up(&ledger, &named.name)? {
            Lookup::Found(cursor) => Opened::read(&ledger, *cursor)?,
            Lookup::New => create(&ledger, &user, &named.name, &mut changes)?,
            Lookup::Unclear => create_undecided(&ledger, &user, &named.name)?,
        },
        (None, Some(unnamed)) => Opened::read(&ledger, user.stored_cursor(&ledger)?.unwrap_or(unnamed))?,
        (None, None) => return without_cursor(&user, task),
    };
    check_fit(&user, &opened)?;

    // A trial must not give a cursor to its own workflow or queue.
    let mut is_bypassed = false;
    if user.is_trial() {
        is_bypassed = opened.bypass(&ledger, &user)?;
    } else {
        opened.cursor = user.describe(opened.cursor);
    }
    // A load commits its position together with its rows, so it can't leave the cursor alone without duplicating them.
    let moves_in_target = spec.load().is_some() && spec.commit() == Commit::Step && !spec.dry_run && !is_bypassed;
    if moves_in_target && user.leaves_cursors() && user.stored_cursor(&ledger)?.is_some() {
        return Err(format!(
            "this trial would load rows into the real table and move the cursor `{}`, so real runs would skip those rows; \
             use another destination for the trial, or add --move-cursors to allow this",
            opened.cursor.name
        ));
    }

    user.note_use(&mut opened.cursor);
    changes.extend(opened.cursor.change(&ledger));
    drop(ledger);
    let is_left_alone = is_bypassed || user.leaves_cursors() && spec.commit() == Commit::Step;
    let stores_progress = !spec.dry_run && !is_left_alone;
    if stores_progress {
        records.extend(changes);
    }

    if let Some(problem) = &opened.cursor.problem {
        return Err(format!("the cursor `{}` has no position: {problem}", opened.cursor.name));
    }
    let cursor = opened.cursor.clone();
    let mut cursor_task = fill(task, &user, opened, stores_progress);
    if stores_progress {
        records.extend(unconsumed::prepare(source, versions, &user, &cursor, &mut cursor_task)?);
    }
    task.cursor = Some(Box::new(cursor_task));
    Ok(())
}

fn without_cursor(user: &User<'_>, task: &mut CopyTask) -> Result<(), String> {
    if user.spec.load().is_some() {
        // The database has the position, together with the rows.
        task.increments_key.clone_from(&user.first_key);
    } else if user.run.is_some() && !user.is_trial() {
        return Err("the workflow and its cursor were deleted; apply the workflow again, and its next run will copy \
            everything"
            .to_owned());
    }
    Ok(())
}

/// Returns a cursor that isn't stored yet, and has no position.
fn new_cursor(ledger: &Ledger, user: &User<'_>, name: &str) -> Cursor {
    let own_slot = free_slot(ledger, name, user.job.spec.queue.as_str());

    // A restored cluster gets the same key again, and so finds the position in the target database.
    let described = user.describe(Cursor { name: name.to_owned(), own_slot, ..Cursor::default() });
    let version = ledger.next_version(&cursor_id(described.slot()));
    let key = new_key(&format!("{} {version} {}", described.slot(), described.target));
    Cursor { key, ..described }
}

/// Creates a cursor that stops its copy until somebody has set it.
fn create_undecided(ledger: &Ledger, user: &User<'_>, name: &str) -> Result<Opened, String> {
    let fact = format!(
        "a cursor named `{name}` belongs to a copy in another queue, so the same data may already have been delivered"
    );
    // A stored question would also stop the real runs.
    if user.is_trial() || user.spec.dry_run {
        return Err(format!("{fact}; use that queue, or choose another cursor name"));
    }

    let queue = &user.job.spec.queue;
    let problem = format!(
        "{fact}; check what the destination contains, and run `relais cursors set {name} VALUE --queue {queue}`, or \
         `relais cursors reset {name} --queue {queue}` to copy everything"
    );
    Opened::read(ledger, Cursor { problem: Some(problem), ..new_cursor(ledger, user, name) })
}

fn create(ledger: &Ledger, user: &User<'_>, name: &str, changes: &mut Vec<Record>) -> Result<Opened, String> {
    let mut opened = Opened::read(ledger, new_cursor(ledger, user, name))?;
    let key = opened.cursor.key.clone();

    let was_deleted = ledger.next_version(&cursor_id(opened.cursor.slot())) > 1;
    match if was_deleted { Past::None } else { adoption::find(ledger, user, name)? } {
        Past::None => {}
        Past::InTarget => {
            opened.position = Some(Position { target_key: user.first_key.clone(), ..Position::default() })
        }
        Past::Shared(label) => {
            opened.cursor.problem = Some(format!(
                "earlier runs of this copy may have used the same cursor, `{label}`, for different values; check what the \
                 destination contains, and run `relais cursors set {name} VALUE`. To copy everything instead, run `relais \
                 cursors reset {name}`"
            ));
        }
        Past::At(earlier) => {
            let Opened { cursor: earlier, position, seen, .. } = Opened::read(ledger, *earlier)?;
            let mut position = position.unwrap_or_default();
            position.target_key.get_or_insert_with(|| earlier.key.clone());

            // The records can take several entries. In this order, an attempt that finds the cursor finds its position, too.
            changes.extend(seen.clone().map(|text| put(seen_id(&key), text, None)));
            changes.push(position.record(&key, None));
            changes.extend(opened.cursor.change(ledger));
            changes.extend(earlier.change(ledger));
            opened.cursor.target = earlier.target;
            opened = Opened { position: Some(position), version: opened.version + 1, seen, ..opened };
        }
    }
    Ok(opened)
}

/// Rejects a named cursor whose position means nothing for this copy.
fn check_fit(user: &User<'_>, opened: &Opened) -> Result<(), String> {
    let Cursor { name, column, .. } = &opened.cursor;
    if !opened.cursor.is_named() {
        return Ok(());
    }

    let [before, now] = [column.as_deref(), user.spec.since_column()]
        .map(|column| column.map_or_else(|| "files".to_owned(), |name| format!("the column `{name}`")));
    let has_moved = opened.position.as_ref().is_some_and(|at| at.set_by.is_none() && at.submitted_at.0 > 0);
    if has_moved && !before.eq_ignore_ascii_case(&now) {
        return Err(format!(
            "cursor `{name}` tracks {before}, but this copy tracks {now}; set a new position with `relais cursors set \
             {name} VALUE`, or run `relais cursors reset {name}` to copy everything"
        ));
    }

    if let Some((before, now)) = other_table(user, &opened.cursor).filter(|_| has_moved) {
        let position = opened.position.as_ref().and_then(Position::value).unwrap_or_else(|| "VALUE".to_owned());
        return Err(format!(
            "the cursor `{name}` belongs to the table `{before}`, so this copy would skip rows in `{now}`; choose \
             another cursor name. If the table was only renamed, run `relais cursors set {name} '{position}'`. To load \
             everything instead, run `relais cursors reset {name}`"
        ));
    }
    Ok(())
}

/// Returns a table that a cursor has read or fed, and the different one that this copy names in its place.
fn other_table(user: &User<'_>, cursor: &Cursor) -> Option<(String, String)> {
    let unqualified = |table: &str| table.rsplit('.').next().unwrap_or_default().to_lowercase();
    let differs = |(before, now): &(String, String)| unqualified(before) != unqualified(now);
    // A table for each month has a new name by design.
    let is_fixed =
        |end: fn(&CopyStep) -> &str| user.paths_in(|copy| end(copy).into()).iter().all(|path| path[0] == "vars");

    let source = cursor.table.as_ref().zip(user.table()).map(|(before, now)| (before.join("."), now.join(".")));
    let source = source.filter(|_| is_fixed(|copy| &copy.source.table));

    // A staging table keeps no rows, and a trial with another destination leaves the cursor alone.
    let keeps_rows = user.spec.commit() == Commit::Step && cursor.commit == Commit::Step && !user.is_trial();
    let destination = cursor
        .target
        .split_once(':')
        .zip(user.spec.load())
        .map(|((_, before), load)| (before.to_owned(), load.table.join(".")));
    let destination = destination.filter(|_| keeps_rows && is_fixed(|copy| &copy.target.table));
    source.into_iter().chain(destination).find(differs)
}

fn fill(task: &mut CopyTask, user: &User<'_>, opened: Opened, stores_progress: bool) -> CursorTask {
    let Opened { cursor, position, version, seen } = opened;
    let spec = user.spec;
    let loads_files = spec.load().is_some() && spec.export().is_none();
    // Otherwise the target database alone knows the position of a load, and a new database gets everything.
    let is_in_cluster = !cursor.has_first_key();

    let exports_rows = spec.since_column().is_some() && spec.load().is_none();
    if spec.remembers_files() || exports_rows || spec.load().is_some() && is_in_cluster {
        task.seen = Some(seen.unwrap_or_default());
    }
    // Only a schedule can have had runs that knew files by their times.
    let goes_by_time = user.run.is_none() || !(spec.remembers_files() || loads_files);
    if let Some(position) = &position {
        task.last_success = goes_by_time.then_some(position.submitted_at);
        task.last_result = Some(position.result.clone());
    }

    // The data that a trial delivers to its own steps must still reach the next real run.
    let stays = user.is_trial() && spec.delivers() && spec.commit() == Commit::Step;
    if stores_progress && !stays {
        let of_schedule = if is_in_cluster { None } else { user.document_of_schedule.clone() };
        task.success_key = of_schedule.or_else(|| Some(cursor.key.clone()));
        task.schedule = cursor.owner().cloned();
    }

    let position = position.unwrap_or_default();
    task.increments_key = Some(cursor.key.clone());
    CursorTask {
        commit: spec.commit(),
        mark: if is_in_cluster { position.mark() } else { None },
        target_key: position.target_key.unwrap_or(cursor.key),
        path: user.lasting_path(),
        former_path: position.path,
        newest_file: position.newest_file,
        round: user.run.as_ref().map_or(0, |(run, _)| run.rerun),
        name: cursor.name,
        version,
        ..CursorTask::default()
    }
}
