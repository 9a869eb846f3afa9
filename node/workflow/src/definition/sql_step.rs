//! What an `sql` step visibly does to tables. That may add a lock or a hint, but its absence proves nothing.

use crate::expression::template::replace_expressions;
use relais_formats::SqlFields;
use relais_formats::statement::Effects;
use std::collections::BTreeSet;

/// Encloses the number that replaces an expression. The tokenizer treats it as part of a name.
const STAND_IN: char = '\u{e000}';

#[derive(Debug)]
pub(crate) struct SqlStep {
    pub(crate) fields: SqlFields,
    pub(crate) connection: String,
    /// Its table names have their expressions, as in `stage_${{ item }}`.
    pub(crate) effects: Effects,
}

impl SqlStep {
    pub(super) fn read(fields: SqlFields) -> Self {
        let mut expressions = Vec::new();
        let plain = replace_expressions(&fields.query.as_written(), |expression| {
            expressions.push(format!("${{{{ {expression} }}}}"));
            format!("{STAND_IN}{}{STAND_IN}", expressions.len() - 1)
        });

        let expression_at = |piece: &str| expressions.get(piece.parse::<usize>().ok()?);
        let restore = |name: String| {
            let pieces = name.split(STAND_IN).enumerate();
            pieces
                .map(|(at, piece)| expression_at(piece).filter(|_| at % 2 == 1).map_or(piece, String::as_str))
                .collect()
        };
        let mut effects = Effects::of(&plain);
        for names in [&mut effects.deletes_from, &mut effects.empties, &mut effects.appends_to] {
            *names = std::mem::take(names).into_iter().map(restore).collect::<BTreeSet<String>>();
        }
        Self { connection: fields.connection.as_written(), effects, fields }
    }
}
