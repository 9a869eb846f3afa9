//! Jobs of kind `sql`. If a program has a handler with that name, plain jobs stay its own, so only the ledger can tell.

use crate::error::{Cause, SpecError};
use relais_formats::SqlSpec;
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;

/// Checks the payload, and makes the job one that Relais runs itself.
///
/// # Errors
/// The first wrong field.
pub fn adopt(spec: &mut JobSpec) -> Result<SqlSpec, SpecError> {
    let sql = SqlSpec::parse(&spec.payload)
        .map_err(|wrong| SpecError::field(Cause::Invalid, format!("/payload{}", wrong.pointer), wrong.detail))?;

    spec.fields.set(field::Sql(()));
    spec.options.get_or_insert_default().requires.kind = None;
    Ok(sql)
}

/// Returns the payload of such a job.
#[must_use]
pub fn of(spec: &JobSpec) -> Option<SqlSpec> {
    if spec.kind() == JobKind::Sql { SqlSpec::parse(&spec.payload).ok() } else { None }
}
