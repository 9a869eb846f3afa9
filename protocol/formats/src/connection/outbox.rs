//! The settings of a connection's outbox.

use super::fields::ConnectionFields;
use crate::written::Parsed;
use relais_protocol::jobs::lease::EXTERNAL;

/// The outbox of a database connection.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// The table's name, after its schema if it has one.
    pub table: Vec<String>,
    /// The kinds of job that a row may contain.
    pub kinds: Vec<String>,
}

impl Outbox {
    pub(crate) fn read(fields: &ConnectionFields) -> Parsed<Option<Self>> {
        let Some(table) = fields.outbox.optional()? else {
            fields.outbox_kinds.forbid("`outbox_kinds` needs an outbox; add `outbox` with the name of its table")?;
            return Ok(None);
        };
        // Whoever can write to the database mustn't be able to run commands on the nodes, unless an admin says so.
        let kinds = fields.outbox_kinds.optional()?.unwrap_or_else(|| vec![EXTERNAL.to_owned()]);
        Ok(Some(Self { table, kinds }))
    }
}
