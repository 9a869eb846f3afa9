//! How the children of a run are continued with it.

use crate::definition::params;
use crate::definition::summary;
use crate::run::rounds::{self, Plan, PlanError, Wish};
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::jobs::job::Job;

/// Plans the next round of a child. `latest` is the field [`field::Latest`] of its parent.
///
/// # Errors
/// Says why the child can't go on with its newest version.
pub fn next_round(
    source: &impl Source,
    versions: &Versions,
    child: &Job,
    latest: Option<bool>,
) -> Result<(Fields<of::NextRound>, Plan), String> {
    let old = versions.of(source, &child.spec)?;
    let stored = source.ledger().workflow(&old.name).map(|stored| stored.job.clone());

    let mut fields: Fields<of::NextRound> = Fields::default();
    if let Some((mut newest, keeps_succeeded)) = stored.zip(latest) {
        let values = params::carried_over(&versions.of(source, &newest)?.params, &params::stored(&child.spec));
        newest.set_params(values.map_err(summary)?.to_string());
        fields.inherit(&newest.fields);
        fields.set(field::Latest(keeps_succeeded));
    }

    let new = versions.of(source, &child.spec_in(&fields))?;
    let wish = Wish { keeps_succeeded: latest == Some(true), ..Wish::default() };
    match rounds::next(source, child, &old, &new, wish) {
        Ok(plan) => Ok((plan.add_to(fields), plan)),
        Err(PlanError::NothingToDo) => Err("it already succeeded".to_owned()),
        Err(PlanError::CannotKeep(step)) => Err(format!(
            "step `{step}` succeeded, but its result can't be reused in the latest version of `{}`",
            new.name
        )),
    }
}
