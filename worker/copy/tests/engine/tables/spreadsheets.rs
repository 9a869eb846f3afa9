//! CSV as spreadsheets save it, and compressed text.

use crate::run::{Folder, THEN};
use crate::servers::databases::{output, sqlite};
use serde_json::{Value, json};
use std::process::Command;

#[test]
#[ignore = "needs sqlite3"]
fn a_saved_sheet_gives_the_rows_of_a_clean_file_or_names_the_option() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (sku text, day date)");
    let load = |text: &str, format: Value, columns: Value| {
        folder.write("a.csv", text, THEN);
        let copy = database.load(&folder.end().at("a.csv"), "t").set("to.replace", true);
        copy.set("from.format", format).set("to.columns", columns).run()
    };
    let none = || Value::Null;
    for (text, format, columns, option) in [
        ("sku;day\r\n;\r\n007;2026-12-31\r\n;\r\n\"\";\"\"\r\n", none(), none(), ""),
        ("sku;day;;\r\n007;2026-12-31;;\r\n;;;\r\n  \r\n", none(), none(), ""),
        ("Prices, 2026\r\n;\r\nsku;day\r\n007;2026-12-31\r\n", json!({"skip_lines": 2}), none(), "`format.skip_lines`"),
        ("sku;day\r\n007;31.12.2026\r\n", json!({"date": "%d.%m.%Y"}), none(), "`format.date`"),
        ("Note,Item,day\nx,007,2026-12-31\n", none(), json!({"Item": "sku", "note": null}), "`columns`"),
    ] {
        if !option.is_empty() {
            load(text, none(), none()).fails(2, option);
        }
        load(text, format, columns).ok();
        assert_eq!(database.sql("SELECT * FROM t"), "007|2026-12-31", "{text:?}");
    }
    load("sku;day\r\n;\r\n;\r\n", none(), none()).fails(2, "would empty the table");
    load("sku;day;\r\n1;;stray\r\n", none(), none()).fails(2, "no name in the header");
    load("sku;day\n1;31.12.26\n", json!({"date": "%d.%m.%Y"}), none()).fails(2, "does not match `format.date`");
    assert!(load("sku;day\n1;\n;\n", none(), none()).ok().warning().contains("`format.keep_empty_rows`"));
    load("sku,day\n1,3/4/2026 9:00 PM\n", json!({"date": "%m/%d/%Y %I:%M %p"}), none()).ok();
    assert_eq!(database.sql("SELECT day FROM t"), "2026-03-04 21:00:00");
}

#[test]
#[ignore = "needs sqlite3"]
fn text_is_compressed_and_unpacked() {
    let (database, folder) = (sqlite(), Folder::new());
    database.sql("CREATE TABLE t (id int); INSERT INTO t VALUES (1), (2)");
    let load = |path| database.load(&folder.end().at(path), "t").set("to.replace", true);
    for (name, first_byte) in [("a.csv.gz", 0x1f), ("a.ndjson.zst", 0x28)] {
        database.export("t", &folder.end().at(name)).run().ok();
        assert_eq!(load(name).run().ok().result["rows"], 2);
        let bytes = std::fs::read(folder.join(name)).unwrap();
        assert_eq!(bytes[0], first_byte);
        std::fs::write(folder.join(name), &bytes[..bytes.len() - 3]).unwrap();
        load(name).run().fails(2, "corrupt or truncated");
    }
    for compression in ["none", "zstd", "gzip"] {
        database
            .export("t", &folder.end().at("parts/"))
            .set("to.format", json!({"type": "csv", "compression": compression}))
            .run()
            .ok();
    }
    let shell = |line| output(Command::new("sh").args(["-c", line]).current_dir(&*folder));
    assert_eq!(shell("ls parts; gzip -dc parts/*"), "part-00-00000.csv.gz\nid\n1\n2");
    shell("echo 3 | gzip >> parts/part-00-00000.csv.gz");
    assert_eq!(load("parts/").set("from.format", "csv").run().ok().result["rows"], 3);
}
