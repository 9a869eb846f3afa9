//! CSV and NDJSON as other programs write and expect them.

use super::bad_rows;
use crate::run::{Folder, THEN};
use crate::servers::databases::sqlite;
use serde_json::{Value, json};

#[test]
#[ignore = "needs sqlite3"]
fn csv_is_read_right_or_refused_with_the_cause() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (name text, price real)");
    let load = |bytes: &[u8], format: Value| {
        std::fs::write(folder.join("a.csv"), bytes).unwrap();
        database.load(&folder.end().at("a.csv"), "t").set("from.format", format).set("to.replace", true).run()
    };
    let little: Vec<u8> = "\u{feff}name\tprice\r\né€\t1.5\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = little.chunks(2).flat_map(|pair| [pair[1], pair[0]]).collect();
    let legacy = b"name;price\r\n\xe9\x80;1,5\r\n";
    for (bytes, format) in [
        ("\u{feff}\"Name\", Price\r\n\"é€\",1.5\r\n\r\n".as_bytes(), json!({})),
        ("sep=;\rprice;name\r1.5;é€".as_bytes(), json!({})),
        ("é€|1.5\n".as_bytes(), json!({"header": false, "delimiter": "|"})),
        (&little, json!({})),
        (&big, json!({})),
        (&little[2..], json!({"encoding": "utf-16le"})),
        (legacy, json!({"encoding": "windows-1252", "decimal": ","})),
    ] {
        load(bytes, format).ok();
        assert_eq!(database.sql("SELECT * FROM t"), "é€|1.5", "{bytes:?}");
    }
    for (bytes, format, words) in [
        (&legacy[..], json!({}), "line 2 is not valid UTF-8; set `format.encoding`"),
        (legacy, json!({"encoding": "cp1252"}), "`format.decimal`"),
        (legacy, json!({"encoding": "ansi"}), "is unknown"),
        (b"name;price\na;1.500\n", json!({"decimal": ","}), "contains a decimal point"),
        (&little[2..], json!({}), "utf-16le"),
        (&little[..little.len() - 1], json!({}), "not valid UTF-16LE"),
        (b"name,price\n\"a,1\nb,2\n", json!({}), "quote on line 2"),
        (b"name,price\n\"a\"b,1\n", json!({}), "after its closing quote"),
        (b"name,NAME\n", json!({}), "two columns"),
        (b"a,1\n", json!({}), "`format.header`"),
        (b"PK\x03\x04", json!({}), "workbook"),
        (b"name,price\na,1\n", json!("parquet"), "not valid Parquet"),
    ] {
        load(bytes, format).fails(2, words);
    }
    // With 5 bytes in a line, the chunks of the reader end at each place in it.
    load(format!("name\r\n\r\n\"\"\r\n{}", "€\r\n".repeat(70_000)).as_bytes(), json!({})).ok();
    assert_eq!(database.sql("SELECT name, count(*) FROM t GROUP BY 1"), "NULL|1\n|1\n€|70000");
}

#[test]
#[ignore = "needs sqlite3"]
fn null_differs_from_each_text() {
    let (database, folder) = (sqlite(), Folder::new());
    for (name, format, expected) in [
        ("a.csv", json!({}), "a,b,c,d,e\n,\"\",NULL,\"\"\",\",1.5"),
        ("a.tsv", json!({"null": "NULL", "header": false}), "NULL\t\"\"\t\"NULL\"\t\"\"\",\"\t1.5"),
        ("a.jsonl", json!({}), r#"{"a":null,"b":"","c":"NULL","d":"\",","e":1.5}"#),
    ] {
        let query = "SELECT NULL a, '' b, 'NULL' c, '\",' d, 1.5 e";
        database.query(query, &folder.end().at(name)).set("to.format", format).run().ok();
        assert_eq!(folder.read(name), format!("{expected}\n"));
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn the_lines_of_ndjson_may_have_different_keys() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (id int, more text, kind text DEFAULT 'new')");
    folder.write("a.ndjson", "{\"id\": 9007199254740993}\n\n[1]\n{\"more\": {\"a\": [1]}, \"id\": 2.0}", THEN);
    let load = || database.load(&folder.end().at("a.ndjson"), "t").set("to.bad_rows", "bad").run();
    assert_eq!(bad_rows(&folder, &load().ok())[0]["line"], 3);
    assert_eq!(database.sql("SELECT * FROM t"), "9007199254740993|NULL|new\n2|{\"a\": [1]}|new");
    folder.write("a.ndjson", "{\"id\": 1}\n{\"other\": 1}", THEN);
    load().fails(2, "no column \"other\"");
}

#[test]
#[ignore = "needs sqlite3"]
fn another_parser_reads_exported_csv() {
    let (database, folder) = (sqlite(), Folder::new());
    let texts = ["a,b", "say \"no\"", "two\nlines", " é ", ""];
    database.sql(&format!("CREATE TABLE t (a text); INSERT INTO t VALUES ('{}')", texts.join("'), ('")));
    crate::run::Copy::new(&database.end, &folder.end().at("t.csv")).set("from.table", "t").run().ok();
    let rows = csv::Reader::from_path(folder.join("t.csv")).unwrap().into_records();
    assert_eq!(rows.map(|row| row.unwrap()[0].to_owned()).collect::<Vec<_>>(), texts);
}
