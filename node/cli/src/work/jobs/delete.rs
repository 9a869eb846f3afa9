//! Deletes ended jobs by their ids.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Format;
use crate::work::jobs::job_ref::{JobRef, Owner};
use relais_client::Request;

/// A refused job does not stop the others. The exit code is that of the first refusal.
pub(crate) async fn by_ids(options: &ClientOptions, ids: &[JobRef]) -> Result<u8, Failure> {
    let printer = options.printer();
    let client = options.client()?;

    let mut code = None;
    for id in ids {
        let job = id.find(&client, Owner::User).await?.single_job()?;
        match client.send(&Request::delete(format!("/v1/jobs/{job}"))).await.map_err(Failure::from) {
            Ok(_) if printer.format == Format::Table => printer.line(&format!("deleted {job}"))?,
            Ok(_) if printer.format == Format::Quiet => printer.line(&job)?,
            Ok(_) => {}
            Err(failure @ Failure::Refused(_)) => {
                failure.print();
                code.get_or_insert(failure.exit_code());
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(code.unwrap_or(0))
}
