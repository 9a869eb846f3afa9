//! Tests of what is accepted and what is refused.

mod job_payloads;

use crate::path::expand;
use crate::{Connection, CopySpec, Service, increments_identity};
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};

fn payload(fields: &Value) -> Value {
    let mut payload = json!({"from": {"path": "/a"}, "to": {"connection": "b"}});
    payload.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    payload
}

fn at(time: &str) -> UnixMs {
    UnixMs::parse_rfc3339(&format!("2026-12-19T{time}:00Z")).unwrap()
}

#[test]
fn a_connection_tells_its_secrets_nodes_and_limits() {
    let connection = json!({"type": "s3", "endpoint": "https://s3.example.org/", "bucket": "raw", "addressing": "virtual",
        "access_key_id": {"secret": "id"}, "secret_access_key": {"secret": "key"}, "nodes": {"zone": "dmz"},
        "time_zone": "Europe/Paris", "bandwidth": [
            {"from": "08:00", "to": "18:00", "limit": "2KiB/s"}, {"from": "22:00", "to": "02:00", "limit": 4096}]});
    let connection = Connection::parse(&connection).unwrap();
    assert_eq!((connection.secrets(), connection.nodes()["zone"].as_str()), (vec!["id", "key"], "dmz"));
    assert!(matches!(&connection.service, Service::S3(s3) if s3.url == "https://raw.s3.example.org"));
    let limits = ["06:59", "07:00", "17:00", "21:00", "00:59"].map(|time| connection.bandwidth.limit_at(at(time)));
    assert_eq!(limits, [None, Some(2_048), None, Some(4_096), Some(4_096)]);
}

#[test]
fn wrong_connections_are_refused_without_repeating_credentials() {
    for (connection, pointer) in [
        (json!([]), ""),
        (json!({"type": "ftp"}), "/type"),
        (json!({"type": "file", "path": "srv"}), "/path"),
        (json!({"type": "file", "path": "/srv", "a/b": 1}), "/a~1b"),
        (json!({"type": "s3", "bucket": "b", "access_key_id": "a"}), "/secret_access_key"),
        (json!({"type": "azure", "account": "a", "container": "c", "access_key": "hunter2"}), "/access_key"),
        (json!({"type": "azure", "account": "a", "container": "c", "tenant_id": "t"}), "/client_id"),
        (json!({"type": "s3", "bucket": "b", "kms_key_id": "alias/k"}), "/kms_key_id"),
        (json!({"type": "http", "endpoint": "https://me:hunter2@example.org"}), "/endpoint"),
        (json!({"type": "sftp", "host": "-v", "user": "u"}), "/host"),
        (json!({"type": "sftp", "host": "h", "user": "u", "password": {"secret": "p"}}), "/host_key"),
    ] {
        let invalid = Connection::parse(&connection).unwrap_err();
        assert!(invalid.pointer == pointer && !invalid.detail.contains("hunter2"), "{connection}: {invalid}");
    }
}

#[test]
fn wrong_payloads_are_refused() {
    for (fields, pointer) in [
        (json!({"to": null}), "/to"),
        (json!({"to": {"connection": "b", "path": "a/../../x"}}), "/to/path"),
        (json!({"to": {"url": "https://example.org"}}), "/to/url"),
        (json!({"from": {"url": "https://example.org/a"}, "mode": "move"}), "/mode"),
        (json!({"from": {"connection": "a", "query": "select 1"}}), "/to/format"),
        (json!({"from": {"path": "/a", "include": ["*", "["]}}), "/from/include/1"),
        (json!({"from": {"path": "/a", "modified": {"since": "1h", "until": "2h"}}}), "/from/modified/until"),
        (json!({"delete": {"max": 1}}), "/delete"),
        (json!({"mode": "sync", "delete": {"max": "101%"}}), "/delete/max"),
        (json!({"mode": "sync", "delete": {"keep_in": "{date}"}}), "/delete/keep_in"),
        (json!({"limits": {"bandwidth": "0"}}), "/limits/bandwidth"),
        (json!({"shards": 0}), "/shards"),
    ] {
        assert_eq!(CopySpec::parse(&payload(&fields)).unwrap_err().pointer, pointer, "{fields}");
    }
}

#[test]
fn patterns_work_as_in_gitignore() {
    let from = json!({"from": {"path": "/a", "include": ["*.csv", "/top"], "exclude": ["tmp/**", "old/"]}});
    let filter = CopySpec::parse(&payload(&from)).unwrap().filter;
    assert_eq!(["a.csv", "x/tmp/a.csv", "top", "top/a"].map(|name| filter.takes(name)), [true; 4]);
    assert_eq!(["a.txt", "tmp/a.csv", "x/top", "x/old/a.csv"].map(|name| filter.takes(name)), [false; 4]);
    assert_eq!(["tmp", "x/old", "x"].map(|name| filter.excludes_folder(name)), [true, true, false]);
}

#[test]
fn placeholders_are_replaced() {
    assert_eq!(
        expand("{date}/{year}/{month}/{day}/{time}/{x}", at("08:15"), "UTC"),
        "2026-12-19/2026/12/19/081500/{x}"
    );
    assert_eq!(expand("{date} {time}", at("23:30"), "Europe/Paris"), "2026-12-20 003000");
    let in_paris = |time| expand("{time}", UnixMs::parse_rfc3339(time).unwrap(), "Europe/Paris");
    assert_eq!(["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"].map(in_paris), ["023000", "023000+0100"]);
}

#[test]
fn wrong_fields_of_tables_are_refused() {
    let export =
        |path, format| json!({"from": {"connection": "a", "table": "t"}, "to": {"path": path, "format": format}});
    let load = |format, to| json!({"from": {"path": "/a.csv", "format": format}, "to": to});
    let table = || json!({"connection": "a", "table": "t"});
    for (payload, pointer) in [
        (export("/a.xlsx", json!("csv")), "/to/path"),
        (export("/a.csv", json!({"compression": "gzip"})), "/to/format/compression"),
        (export("/a.parquet.gz", json!({})), "/to/format/compression"),
        (load(json!({"date": "%d.%m."}), table()), "/from/format/date"),
        (load(json!({}), json!({"connection": "a", "table": "t", "upsert": []})), "/to/upsert"),
        (load(json!({}), json!({"connection": "a", "table": "t", "upsert": "id", "replace": true})), "/to/upsert"),
        (
            load(json!({"header": false}), json!({"connection": "a", "table": "t", "columns": {"b": null}})),
            "/to/columns",
        ),
    ] {
        assert_eq!(CopySpec::parse(&payload).unwrap_err().pointer, pointer, "{payload}");
    }
}

#[test]
fn increments_continue_unless_the_source_or_the_target_changes() {
    let from = json!({"path": "/a/", "format": "csv", "modified": {"since": "last_success"}});
    let load = json!({"from": from, "to": {"connection": "b", "table": "t"}});
    let with = |payload: &Value, end: &str, field: &str, value: Value| {
        let mut payload = payload.clone();
        payload[end][field] = value;
        increments_identity(&payload.to_string()).unwrap()
    };
    let first = increments_identity(&load.to_string()).unwrap();
    assert_eq!(with(&load, "to", "bad_rows", json!("/bad/")), first);
    assert_eq!(with(&load, "to", "path", json!("")), first);
    assert_eq!(with(&load, "from", "include", json!(["*.csv"])), first);
    assert_ne!(with(&load, "to", "table", json!("u")), first);
    let copy = payload(&json!({"from": {"path": "/a/", "modified": {"since": "last_success"}}, "layout": "merge"}));
    let first = increments_identity(&copy.to_string()).unwrap();
    assert_eq!(with(&copy, "limits", "files", json!(1)), first);
    assert_ne!(with(&copy, "from", "include", json!(["*.csv"])), first);
    assert_eq!(increments_identity(&payload(&json!({})).to_string()), None);
}
