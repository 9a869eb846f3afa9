//! Runs an attempt of a job with SQL, and ends its statement on the server when the job is stopped.

use crate::error::{Error, Kind, Result};
use crate::{ends, host};
use relais_copy_tables::{Script, Stopper};
use relais_formats::{Connection, Service, SqlSpec, SqlTask};
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// A request to stop is repeated, because it has no effect if it arrives just before its statement.
const STOP_INTERVAL: Duration = Duration::from_millis(300);

pub(crate) async fn run(task: SqlTask) -> Result<()> {
    let mut cancel = signal(SignalKind::terminate())?;
    let spec = SqlSpec::parse(&task.payload)?;
    let connection = Connection::parse(&task.connection)?;
    let statements = spec.statements(&connection)?;
    let Service::Database(mut database) = connection.service else { unreachable!("only a database has statements") };
    if let Some(zone) = &spec.time_zone {
        database.set_time_zone(zone.clone());
    }
    let login = ends::login(database, &ends::settings_to_list(task.secrets.clone(), connection.timeout))?;

    let script = Script { login, task, spec, statements, now_ms: host::now().0 };
    let stopper = Arc::new(Stopper::default());
    let of_script = stopper.clone();
    let work = host::blocking(move || {
        let mut result = None;
        let ended = script.run(&of_script, &mut result, &|line| drop(writeln!(std::io::stdout(), "{line}")));
        if let Some(result) = result
            && let Err(error) = host::write(host::RESULT, &result)
        {
            // The changes may be committed, so no retry may follow by itself.
            return Err(Kind::Fatal.because(format!(
                "the statements ran, but their result couldn't be saved: {error}; check the node's disk"
            )));
        }
        ended.map_err(Error::from)
    });

    let stop = async {
        cancel.recv().await;
        loop {
            let stopper = stopper.clone();
            if let Err(error) = host::blocking(move || stopper.stop()).await {
                eprintln!("the statement could not be stopped: {error}");
            }
            tokio::time::sleep(STOP_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = work => ended,
        never = stop => never,
    }
}
