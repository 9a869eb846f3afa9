//! The test of a connection: loads extreme values of each type into temporary tables, and exports them again.

use super::Mssql;
use super::types::{Definition, SqlType};
use crate::database::{Session, Target};
use crate::error::{Error, Result};
use crate::row::Row;

const TABLE: &str = "#relais_test";

/// Each has the name of a type, its arguments, and values as an export writes them.
const SAMPLES: [(&str, &str, &[&str]); 21] = [
    ("bit", "", &["false", "true"]),
    ("tinyint", "", &["0", "255"]),
    ("smallint", "", &["-32768", "32767"]),
    ("int", "", &["-2147483648", "2147483647"]),
    ("bigint", "", &["-9223372036854775808", "9223372036854775807"]),
    ("real", "", &["-3.4e38", "1.18e-38", "0.1"]),
    ("float", "", &["-1.79e308", "2.23e-308", "0.30000000000000004"]),
    ("decimal", "(38, 7)", &["-9999999999999999999999999999999.9999999", "0.0000001"]),
    ("smallmoney", "", &["-214748.3648", "214748.3647"]),
    ("money", "", &["-922337203685477.5808", "922337203685477.5807"]),
    ("date", "", &["0001-01-01", "9999-12-31"]),
    ("time", "", &["00:00:00", "23:59:59.9999991"]),
    ("smalldatetime", "", &["1900-01-01 00:00:00", "2079-06-06 23:59:00"]),
    ("datetime", "", &["1753-01-02 00:00:00.003", "9999-12-31 23:59:59.997"]),
    ("datetime2", "", &["0001-01-01 00:00:00", "9999-12-31 23:59:59.9999991"]),
    ("datetimeoffset", "", &["0001-01-01 00:00:00-14:00", "9999-12-31 23:59:59.9999991+14:00"]),
    ("varchar", "(20)", &["", " 'a'\\\r\n "]),
    ("nvarchar", "(max)", &["", "ä語😀"]),
    ("varbinary", "(max)", &["\\x", "\\x00ff00"]),
    ("uniqueidentifier", "", &["00112233-4455-6677-8899-aabbccddeeff"]),
    ("xml", "", &["<a b=\"ä\">&lt;</a>"]),
];

/// Describes each type whose values don't come back as they were.
pub(super) fn inexact_types(session: &mut Mssql) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for (type_name, arguments, samples) in SAMPLES {
        let mut values: Vec<Option<String>> = samples.iter().map(|text| Some((*text).to_owned())).collect();
        values.push(None);
        if arguments == "(max)" {
            values.push(Some(format!("\\x{}", "5a".repeat(70_000))));
        }

        session.begin_writing()?;
        match send_and_read(session, Definition::new("sample", type_name, 38, 7), arguments, &values) {
            Ok(read) if read == values => {}
            Ok(read) => {
                let changed = values.iter().find(|value| !read.contains(value)).and_then(Option::as_deref);
                problems.push(format!("{type_name} alters the value {:.40}", changed.unwrap_or("NULL")));
            }
            Err(error @ Error::Failed(_)) => return Err(error),
            Err(error) => problems.push(format!("{type_name} failed ({:.150})", error.to_string())),
        }
        session.execute("IF @@TRANCOUNT > 0 ROLLBACK")?;
    }
    Ok(problems)
}

fn send_and_read(
    session: &mut Mssql,
    column: Definition,
    arguments: &str,
    values: &[Option<String>],
) -> Result<Vec<Option<String>>> {
    session.execute(&format!("CREATE TABLE {TABLE} (id int, sample {}{arguments} NULL)", column.type_name))?;
    let query = format!("SELECT {} FROM {TABLE} ORDER BY id", column.exact_selection());

    let mut rows = vec![Row::default(); values.len()];
    for (id, (row, value)) in rows.iter_mut().zip(values).enumerate() {
        row.push_display(id);
        match value {
            Some(flag) if column.kind == SqlType::Bit => row.push_display(u8::from(flag == "true")),
            Some(text) => row.push(text),
            None => row.push_null(),
        }
    }

    let definitions = vec![Definition::new("id", "int", 0, 0), column];
    let target = Target {
        table: TABLE.to_owned(),
        sql: format!("{TABLE} (id, sample)"),
        columns: definitions.iter().map(Definition::as_target).collect(),
        key: Vec::new(),
        updated: Vec::new(),
    };
    session.targets.insert(TABLE.to_owned(), definitions);
    session.insert(&target, &rows)?;
    session.values(&query)
}
