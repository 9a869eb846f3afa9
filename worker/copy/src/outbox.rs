//! The process that keeps a session with an outbox's database. It answers each line of JSON on its standard input with one line.

use crate::error::{Kind, Result};
use crate::{ends, report};
use relais_copy_tables::OutboxTable;
use relais_formats::{Connection, OutboxPage, OutboxTask, Service, TestTask};
use std::io::{BufRead, Write};
use std::process::ExitCode;

/// A table, and the settings with which it was opened.
type Opened = (TestTask, OutboxTable);

/// Serves [`OutboxTask`]s until the standard input closes. Call it outside of any async runtime.
pub fn serve_outbox() -> ExitCode {
    let mut opened = None;
    for line in std::io::stdin().lock().lines() {
        let Some(task) = line.ok().and_then(|line| serde_json::from_str(&line).ok()) else { return ExitCode::FAILURE };
        let answer = run(task, &mut opened).map_err(|error| report::printable(&error.message));
        let sent = serde_json::to_string(&answer).map(|text| writeln!(std::io::stdout(), "{text}"));
        if !matches!(sent, Ok(Ok(()))) {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// After an error, the session is dropped, so the next task connects again.
fn run(task: OutboxTask, opened: &mut Option<Opened>) -> Result<OutboxPage> {
    let is_current =
        |(store, _): &Opened| store.connection == task.store.connection && store.secrets == task.store.secrets;
    let mut table = match opened.take().filter(is_current) {
        Some((_, table)) => table,
        None => open(&task.store)?,
    };

    table.delete(&task.submitted)?;
    task.rejected.iter().try_for_each(|(seq, why)| table.reject(*seq, why))?;
    let page = table.read()?;
    *opened = Some((task.store, table));
    Ok(page)
}

fn open(store: &TestTask) -> Result<OutboxTable> {
    let connection = Connection::parse(&store.connection)?;
    let (Service::Database(database), Some(outbox)) = (connection.service, connection.outbox) else {
        return Err(Kind::Fatal.because("the connection has no outbox"));
    };
    let login = ends::login(database, &ends::settings_to_list(store.secrets.clone(), connection.timeout))?;
    Ok(OutboxTable::open(&login, &outbox.table)?)
}
