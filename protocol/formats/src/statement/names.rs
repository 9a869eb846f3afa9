//! Names in SQL that a workflow has made from values. It only marks them, because the quotes depend on the database.

use super::Dialect;

/// No SQL has this text outside of its strings.
pub const OPEN: &str = "{relais-name:";
/// The end of a marked name.
pub const CLOSE: char = '}';

/// Checks that a value can be a part of a name. It must not end a comment or a quote of any database.
///
/// # Errors
/// Returns the rest of a sentence that begins with the value.
pub fn check_part(value: &str) -> Result<(), &'static str> {
    let is_safe = |c: char| c.is_alphanumeric() || " _-.$#@%&+,()/".contains(c);
    if value.is_empty() || !value.chars().all(is_safe) {
        return Err("is not a valid table or column name; use the name without quotes or brackets");
    }
    Ok(())
}

/// Returns the names that are marked in a text.
pub fn marked_in(sql: &str) -> impl Iterator<Item = &str> {
    sql.split(OPEN).skip(1).filter_map(|rest| Some(rest.split_once(CLOSE)?.0))
}

/// Returns the length of the marked name with which a text begins.
pub(super) fn length_of_first(text: &str) -> Option<usize> {
    let (name, _) = text.strip_prefix(OPEN)?.split_once(CLOSE)?;
    check_part(name).ok()?;
    Some(OPEN.len() + name.len() + CLOSE.len_utf8())
}

/// PostgreSQL truncates longer names without an error, so two of them can refer to the same table.
pub const POSTGRES_BYTES_MAX: usize = 63;

/// Explains why a name that PostgreSQL would truncate is rejected.
#[must_use]
pub fn too_long_for_postgres(name: &str) -> String {
    format!(
        "PostgreSQL would truncate the name \"{name:.255}\" to {POSTGRES_BYTES_MAX} bytes, and the truncated name \
         could refer to another table; use a shorter name"
    )
}

/// Rejects a marked name that the database would truncate. Only PostgreSQL does that; the others report an error.
pub(super) fn check_length(marked: &str, dialect: Dialect) -> Result<(), String> {
    match marked_in(marked).flat_map(|name| name.split('.')).find(|part| part.len() > POSTGRES_BYTES_MAX) {
        Some(part) if dialect == Dialect::Postgres => Err(too_long_for_postgres(part)),
        _ => Ok(()),
    }
}

/// Replaces the mark of a name by quotes around each of its parts.
pub(super) fn quoted(marked: &str, dialect: Dialect) -> String {
    let quote = |part: &str| match dialect {
        // The dot of `table.*` has no name after it.
        _ if part.is_empty() => String::new(),
        Dialect::Postgres => format!("\"{part}\""),
        Dialect::Mssql => format!("[{part}]"),
        // SQLite would take an unknown name in double quotes for a string.
        Dialect::Mysql | Dialect::Sqlite => format!("`{part}`"),
    };
    marked_in(marked).flat_map(|name| name.split('.')).map(quote).collect::<Vec<_>>().join(".")
}
