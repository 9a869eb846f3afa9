//! Classifies the errors of SQL Server. They have numbers, and no SQLSTATE.

use super::stream;
use crate::error::Error;
use std::ops::Range;
use tiberius::error::{Error as DriverError, TokenError};

/// NULL, a check or a foreign key, the check of a view, and two kinds of duplicates.
const BROKEN_CONSTRAINTS: [u32; 5] = [515, 547, 550, 2_601, 2_627];
/// A value can't be converted or is too large, for its column, its row or an index.
const UNFIT_VALUES: [u32; 14] = [220, 232, 241, 242, 245, 248, 511, 1_946, 2_628, 8_114, 8_115, 8_134, 8_152, 8_169];
/// The usual numbers of `RAISERROR` and `THROW`.
const RAISED_BY_USERS: Range<u32> = 50_000..1_000_000;

/// A deadlock, a timeout for a lock, and conflicts of snapshots.
const CONFLICTS: [u32; 5] = [601, 1_205, 1_222, 3_960, 3_961];
/// The database starts, stops, is restored, or changes its role.
const OUTAGES: [u32; 10] = [615, 922, 926, 927, 976, 983, 3_906, 4_221, 6_005, 18_401];
/// Azure SQL is busy, or moves the database.
const OUTAGES_IN_AZURE: [u32; 8] = [10_928, 10_929, 40_197, 40_501, 40_613, 49_918, 49_919, 49_920];
/// The login is untrusted, wrong, disabled or locked, or its password has expired or must be changed.
const REJECTED_ACCOUNTS: [u32; 6] = [18_452, 18_456, 18_470, 18_486, 18_487, 18_488];
/// The database is missing, closed to this user, or not online yet.
const CANNOT_OPEN_DATABASE: u32 = 4_060;
/// A secondary replica accepts only logins that declare read-only intent.
pub(super) const NEEDS_READ_ONLY_INTENT: u32 = 978;
/// From this severity on, the cause is the server and not the request.
const SEVERITY_OF_SERVER: u8 = 17;

/// Returns the class of SQLSTATE that the other databases have for such an error.
fn state_of(number: u32, severity: u8) -> &'static str {
    let is_in = |lists: &[&[u32]]| lists.iter().any(|list| list.contains(&number));
    if is_in(&[&BROKEN_CONSTRAINTS, &UNFIT_VALUES]) || RAISED_BY_USERS.contains(&number) {
        "22"
    } else if is_in(&[&CONFLICTS, &OUTAGES, &OUTAGES_IN_AZURE]) || severity >= SEVERITY_OF_SERVER {
        "40"
    } else {
        "42"
    }
}

fn described(error: &TokenError, first_line: Option<usize>) -> String {
    let line = error.line() as usize;
    let place = match (error.procedure(), first_line) {
        ("", None) => String::new(),
        ("", Some(first)) => format!(" on line {}", first + line.saturating_sub(1)),
        (procedure, _) => format!(" on line {line} of {procedure}"),
    };
    let advice = if first_line.is_none() { advice_for_export(error.code()) } else { "" };
    format!("{:.900} (error {}{place}){advice}", error.message(), error.code())
}

/// A query that works in another client can fail as a subquery.
fn advice_for_export(number: u32) -> &'static str {
    match number {
        1_033 => "; `since` and `split` wrap the query in a subquery, so remove the ORDER BY",
        3_952 => "; turn on ALLOW_SNAPSHOT_ISOLATION in every database that the query reads",
        8_155 => "; `since` and `split` wrap the query in a subquery, so name each column with AS",
        _ => "",
    }
}

pub(super) fn of_request(error: DriverError, first_line: Option<usize>) -> Error {
    let unreadable = |cause: &str| {
        Error::Fatal(format!(
            "a value can't be read ({cause}); use a query that casts the column to nvarchar if it is varchar, or to \
             varbinary otherwise"
        ))
    };
    match error {
        DriverError::Server(error) => {
            Error::of_state(state_of(error.code(), error.class()), &described(&error, first_line))
        }
        DriverError::Io { kind, message } => stream::failed(std::io::Error::new(kind, message)),
        DriverError::Protocol(cause) if cause.contains("UTF-16") => unreadable(&cause),
        DriverError::Encoding(_) | DriverError::Utf8 | DriverError::Utf16 => unreadable(&error.to_string()),
        _ => Error::Failed(format!("the server's response can't be read ({error}); try the query in another client")),
    }
}

/// A server that is starting or failing over rejects logins with many different errors, so only a rejected account is final.
pub(super) fn of_login(error: DriverError) -> Error {
    let DriverError::Server(error) = error else { return of_request(error, None) };
    let says = format!("the database says: {}", described(&error, None));
    match error.code() {
        number if REJECTED_ACCOUNTS.contains(&number) => Error::Fatal(format!(
            "{says}; check the connection's user, password and database, and that the server accepts SQL logins, because \
             Windows and Microsoft Entra logins are not supported"
        )),
        CANNOT_OPEN_DATABASE => Error::Failed(format!(
            "{says}; if the database is still starting up, retry; otherwise check the connection's `database` and the \
             user's permissions"
        )),
        _ => Error::Failed(format!("{says}; check the server and retry the job")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_passing_cause_allows_a_retry() {
        let error = |number, severity| Error::of_state(state_of(number, severity), "");
        assert!(matches!([error(2_627, 14), error(50_000, 18)], [Error::BadRow(_), Error::BadRow(_)]));
        assert!(matches!([error(1_205, 13), error(9_002, 17)], [Error::Failed(_), Error::Failed(_)]));
        assert!(matches!([error(208, 16), error(229, 14)], [Error::Fatal(_), Error::Fatal(_)]));
    }
}
