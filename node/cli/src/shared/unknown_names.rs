//! Warns of a filter with a misspelt name. Its empty result would look as if nothing were wrong.

use crate::shared::failure::{Failure, one_line};
use relais_client::{Client, Error, Request};

/// Warns unless `name` exists as one of `kinds`, such as `queue`. The first kind is the one that the filter asks for.
///
/// # Errors
/// If no node answers.
pub(crate) async fn warn(client: &Client, kinds: &[&str], name: Option<&str>) -> Result<(), Failure> {
    // Other characters could change the meaning of the path. The request with the filter refuses them.
    let is_plain =
        |name: &&str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let (Some(name), Some(wanted)) = (name.filter(is_plain), kinds.first()) else { return Ok(()) };

    for kind in kinds {
        match client.send(&Request::get(format!("/v1/{kind}s/{name}"))).await {
            Err(Error::Refused(problem)) if problem.status == 404 => {}
            Ok(_) | Err(Error::Refused(_)) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }

    tell!("relais: warning: there is no {wanted} `{}`; `relais {wanted}s` lists them", one_line(name));
    Ok(())
}
