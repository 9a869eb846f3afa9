//! Keeps the values of an environment from a cluster that they are not meant for.

use super::documents::{self, PROJECT_FILE};
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use relais_client::Request;
use relais_client::types::Cluster;
use std::path::Path;

/// Call this before anything of the project is sent.
///
/// # Errors
/// If the environment names a cluster, and the options lead to another one.
pub(crate) async fn check(path: &Path, environment: Option<&str>, options: &ClientOptions) -> Result<(), Failure> {
    let Some(environment) = environment else { return Ok(()) };
    let Some(wanted) = documents::cluster_of(path, environment)? else { return Ok(()) };

    let client = options.client()?;
    let cluster: Cluster = client.send(&Request::get("/v1/cluster")).await?.json()?;
    if cluster.name == wanted {
        return Ok(());
    }

    let addresses = client.addresses().collect::<Vec<_>>().join(",");
    Err(Failure::Usage(format!(
        "{PROJECT_FILE} restricts the environment `{environment}` to the cluster `{wanted}`, but {addresses} belongs to the \
         cluster `{}`; use a different --context or --env; nothing was changed",
        cluster.name
    )))
}
