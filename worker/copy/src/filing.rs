//! Chooses where a run's file goes within the `done` or `failed` directory of its trigger.

use crate::ends::Ends;
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::store::as_folder;
use relais_formats::{EarlierRead, FilingTask};

pub(crate) enum Filing {
    /// The file must be moved to this path.
    MoveTo(String),
    /// The file is at this path already.
    Filed(String),
    /// A step of the run, or the server, removed the file.
    Gone,
}

pub(crate) async fn plan(task: &FilingTask, ends: &Ends) -> Result<Filing> {
    let folder = as_folder(&ends.target_path);
    let usual = format!("{folder}{}", task.name);
    // Senders reuse names, and yesterday's file may be the only copy.
    let spare = format!("{folder}{}/{}", task.spare_folder, task.name);
    if [&usual, &spare].contains(&&ends.source_path) {
        return Ok(Filing::Filed(ends.source_path.clone()));
    }

    let find = async |path: &str| if_present(ends.target.stat(path).await).map_err(Error::of_target);
    if let Some(file) = find(&ends.source_path).await? {
        if let Some(EarlierRead { step, .. }) = task.read_earlier.as_ref().filter(|read| read.version != file.version())
        {
            return Err(Kind::Fatal.because(format!(
                "the file has changed since the step `{step}` read it, so its new contents weren't processed; retry the \
                 run with `--from {step}`"
            )));
        }
        let is_taken = find(&usual).await?.is_some();
        return Ok(Filing::MoveTo(if is_taken { spare } else { usual }));
    }

    // A share that is gone must not look like a file that is gone.
    ends.source.check("").await.map_err(Error::of_source)?;
    for path in [spare, usual] {
        if find(&path).await?.is_some_and(|file| Some(file.size) == task.moved_size) {
            return Ok(Filing::Filed(path));
        }
    }
    Ok(Filing::Gone)
}

/// Adds the file's new path and its version there to the step's result. A retry needs both.
pub(crate) async fn write_result(mut result: serde_json::Value, ends: &Ends, new_path: Option<&str>) -> Result<()> {
    result[FilingTask::PATH] = new_path.into();
    if let Some(path) = new_path
        && let Some(file) = if_present(ends.target.stat(path).await).map_err(Error::of_target)?
    {
        result[FilingTask::VERSION] = file.version().into();
    }
    host::write(host::RESULT, &result).map_err(Error::scratch)
}
