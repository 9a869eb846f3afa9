//! Finds who still uses the connections and channels that an `apply` prunes.

use super::kinds::{DOCUMENTS, Kind};
use super::objects::Object;
use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::resources::definitions::{self, uses};
use relais_protocol::access::document::DocumentKind;
use relais_spec::Warning;
use std::collections::BTreeSet;

/// Follows the rules of `DELETE`: a channel in use and a connection with an outbox stay, and any other connection goes.
pub(super) async fn check_users(api: &Api, caller: &Caller, objects: &[Object]) -> Result<Vec<Warning>, Problem> {
    let deleted = |(kind, of): (Kind, DocumentKind)| {
        let gone = objects.iter().filter(move |object| object.kind == kind && object.after.is_none());
        gone.map(move |object| of.named(&object.name))
    };
    let pruned: Vec<_> = DOCUMENTS.into_iter().flat_map(deleted).collect();
    if pruned.is_empty() {
        return Ok(Vec::new());
    }

    let users = definitions::users(api).await?;
    // The objects of this request were checked with their documents, or are deleted, too.
    let planned: BTreeSet<_> = objects.iter().map(|object| (object.kind.as_str(), object.stored_name())).collect();

    let mut warnings = Vec::new();
    for id in pruned {
        definitions::connections::check_no_outbox(api, &id)?;
        let mut left = users.of(&id);
        left.retain(|user| !planned.contains(&(user.kind.as_str(), user.name.as_str())));
        if left.is_empty() {
            continue;
        }

        let visible = users.visible_to(&api.backend.ledger(), caller, &id);
        left.retain(|user| visible.contains(user));
        let left = uses::in_words(&left);
        if id.kind == DocumentKind::Channel {
            let detail = format!(
                "the {id} can't be pruned because it receives alerts for {left}; send those alerts \
                elsewhere first"
            );
            return Err(Problem::new(ProblemKind::Conflict, detail));
        }
        let detail = format!(
            "pruning the {id} breaks {left}; add the pruned definition back to your files, or remove the references to it"
        );
        warnings.push(Warning::new("/prune", detail));
    }
    Ok(warnings)
}
