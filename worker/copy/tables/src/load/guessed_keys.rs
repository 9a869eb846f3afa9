//! Keeps the keys of an upsert apart when their types are guessed from text. `1.1` and `1.10` are one number, but two
//! positions of an order.

use crate::error::{Error, Result};
use crate::row::{self, Column, Type};

/// Gives a column of the key the type text if its guessed type has several spellings for one value.
pub(super) fn keep_apart(columns: &mut [Column], key: &[String]) -> Result<()> {
    let names = key.iter().map(|name| Ok(row::find(columns, name)?.name.clone())).collect::<Result<Vec<_>>>()?;
    for column in columns {
        if names.contains(&column.name) && matches!(column.kind, Type::Numeric | Type::Bool) {
            column.kind = Type::Text;
        }
    }
    Ok(())
}

/// Checks a value of the key against the type that was guessed from an earlier file.
pub(super) fn check(column: &Column, text: &str) -> Result<()> {
    if column.kind == Type::Int64 && !text.parse::<i64>().is_ok_and(|number| number.to_string() == text) {
        let problem = "would be stored as a number, so it could overwrite a row whose key is written differently \
            (007 would match 7; use a text column, or set `allow_inexact`)";
        return Err(Error::bad_value(&column.name, text, problem));
    }

    // A person may have chosen this type, but so did the versions before 0.7.0.
    if column.kind.is_number() && text.contains(['.', ',']) && text.ends_with('0') {
        let problem = "would be stored as a number, so it could overwrite a row whose key is written differently \
            (1.10 would match 1.1; use a text column, or set `allow_inexact`)";
        return Err(Error::bad_value(&column.name, text, problem));
    }
    Ok(())
}
