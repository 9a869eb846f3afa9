//! Values stay exactly as they are, or the copy says why they can't.

use super::bad_rows;
use crate::run::{Folder, THEN};
use crate::servers::databases::{Database, all, mysql, on_servers, output, postgres, sqlite};
use crate::servers::program;
use serde_json::json;
use std::process::Command;

fn python(folder: &Folder, script: &str) -> String {
    let script = format!("import pyarrow as pa, pyarrow.parquet as pq\nfrom decimal import Decimal\n{script}");
    output(Command::new(program("python-pyarrow")).args(["-Xutf8", "-c", &script]).current_dir(&**folder))
}

/// Copies a row through each format and back. Each column has a type, a value, and what pyarrow must see.
fn round_trip(database: &Database, equals: &str, columns: &[(&str, &str, &str)]) {
    let (folder, table, quoted) = (Folder::new(), "Or\"d`er; :x ?", "\"Or\"\"d`er; :x ?\"");
    let list = |item: &dyn Fn(String, usize) -> String, between| {
        (0..columns.len()).map(|index| item(format!("\"C,\"\"`{index}\""), index)).collect::<Vec<_>>().join(between)
    };
    database.sql(&format!(
        "CREATE TABLE {quoted} ({}); INSERT INTO {quoted} VALUES ({}), ({}); CREATE TABLE old AS SELECT * FROM {quoted}",
        list(&|name, index| format!("{name} {} NULL", columns[index].0), ","),
        list(&|_, index| columns[index].1.to_owned(), ","),
        list(&|_, _| "NULL".to_owned(), ","),
    ));
    let same = list(&|name, _| format!("a.{name} {equals} b.{name}"), " AND ");
    for name in ["a.parquet", "a.csv", "a.ndjson"] {
        database.export(table, &folder.end().at(name)).run().ok();
        database.sql(&format!("DELETE FROM {quoted}"));
        // One row has only NULLs.
        let format = if name == "a.csv" { json!({"keep_empty_rows": true}) } else { json!({}) };
        database.load(&folder.end().at(name), table).set("from.format", format).run().ok();
        assert_eq!(database.sql(&format!("SELECT count(*) FROM {quoted} a JOIN old b ON {same}")), "2", "{name}");
    }
    let script = "for c in pq.ParquetFile('a.parquet').read(): print(c.type, repr(str(c[0]))[1:-1], c[1])";
    assert_eq!(python(&folder, script), list(&|_, index| format!("{} None", columns[index].2), "\n"));
}

#[test]
#[ignore = "needs PostgreSQL and pyarrow"]
fn the_types_of_postgres_are_kept() {
    let database = postgres();
    let columns = [
        ("bool", "true", "bool True"),
        ("int2", "-32768", "int32 -32768"),
        ("int8", "-9223372036854775808", "int64 -9223372036854775808"),
        ("float4", "0.1", "float 0.10000000149011612"),
        ("float8", "0.30000000000000004", "double 0.30000000000000004"),
        ("float8", "'-Infinity'", "double -inf"),
        ("float8", "'NaN'", "double nan"),
        ("numeric(9,2)", "-0.05", "decimal128(9, 2) -0.05"),
        ("numeric(38,1)", "0.1 - 1e37", "decimal128(38, 1) -9999999999999999999999999999999999999.9"),
        ("date", "'0001-01-01'", "date32[day] 0001-01-01"),
        ("time", "'23:59:59.999999'", "time64[us] 23:59:59.999999"),
        ("timestamp", "'9999-12-31 23:59:59.999999'", "timestamp[us] 9999-12-31 23:59:59.999999"),
        ("timestamptz", "'1970-01-01 00:59:59.5+01'", "timestamp[us, tz=UTC] 1969-12-31 23:59:59.500000+00:00"),
        ("text", r#"E' é😀\t\r\n\b\\N",'"#, r#"string  é😀\t\r\n\x08\\N","#),
        ("text", "''", "string "),
        ("jsonb", "'null'", "string null"),
        ("bytea", r"'\x00ff'", r"binary b'\\x00\\xff'"),
    ];
    round_trip(&database, "IS NOT DISTINCT FROM", &columns);
}

#[test]
#[ignore = "needs MariaDB and pyarrow"]
fn the_types_of_mysql_are_kept() {
    let database = mysql();
    let columns = [
        ("int unsigned", "4294967295", "int64 4294967295"),
        ("mediumint", "-5", "int32 -5"),
        ("bigint unsigned", "18446744073709551615", "uint64 18446744073709551615"),
        ("bit(10)", "513", "uint64 513"),
        ("year", "2026", "int32 2026"),
        ("float", "16777215", "float 16777215.0"),
        ("double", "1.5e300", "double 1.5e+300"),
        ("decimal(20,3)", "-1.5", "decimal128(20, 3) -1.500"),
        ("date", "'2024-02-29'", "date32[day] 2024-02-29"),
        ("time(3)", "'01:02:03.004'", "time64[us] 01:02:03.004000"),
        ("datetime", "'1000-01-01'", "timestamp[us] 1000-01-01 00:00:00"),
        ("timestamp(1)", "'2020-01-02 03:04:05.6'", "timestamp[us, tz=UTC] 2020-01-02 03:04:05.600000+00:00"),
        ("text COLLATE utf8mb4_bin", r"'é😀''\0\n\\'", r"string é😀'\x00\n\\"),
        ("varchar(3)", "''", "string "),
        ("enum('a','b')", "'b'", "string b"),
        ("json", "'[1]'", "string [1]"),
        ("blob", "x'00ff'", r"binary b'\\x00\\xff'"),
    ];
    round_trip(&database, "<=>", &columns);
}

#[test]
#[ignore = "needs sqlite3 and pyarrow"]
fn the_types_of_sqlite_are_kept() {
    let database = sqlite();
    let columns = [
        ("integer", "9223372036854775807", "int64 9223372036854775807"),
        ("real", "0.1 + 0.2", "double 0.30000000000000004"),
        ("numeric", "1.5", "double 1.5"),
        ("numeric", "9007199254740993", "int64 9007199254740993"),
        ("boolean", "true", "int64 1"),
        ("datetime", "'2020-01-02T03:04'", "string 2020-01-02T03:04"),
        ("text", "'007'", "string 007"),
        ("blob", "x''", "binary b''"),
    ];
    round_trip(&database, "IS", &columns);
    let folder = Folder::new();
    database.query("SELECT 1 UNION SELECT 'a'", &folder.end().at("a.parquet")).run().fails(2, "mixed values");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn what_parquet_cannot_hold_is_refused_or_put_aside() {
    let (database, folder) = (postgres(), Folder::new());
    database.sql(
        "CREATE TABLE t (amount numeric, tags int[], day date);
         INSERT INTO t VALUES (1.50, '{1}', NULL), (22, NULL, 'infinity'), (3, '{}', '2020-01-02')",
    );
    let file = folder.end().at("a.parquet");
    database.export("t", &file).run().fails(2, "\"amount\" (numeric without a precision)");
    let mut copy = database.export("t", &file).set("to.allow_inexact", true);
    copy.run().fails(2, "\"infinity\" in column \"day\"");
    assert!(folder.names().is_empty());
    let mut copy = copy.set("to.bad_rows", "bad/");
    assert_eq!(bad_rows(&folder, &copy.run().ok())[0]["row"]["amount"], "22");
    database.load(&file, "t").set("to.replace", true).run().ok();
    assert_eq!(database.sql("SELECT * FROM t"), "1.50|{1}|NULL\n3|{}|2020-01-02");
    copy.run().ok();
    assert_eq!(folder.names(), ["a.parquet"], "an attempt without bad rows removes those of the one before");

    database.query("SELECT 'infinity'::date", &file).set("to.bad_rows", "bad/").run().fails(2, "all rows are bad");
    assert_eq!(database.load(&file, "t").run().ok().result["rows"], 2, "the last export stays");
}

#[test]
#[ignore = "needs PostgreSQL and MariaDB"]
fn a_load_rounds_only_if_it_is_allowed_to() {
    for database in on_servers() {
        let folder = Folder::new();
        database.sql("CREATE TABLE t (a decimal(5, 2), b float4, c timestamp(0) NULL, d date, e varchar(2))");
        let inexact = "1.005,,,,\n,16777217,,,\n,,2020-01-02 03:04:05.1,,\n,,,2020-01-02 03:04,\n";
        let wrong = "1000,,,,\n,,,01/02/03,\n,,,,abc\nNaN%,,,,\n";
        folder.write("a.csv", &format!("a,b,c,d,e\n1.500,0.1,2020-01-02T03:04Z,\"\",ab\n{inexact}{wrong}"), THEN);
        for (is_allowed, counts) in [(false, [1, 8]), (true, [5, 4])] {
            let copy = database.load(&folder.end().at("a.csv"), "t").set("to.bad_rows", "bad/");
            let result = copy.set("to.allow_inexact", is_allowed).run().ok().result;
            assert_eq!([&result["rows"], &result["bad_rows"]], counts);
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB, sqlite3 and pyarrow"]
fn the_files_of_pyarrow_are_loaded() {
    let folder = Folder::new();
    let script = "
t = pa.table({'id': pa.array(range(4294967196, 4294967296), pa.uint32()), 'name': ['é', None] * 50,
    'price': pa.array([Decimal('-1.25')] * 100, pa.decimal128(5, 2)), 'absent': [None] * 100,
    'seen': pa.array([1577934245123456000] * 100, pa.timestamp('ns'))})
t = t.cast(t.schema.set(0, t.schema[0].with_nullable(False)))
pq.write_table(t, 'a.parquet', row_group_size=70)
pq.write_table(t, 'b.parquet', compression='gzip', use_deprecated_int96_timestamps=True, use_dictionary=False)
pq.write_table(t, 'c.parquet', compression='zstd', data_page_version='2.0', store_decimal_as_integer=True)
pq.write_table(t, '_brotli.parquet', compression='brotli')
pq.write_table(pa.table({'id': [[1]]}), '_nested.parquet')";
    python(&folder, script);
    for database in all() {
        database.sql("CREATE TABLE t (id bigint, name text, price decimal(5, 2), absent int, seen timestamp(6))");
        database.load(&folder.end(), "t").set("from.format", "parquet").run().ok();
        let values = "name, price, absent, seen";
        assert_eq!(
            database.sql(&format!("SELECT count(*), max(id), {values} FROM t GROUP BY {values} ORDER BY 2")),
            "150|4294967294|é|-1.25|NULL|2020-01-02 03:04:05.123456\n\
             150|4294967295|NULL|-1.25|NULL|2020-01-02 03:04:05.123456"
        );
        database.load(&folder.end().at("_brotli.parquet"), "t").run().fails(2, "compression");
        database.load(&folder.end().at("_nested.parquet"), "t").run().fails(2, "is nested");
    }
}

#[test]
#[ignore = "needs sqlite3 and pyarrow"]
fn the_checksums_of_parquet_are_checked_and_lz4_works() {
    let (database, folder) = (sqlite(), Folder::new());
    let script = "
t = pa.table({'cents': [1, 123456789], 'tags': [[1], [2]]})
pq.write_table(t, 'a.parquet', compression='none', use_dictionary=False, write_statistics=False, write_page_checksum=True)
pq.write_table(t, 'lz4.parquet', compression='lz4', write_page_checksum=True)
data = bytearray(open('a.parquet', 'rb').read())
data[data.index((123456789).to_bytes(8, 'little'))] ^= 1
open('a.parquet', 'wb').write(data)";
    python(&folder, script);
    database.sql("CREATE TABLE t (cents int)");
    let load = |name| database.load(&folder.end().at(name), "t").set("to.columns", json!({"tags": null})).run();
    load("a.parquet").fails(2, "checksum");
    load("lz4.parquet").ok();
    database.export("t", &folder.end().at("b.parquet")).set("to.format.compression", "lz4").run().ok();
    assert_eq!(python(&folder, "print(pq.ParquetFile('b.parquet').read()[0].to_pylist())"), "[1, 123456789]");
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn a_value_is_stored_as_it_was_meant_or_its_row_is_bad() {
    let (lite, postgres, mysql, folder) = (sqlite(), postgres(), mysql(), Folder::new());
    for (database, kind, json, stored) in [
        (&lite, "date", r#""31.12.2026""#, None),
        (&lite, "datetime", r#""3/4/2026 9:00""#, None),
        (&lite, "date", "46085", None),
        (&lite, "date", "20260304", None),
        (&lite, "datetime", "46085.25", None),
        (&lite, "datetime", "1772618400", Some("1772618400")),
        (&lite, "datetime", "2461103.5", Some("2461103.5")),
        (&lite, "string", r#""00123""#, None),
        (&lite, "uuid", r#""12345678901234567890123456789012""#, None),
        (&lite, "string", r#""123""#, Some("123")),
        (&mysql, "enum('5', '7')", "2", None),
        (&mysql, "enum('5', '1')", "1", Some("1")),
        (&postgres, "jsonb", r#""123""#, None),
        (&postgres, "jsonb", r#""word""#, Some(r#""word""#)),
        (&postgres, "jsonb", r#""[1]""#, Some("[1]")),
        (&postgres, "text[]", r#"["x", "a,\"b\\", null, "NULL"]"#, Some(r#"{x,"a,\"b\\",NULL,"NULL"}"#)),
        (&postgres, "int[]", "[[1, 2], [3, 4]]", Some("{{1,2},{3,4}}")),
        (&postgres, "timestamptz", r#""2026-07-01 03:00:00.000 -0700""#, Some("2026-07-01 10:00:00+00")),
    ] {
        database.sql(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (v {kind})"));
        folder.write("a.ndjson", &format!("{{\"v\": {json}}}"), THEN);
        let ended = database.load(&folder.end().at("a.ndjson"), "t").set("to.bad_rows", "bad/").run();
        let found = (database.sql("SELECT v FROM t"), ended.message.contains("all rows are bad"));
        assert_eq!(found, (stored.unwrap_or_default().to_owned(), stored.is_none()), "{json} into {kind}");
    }
}
