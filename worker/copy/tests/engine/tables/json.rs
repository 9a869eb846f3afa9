//! Loads of JSON arrays, and of objects that omit keys.

use crate::run::{Copy, Folder, THEN};
use crate::servers::databases::{Database, all, sqlite};
use serde_json::{Value, json};

fn load(database: &Database, folder: &Folder, name: &str, content: impl AsRef<[u8]>) -> Copy {
    std::fs::write(folder.join(name), content).unwrap();
    database.load(&folder.end().at(name), "t")
}

fn rows(database: &Database, columns: &str) -> String {
    database.sql(&format!("SELECT {columns} FROM t ORDER BY id")).replace(['|', '\t'], ":").replace('\n', " ")
}

#[test]
#[ignore = "needs sqlite3"]
fn json_is_read_right_or_rejected_with_the_cause() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (id int, name text)");
    let run = |content: &[u8], format: Value| {
        load(&database, &folder, "a.json", content).set("from.format", format).set("to.replace", true).run()
    };

    let (one, two) = (r#"{"id": 1, "name": "é],"}"#, "{\r\n \"id\": 2,\r\n \"name\": \"b\"}");
    let array = format!("[{one},\r\n{two}]\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{array}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let nested = format!(r#"{{"count": 2, "data": {{"x": [{{}}], "items": {array}, "next": null}}, "ms": 1.5}}"#);
    let pages = format!(r#"{{"items": [{one}]}} {{"items": null}} {{"items": []}}{{"items": [{two}]}}"#);
    for (content, format) in [
        (array.clone().into_bytes(), json!({})),
        (utf16, json!({})),
        (format!("{one}\n{two}").into_bytes(), json!("json")),
        (nested.clone().into_bytes(), json!({"path": "data.items"})),
        (pages.clone().into_bytes(), json!({"path": "items"})),
        (array.replace("\"id\": 2", "\"new\": 0, \"id\": 2").into_bytes(), json!({"ignore_unknown": true})),
    ] {
        run(&content, format).ok();
        assert_eq!(rows(&database, "id, name"), "1:é], 2:b", "{}", String::from_utf8_lossy(&content));
    }

    for (content, format, words) in [
        (format!("[{one}"), json!({}), "ends in the middle"),
        (format!(r#"{{"items": [{one}], "next""#), json!({"path": "items"}), "ends in the middle"),
        (format!("[{one}\n{two}]"), json!({}), "line 2 is not valid: expected `,`"),
        (format!("[{one},\n\n{{\"id\": x}}]"), json!({}), "line 3 is not valid"),
        (format!("[{one},\n7]"), json!({}), "not a JSON object"),
        (pages, json!({"ignore_unknown": true}), "set `format.path`"),
        (nested, json!({"path": "items"}), r#"only ["count", "data", "ms"]"#),
        (r#"[{"id": 1, "new": 0}]"#.to_owned(), json!({}), "`format.ignore_unknown`"),
        (r#"[{"new": 0}]"#.to_owned(), json!({"ignore_unknown": true}), "none of the object's keys"),
        (format!("[{one}]"), json!("ndjson"), "set `format` to json"),
    ] {
        run(content.as_bytes(), format).fails(2, words);
        assert_eq!(rows(&database, "id"), "1 2");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn an_array_on_one_line_can_be_larger_than_a_row() {
    let (database, folder) = (sqlite(), Folder::new());
    let items: Vec<String> = (1..=20_000).map(|id| format!(r#"{{"id":{id},"text":"{}"}}"#, "é".repeat(500))).collect();
    load(&database, &folder, "a.json", format!("[{}]", items.join(","))).set("to.create", true).run().ok();
    assert_eq!(database.sql("SELECT count(*), sum(id), min(length(text)) FROM t"), "20000|200010000|500");
}

#[test]
#[ignore = "needs PostgreSQL, MariaDB and sqlite3"]
fn an_omitted_key_keeps_the_old_value_or_the_default_whatever_the_other_rows_contain() {
    for database in all() {
        let folder = Folder::new();
        database.sql("CREATE TABLE t (id int PRIMARY KEY, price int NOT NULL, stock int DEFAULT 5, size int)");
        let shown = || rows(&database, "id, price, COALESCE(stock, -1), COALESCE(size, -1)");

        let first = r#"[{"id": 1, "price": 10}, {"id": 2, "price": 20, "stock": null, "size": 2}, {"id": 3, "price": 30, "stock": 3}]"#;
        load(&database, &folder, "a.json", first).run().ok();
        assert_eq!(shown(), "1:10:5:-1 2:20:-1:2 3:30:3:-1");

        let changes = [
            r#"{"id": 1, "size": 7}"#,
            r#"{"id": 2, "price": 21, "size": 8}"#,
            r#"{"id": 2, "size": 9}"#,
            r#"{"id": 4, "size": 1}"#,
            r#"{"id": 3, "stock": null}"#,
            r#"{"id": 5, "price": 50}"#,
        ];
        folder.write("b.ndjson", &changes.join("\n"), THEN);
        let upsert = database.load(&folder.end().at("b.ndjson"), "t").set("to.upsert", "id");
        let ended = upsert.set("to.bad_rows", "bad/").run().ok();
        assert_eq!(shown(), "1:10:5:7 2:21:-1:9 3:30:-1:-1 5:50:5:-1");
        assert_eq!(super::bad_rows(&folder, &ended).iter().map(|row| &row["line"]).collect::<Vec<_>>(), [4]);
    }
}
