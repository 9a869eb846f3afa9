//! Extreme values of each type stay as they are, or the copy refuses them.

use crate::run::Folder;
use crate::servers::databases::{Database, is_babelfish, mssql};

/// A type and two of its values.
type Extremes<'a> = (&'a str, &'a str, &'a str);

fn fill(database: &Database, columns: &[Extremes<'_>]) {
    let mut types = String::new();
    let mut lows = String::new();
    let mut highs = String::new();
    for (index, (kind, low, high)) in columns.iter().enumerate() {
        types += &format!(", c{index} {kind} NULL");
        lows += &format!(", {low}");
        highs += &format!(", {high}");
    }
    database.tsql(&format!(
        "CREATE TABLE t (id int{types}); CREATE TABLE back (id int{types});
         INSERT INTO t VALUES (1{lows}); INSERT INTO t VALUES (2{highs}); INSERT INTO t (id) VALUES (3)"
    ));
}

/// Returns what the second client sees of each column. A created table may have wider types, hence the casts.
fn seen(database: &Database, table: &str, columns: &[Extremes<'_>]) -> String {
    let values = columns.iter().enumerate().map(|(index, (kind, ..))| {
        let value = format!("CAST(c{index} AS {kind})");
        // Python keeps only six digits of a second.
        if kind.ends_with("(7)") { format!("CAST({value} AS varchar(40))") } else { value }
    });
    database.tsql(&format!("SELECT {} FROM {table} ORDER BY id", values.collect::<Vec<_>>().join(", ")))
}

fn round_trip(formats: &[&str], columns: &[Extremes<'_>]) {
    let database = mssql();
    let folder = Folder::new();
    fill(&database, columns);
    let expected = seen(&database, "t", columns);

    for format in formats {
        let file = folder.end().at(&format!("a.{format}"));
        database.export("t", &file).run().ok();
        database.load(&file, "back").set("to.replace", true).run().ok();
        assert_eq!(seen(&database, "back", columns), expected, "{format}");

        // CSV has no types, so a created table has 18 digits after the point, and takes bytes for text.
        let is_csv_with = |name| *format == "csv" && columns.iter().any(|(kind, ..)| kind.contains(name));
        if is_csv_with("decimal(38, 37)") {
            database.load(&file, format).set("to.create", true).run().fails(2, "can't be stored exactly");
        } else if !is_csv_with("binary") {
            database.load(&file, format).set("to.create", true).run().ok();
            assert_eq!(seen(&database, format, columns), expected, "a table created from {format}");
        }
    }

    database.copy("t", &database, "direct").set("to.create", true).run().ok();
    assert_eq!(seen(&database, "direct", columns), expected, "without a file");
}

/// Babelfish keeps six digits of a second, and would round a seventh into the next day.
fn last_moment() -> &'static str {
    if is_babelfish() { "23:59:59.999999" } else { "23:59:59.9999999" }
}

#[test]
#[ignore = "needs SQL Server"]
fn numbers_are_kept() {
    let columns = [
        ("bit", "0", "1"),
        ("tinyint", "0", "255"),
        ("smallint", "-32768", "32767"),
        ("int", "-2147483648", "2147483647"),
        ("bigint", "-9223372036854775808", "9223372036854775807"),
        ("real", "'-3.4028234e38'", "'1.1754944e-38'"),
        ("float", "'-1.7976931348623157e308'", "'2.2250738585072014e-308'"),
        ("decimal(38, 0)", "-99999999999999999999999999999999999999", "99999999999999999999999999999999999999"),
        ("decimal(38, 37)", "-9.9999999999999999999999999999999999999", "0.0000000000000000000000000000000000001"),
        ("numeric(5, 2)", "-0.05", "999.99"),
        ("smallmoney", "-214748.3648", "214748.3647"),
        ("money", "'-922337203685477.5808'", "'922337203685477.5807'"),
    ];
    round_trip(&["parquet", "csv"], &columns);
}

#[test]
#[ignore = "needs SQL Server"]
fn times_are_kept() {
    let columns = [
        ("date", "'0001-01-01'", "'9999-12-31'"),
        ("time(0)", "'00:00:00'", "'23:59:59'"),
        ("smalldatetime", "'1900-01-01'", "'2079-06-06 23:59:00'"),
        ("datetime", "'1753-01-01 00:00:00.003'", "'9999-12-31 23:59:59.997'"),
        ("datetime2(6)", "'0001-01-01'", "'9999-12-31 23:59:59.999999'"),
        ("datetime2(7)", "'0001-01-01'", "'9999-12-31 23:59:59.999999'"),
        ("datetimeoffset(6)", "'0001-01-01 00:00:00 +00:00'", "'9999-12-31 23:59:59.999999 +00:00'"),
    ];
    round_trip(&["parquet", "csv"], &columns);

    // Parquet has no seventh digit.
    let time = format!("'{}'", last_moment());
    let moment = format!("'9999-12-31 {}'", last_moment());
    round_trip(&["csv"], &[("time(7)", "'00:00:00'", &time), ("datetime2(7)", "'0001-01-01'", &moment)]);
}

#[test]
#[ignore = "needs SQL Server"]
fn texts_are_kept_also_over_65_535_bytes() {
    let columns = [
        ("char(3)", "'a'", "'é''x'"),
        ("nchar(3)", "N'a'", "N'日本語'"),
        ("varchar(8000)", "''", "REPLICATE('é', 8000)"),
        ("nvarchar(4000)", "N' é😀\t\n\\\", '", "REPLICATE(N'語', 4000)"),
        ("varchar(max)", "''", "REPLICATE(CAST('ab' AS varchar(max)), 40000)"),
        ("nvarchar(max)", "''", "REPLICATE(CAST(N'é😀' AS nvarchar(max)), 20000)"),
        ("text", "''", "'é'"),
        ("ntext", "''", "N'語'"),
        ("xml", "'<a/>'", "N'<a b=\"1\">語</a>'"),
        ("uniqueidentifier", "'00112233-4455-6677-8899-AABBCCDDEEFF'", "'FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF'"),
    ];
    round_trip(&["parquet", "csv"], &columns);
}

#[test]
#[ignore = "needs SQL Server"]
fn bytes_are_kept_also_over_65_535() {
    let long = "CAST(CAST(REPLICATE(CAST('ab' AS varchar(max)), 40000) AS varchar(max)) AS varbinary(max))";
    let columns = [
        ("binary(2)", "0x0000", "0xffff"),
        ("varbinary(9)", "0x", "0x00ff00"),
        ("varbinary(max)", "0x", long),
        ("image", "0x00", "0xff00"),
    ];
    round_trip(&["parquet", "csv"], &columns);
}

#[test]
#[ignore = "needs SQL Server"]
fn an_offset_is_lost_only_if_that_is_allowed() {
    let columns = [("datetimeoffset(7)", "'2020-01-02 00:00:00 +14:00'", "'2020-01-02 23:00:00 -03:30'")];
    round_trip(&["csv"], &columns);

    let database = mssql();
    let folder = Folder::new();
    let file = folder.end().at("a.parquet");
    fill(&database, &columns);
    database.export("t", &file).run().fails(2, "would lose its time zone offset");
    assert!(folder.names().is_empty());

    database.export("t", &file).set("to.allow_inexact", true).run().ok();
    database.load(&file, "back").run().ok();
    assert_eq!(
        database.tsql("SELECT c0 FROM back ORDER BY id"),
        "2020-01-01 10:00:00+00:00\n2020-01-03 02:30:00+00:00\nNULL"
    );
}

#[test]
#[ignore = "needs SQL Server"]
fn what_cannot_be_exact_is_refused() {
    let database = mssql();
    let folder = Folder::new();
    let file = folder.end().at("a.parquet");
    database.tsql(
        "CREATE TABLE t (debt money, fee money, anything sql_variant);
         INSERT INTO t VALUES (922337203685477.5807, 0.0001, CAST(1 AS int))",
    );

    database.export("t", &file).run().fails(2, "sql_variant");
    database.query("SELECT anything FROM t", &file).run().fails(2, "sql_variant");
    database.query("SELECT debt FROM t", &file).run().fails(2, "cast it to decimal");
    assert!(folder.names().is_empty());

    let exact = "SELECT CAST(debt AS decimal(19, 4)) AS debt, fee FROM t";
    database.query(exact, &folder.end().at("a.csv")).run().ok();
    assert_eq!(folder.read("a.csv"), "debt,fee\n922337203685477.5807,0.0001\n");
}
