//! Gives the attempt of an incremental copy the position of its cursor.

use super::adoption::{self, Past};
use super::ownership::Lookup;
use super::schedules::position_of;
use super::store::{Cursor, Position, cursor_id, free_slot, is_default_name, new_key, position_id, put, seen_id};
use super::unconsumed;
use super::user::User;
use crate::definition::copy_step::CopyStep;
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_formats::{Commit, CopySpec, CopyTask, CursorTask, End};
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

    /// Returns whether a copy has moved the cursor since it was created or set.
    fn has_moved(&self) -> bool {
        self.position.as_ref().is_some_and(|at| at.set_by.is_none() && at.submitted_at.0 > 0)
    }

    /// Returns whether a trial leaves a cursor alone, because real runs may have another target and need the same data.
    fn bypass(&mut self, ledger: &Ledger, trial: &User<'_>) -> Result<bool, String> {
        let target = trial.describe(Cursor::default()).target;
        if target == self.cursor.target {
            // The first real run gets the same key for the same table, so it finds the position of the trial's load there.
            return Ok(
                Cursor::find(ledger, self.cursor.slot())?.is_none() && (self.cursor.is_named() || !self.has_moved())
            );
        }

        // The other table can lie in the same database, beside the position of the real runs.
        self.cursor.key = new_key(&format!("{} {target}", self.cursor.key));
        if let Some(position) = &mut self.position {
            position.target_key = None;
        }
        Ok(true)
    }
}

/// Names the cursor of a step, or of a copy that has chosen a name. Two jobs with the same one must not copy at the same time.
#[must_use]
pub fn name_of(source: &impl Source, versions: &Versions, job: &Job, spec: &CopySpec) -> Option<String> {
    match spec.cursor_name() {
        Some(name) => Some(name.to_owned()),
        None => job.role().step().and_then(|_| User::of(source, versions, job, spec).ok()?.default_name),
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

    let default_name =
        user.default_name.as_ref().filter(|_| user.first_key.is_some() && user.has_stored_definition(&ledger));
    let mut opened = match (spec.cursor_name(), default_name) {
        (Some(name), _) => match user.look_up(&ledger, name)? {
            Lookup::Found(cursor) => Opened::read(&ledger, *cursor)?,
            Lookup::New => create(&ledger, &user, name, &mut changes)?,
            Lookup::Unclear => create_undecided(&ledger, &user, name)?,
        },
        (None, Some(name)) => match user.stored_cursor(&ledger)? {
            Some(cursor) if cursor.is_named() || is_default_name(&cursor.name) => Opened::read(&ledger, cursor)?,
            _ => create(&ledger, &user, name, &mut changes)?,
        },
        (None, None) => return without_cursor(&user, task),
    };
    match check_fit(&user, &opened) {
        // A trial of other data must not ask anybody to reset the real cursor.
        Err(_) if user.is_trial() && spec.cursor_name().is_none() => return without_cursor(&user, task),
        fit => fit?,
    }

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
    if user.is_trial() && user.spec.commit() == Commit::Run {
        // Otherwise a load would store its position in the database, and the first real run would start there.
        let name = user.default_name.clone().unwrap_or_default();
        let cursor = Cursor { name, key: new_key(&user.job.id.to_string()), ..Cursor::default() };
        task.cursor =
            Some(Box::new(fill(task, user, Opened { cursor, position: None, version: 0, seen: None }, false)));
    } else if user.spec.load().is_some() {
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

    let was_deleted = opened.cursor.is_named() && ledger.next_version(&cursor_id(opened.cursor.slot())) > 1;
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
        // With the same key, everything that is stored about the cursor stays valid, also in a destination database.
        Past::At { earlier, is_shared: false } if is_default_name(name) => {
            let renamed = Cursor { name: name.to_owned(), successors: Default::default(), ..(*earlier).clone() };
            opened = Opened::read(ledger, renamed)?;
            user.note_use(&mut opened.cursor);
            opened.cursor.uses.retain(|one| one.step == user.own_use.step);
            changes.extend(opened.cursor.change(ledger));
            changes.extend(earlier.change(ledger));
        }
        Past::At { earlier, .. } => {
            let Opened { cursor: earlier, position, seen, .. } = Opened::read(ledger, *earlier)?;
            let mut position = position.unwrap_or_default();
            position.target_key.get_or_insert_with(|| earlier.key.clone());

            // The records can take several entries. In this order, an attempt that finds the cursor finds its position, too.
            changes.extend(seen.clone().map(|text| put(seen_id(&key), text, opened.cursor.owner())));
            changes.push(position.record(&key, opened.cursor.owner()));
            changes.extend(opened.cursor.change(ledger));
            changes.extend(earlier.change(ledger));
            opened.cursor.target = earlier.target;
            opened = Opened { position: Some(position), version: opened.version + 1, seen, ..opened };
        }
    }
    Ok(opened)
}

/// Rejects a cursor whose position means nothing for this copy.
fn check_fit(user: &User<'_>, opened: &Opened) -> Result<(), String> {
    let Cursor { name, column, .. } = &opened.cursor;
    let [before, now] = [column.as_deref(), user.spec.since_column()]
        .map(|column| column.map_or_else(|| "files".to_owned(), |name| format!("the column `{name}`")));
    let has_moved = opened.has_moved();
    let position = opened.position.as_ref().and_then(Position::value).unwrap_or_else(|| "VALUE".to_owned());
    if has_moved && !before.eq_ignore_ascii_case(&now) {
        return Err(format!(
            "cursor `{name}` tracks {before}, but this copy tracks {now}; set a new position with `relais cursors set \
             {name} VALUE`, or run `relais cursors reset {name}` to copy everything"
        ));
    }

    if let Some((before, now)) = other_table(user, &opened.cursor).filter(|_| has_moved) {
        return Err(format!(
            "the cursor `{name}` belongs to the table `{before}`, so this copy would skip rows in `{now}`; choose \
             another cursor name. If the table was only renamed, run `relais cursors set {name} '{position}'`. To load \
             everything instead, run `relais cursors reset {name}`"
        ));
    }

    if let Some(now) = other_folder(user, &opened.cursor).filter(|_| has_moved) {
        return Err(format!(
            "the cursor `{name}` has delivered to `{}`, so `{now}` would never get the earlier data. If that is intended, \
             run `relais cursors set {name} '{position}'`. To copy everything instead, run `relais cursors reset {name}`",
            opened.cursor.target
        ));
    }
    Ok(())
}

/// Returns the copy's new destination for files. Whoever names a cursor for files has said that it continues anywhere. A table's
/// export would lack its older rows, unless only the connection was renamed.
fn other_folder(user: &User<'_>, cursor: &Cursor) -> Option<String> {
    let is_lasting = user.spec.load().is_none() && !matches!(user.spec.to, End::Artifacts(_));
    let read = user.paths_in(|copy| copy.target.path.as_str().into());
    let is_fixed = read.iter().all(|path| path[0] != "run" && path[0] != "steps");
    let now = user.describe(Cursor::default()).target;
    let differs = now.trim_end_matches('/') != cursor.target.trim_end_matches('/');
    let path = |target: &str| target.split_once(':').map_or(target, |(_, path)| path).trim_end_matches('/').to_owned();
    let is_tied = !cursor.is_named() || (user.spec.export().is_some() && path(&now) != path(&cursor.target));
    (is_tied && !user.is_trial() && is_lasting && is_fixed && differs).then_some(now)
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
    let is_in_cluster = !cursor.has_first_key() || cursor.has_waited || spec.commit() == Commit::Run;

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
    // Nor may it replace the pending position by which a half-finished run stops the others.
    let waits_by_default =
        spec.commit() == Commit::Run && user.load().is_some_and(|load| load.copy.has_default_commit());
    let stays = user.is_trial() && (waits_by_default || spec.delivers() && spec.commit() == Commit::Step);
    if stores_progress && !stays {
        task.success_key = Some(cursor.key.clone());
        task.schedule = cursor.owner().cloned();
    }

    let position = position.unwrap_or_default();
    task.increments_key = Some(cursor.key.clone());
    CursorTask {
        commit: spec.commit(),
        mark: if is_in_cluster { position.mark() } else { None },
        was_set: position.set_by.is_some(),
        former_target_key: position.former_target_key,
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
