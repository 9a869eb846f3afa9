//! Files in Data Lake Storage Gen2, which are visible while they are being written. A small test server plays the account.

use crate::proxy::{answer, web_server};
use crate::run::{Copy, End, Ended, Folder, MIB, Running};
use crate::servers::databases::sqlite;
use parking_lot::Mutex;
use relais_formats::{FilesTask, ScanTask, Task, TestTask, WaitTask};
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, UNIX_EPOCH};

const LAKE_FILE: &str = "<ResourceType>file</ResourceType><BlobType>BlockBlob</BlobType>";
const APPEND_BLOB: &str = "<BlobType>AppendBlob</BlobType>";
const BLOCK_BLOB: &str = "<BlobType>BlockBlob</BlobType>";

fn container_at(port: u16) -> End {
    End::new(json!({"type": "azure", "endpoint": format!("http://127.0.0.1:{port}"), "account": "a", "container": "c"}))
}

fn now() -> UnixMs {
    UnixMs(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64)
}

/// Serves `in/a.csv`, which has a new version in each listing.
fn changing_file(properties: &'static str) -> End {
    let version = AtomicU32::new(0);
    container_at(web_server(move |request, _| {
        if request.head.starts_with("HEAD /c/in/a.csv ") {
            return answer("200 OK\r\netag: newer", "");
        }
        if request.head.starts_with("GET /c/in/a.csv ") {
            return answer(&format!("200 OK\r\netag: {}", version.load(Ordering::SeqCst)), "id\n1\n");
        }
        if !request.head.contains("comp=list") {
            return answer(if request.head.starts_with("PUT") { "403 Forbidden" } else { "404 Not Found" }, "");
        }
        let modified = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(now().0));
        let tag = version.fetch_add(1, Ordering::SeqCst) + 1;
        let blob = format!(
            "<Name>in/a.csv</Name><Properties><Content-Length>5</Content-Length><Last-Modified>{modified}</Last-Modified>\
             <Etag>{tag}</Etag>{properties}</Properties>"
        );
        answer("200 OK", &format!("<List><Blobs><Blob>{blob}</Blob></Blobs></List>"))
    }))
}

fn look(end: &End, action: &str, mut fields: Value) -> Ended {
    fields["connection"] = "lake".into();
    let payload = json!({action: fields}).to_string();
    let store = TestTask { connection: end.connection.clone(), secrets: end.secrets.clone() };
    let task = match action {
        "wait" => Task::Wait(WaitTask { payload, store, began_at: now(), waited_ms: Some(0) }),
        "scan" => Task::Scan(ScanTask { payload, store, seen: String::new(), filed: Vec::new(), watch: None }),
        _ => Task::Files(FilesTask { payload, store, submitted_at: now(), readings: Default::default() }),
    };
    Running::start(&task, &Folder::new()).wait()
}

#[test]
fn a_wait_ends_at_once_only_for_a_blob_that_cannot_grow() {
    for (properties, code) in [(LAKE_FILE, 1), (APPEND_BLOB, 1), (BLOCK_BLOB, 0)] {
        let ended =
            look(&changing_file(properties), "wait", json!({"path": "in/*.csv", "timeout": "1h", "every": "1s"}));
        assert_eq!(ended.code, Some(code), "{properties}: {}", ended.result);
    }
}

#[test]
fn an_explicit_quiet_time_applies_to_any_blob() {
    let end = changing_file(BLOCK_BLOB);
    assert_eq!(look(&end, "wait", json!({"path": "in/*.csv", "timeout": "1h", "quiet": "1s"})).code, Some(1));
    for (action, path) in [("scan", "in/"), ("list", "in/*.csv")] {
        let found = |fields| look(&end, action, fields).ok().result["files"].as_array().unwrap().len();
        assert_eq!(found(json!({"path": path})), 1, "{action}");
        assert_eq!(found(json!({"path": path, "quiet": "1s"})), 0, "{action}");
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn an_incremental_load_leaves_a_young_file_of_a_lake_for_later() {
    for (properties, rows) in [(LAKE_FILE, "0"), (BLOCK_BLOB, "1")] {
        let database = sqlite();
        database.sql("CREATE TABLE t (id int)");
        let load = database.load(&changing_file(properties).at("in/"), "t");
        let mut load = load.set("from.format", "csv").set("from.modified.since", "last_success");
        load.task.submitted_at = now();
        load.task.success_key = Some("nightly".to_owned());
        load.task.increments_key = Some("nightly".to_owned());
        load.run().ok();
        assert_eq!(database.sql("SELECT count(*) FROM t"), rows, "{properties}");
    }
}

#[test]
fn a_move_leaves_a_growing_file_in_the_lake() {
    let target = Folder::new();
    let ended = Copy::new(&changing_file(LAKE_FILE).at("in/"), &target.end()).set("mode", "move").run().ok();
    assert_eq!(ended.paths("changing"), ["a.csv"]);
    assert!(target.names().is_empty());
}

#[test]
fn a_large_file_replaces_one_that_the_lake_api_wrote() {
    let puts = Arc::new(Mutex::new(Vec::new()));
    let seen = puts.clone();
    let port = web_server(move |request, _| {
        let url = request.head.split(' ').nth(1).unwrap();
        let mut puts = seen.lock();
        if url.contains("comp=list") {
            answer("200 OK", "<List><Blobs/></List>")
        } else if url.contains("comp=block") && !puts.contains(&"blob") {
            answer("409 Conflict\r\nx-ms-error-code: BlobOperationNotSupported", "")
        } else if request.head.starts_with("PUT /c/large") {
            puts.push(if url.contains("comp=blocklist") {
                "list"
            } else if url.contains("comp=") {
                "block"
            } else {
                "blob"
            });
            answer("201 Created", "")
        } else {
            Ok(format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", 17 * MIB).into())
        }
    });

    let source = Folder::new();
    source.large_file(17 * MIB, 0);
    Copy::new(&source.end(), &container_at(port)).set("existing", "overwrite").run().ok();
    assert_eq!(*puts.lock(), ["blob", "block", "block", "block", "list"]);
}
