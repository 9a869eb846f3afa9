//! Failovers, other languages, odd sources and odd values, against a mock that follows Microsoft's documentation.

use super::mock::{self, LOGIN, Request, error, text_result, timestamp_result, utf16};
use crate::run::{Copy, End, Ended, Folder};
use crate::servers::databases::sqlite;
use crate::sql::run_on;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;

const QUERY: &str = "SELECT v FROM source";

fn text(value: &str) -> Vec<u8> {
    text_result(&utf16(value))
}

/// Returns the outcome and the CSV file.
fn export(server: &End, edit: impl FnOnce(Copy) -> Copy) -> (Ended, String) {
    let folder = Folder::new();
    let ended = edit(Copy::new(server, &folder.end().at("a.csv")).set("from.query", QUERY)).run();
    (ended, folder.read("a.csv"))
}

#[test]
fn only_a_rejected_account_fails_a_login_for_good() {
    for (number, code) in [(4_060, 1), (926, 1), (17_187, 1), (42_109, 1), (18_456, 2), (18_486, 2)] {
        let (ended, _) = export(&mock::start("nvarchar", move |_| error(number)), |copy| copy);
        assert_eq!(ended.message.contains("password"), code == 2, "{}", ended.message);
        ended.fails(code, &format!("error {number}"));
    }
}

#[test]
fn read_only_intent_is_declared_when_a_replica_demands_it() {
    const TYPE_FLAGS: usize = 26;
    const READ_ONLY: u8 = 0x20;
    let intents = Arc::new(Mutex::new(Vec::new()));
    let seen = intents.clone();
    let server = mock::start("nvarchar", move |request| {
        if request.kind != LOGIN {
            return if request.contains(QUERY) { text("a") } else { Vec::new() };
        }
        let is_read_only = request.bytes[TYPE_FLAGS] & READ_ONLY != 0;
        seen.lock().push(is_read_only);
        if is_read_only { Vec::new() } else { error(978) }
    });
    assert_eq!(export(&server, |copy| copy).1, "v\na\n");
    assert_eq!(*intents.lock(), [false, true]);
}

/// A database with these options, whose source fails with `rejection` while the session's last `SET` includes `disliked`.
fn picky_source(options: &'static [&str], disliked: &'static str, rejection: Vec<u8>) -> End {
    let is_disliked = Mutex::new(false);
    mock::start("nvarchar", move |request| {
        if request.contains("ISOLATION LEVEL") {
            *is_disliked.lock() = request.contains(disliked);
        }
        if request.contains(QUERY) && *is_disliked.lock() {
            rejection.clone()
        } else if request.contains(QUERY) || options.iter().any(|option| request.contains(option)) {
            text("a")
        } else {
            Vec::new()
        }
    })
}

#[test]
fn an_export_falls_back_to_the_isolation_level_that_its_source_accepts() {
    const SNAPSHOT: &[&str] = &["snapshot_isolation_state"];
    for (disliked, number) in [("SNAPSHOT", 3_952), ("SNAPSHOT", 7_420), ("BEGIN TRANSACTION", 41_368)] {
        let (ended, file) = export(&picky_source(SNAPSHOT, disliked, error(number)), |copy| copy);
        assert_eq!(ended.ok().warning(), "");
        assert_eq!(file, "v\na\n");
    }

    let after_a_row = [text("a"), error(3_952)].concat();
    export(&picky_source(SNAPSHOT, "SNAPSHOT", after_a_row), |copy| copy).0.fails(2, "every database");

    let both = &["snapshot_isolation_state", "is_read_committed_snapshot_on"];
    assert_eq!(export(&picky_source(both, "SNAPSHOT", error(3_952)), |copy| copy).0.ok().warning(), "");
}

#[test]
fn an_export_without_a_snapshot_fails_only_if_its_rows_change() {
    let source = |options: &'static [&str], is_busy: bool| {
        let reads = Mutex::new(0);
        mock::start("nvarchar", move |request| {
            if !request.contains(QUERY) {
                return if options.iter().any(|option| request.contains(option)) { text("a") } else { Vec::new() };
            }
            *reads.lock() += 1;
            if is_busy && *reads.lock() > 1 { Vec::new() } else { text("a") }
        })
    };

    let (ended, file) = export(&source(&[], true), |copy| copy);
    ended.fails(1, "ALLOW_SNAPSHOT_ISOLATION");
    assert_eq!(file, "");

    for (options, is_busy, allows_inexact) in
        [(&[][..], false, false), (&[], true, true), (&["is_read_committed_snapshot_on"], true, false)]
    {
        let (ended, file) = export(&source(options, is_busy), |copy| copy.set("to.allow_inexact", allows_inexact));
        assert_eq!((ended.ok().warning(), file.as_str()), ("", "v\na\n"));
    }
}

#[test]
fn a_procedure_is_rejected_with_advice_that_a_reader_can_follow() {
    let (ended, _) = export(&mock::start("int", |_| Vec::new()), |copy| copy.set("from.query", "EXEC report"));
    ended.fails(2, "table-valued function");
}

#[test]
fn half_of_an_emoji_is_replaced_with_a_warning() {
    let cut = |request: &Request| if request.contains(QUERY) { text_result(&utf16("a😀")[..4]) } else { Vec::new() };
    let (ended, file) = export(&mock::start("nvarchar", cut), |copy| copy);
    assert!(ended.ok().warning().contains("U+FFFD"));
    assert_eq!(file, "v\na\u{fffd}\n");
}

/// Answers the query with whether its date arrived as a typed value or as text.
fn with_date_format(format: &'static str) -> End {
    mock::start("nvarchar", move |request| {
        if request.contains("date_format") {
            text(format)
        } else if request.contains(QUERY) {
            text(if request.contains("@P1 date") || request.contains("AS date)") { "typed" } else { "text" })
        } else {
            Vec::new()
        }
    })
}

#[test]
fn a_date_parameter_is_typed_only_where_the_language_would_swap_it() {
    let query = format!("{QUERY} WHERE day = :day");
    let params = json!({"day": "2026-03-04"});
    let script = |server: &End, query: &str| {
        run_on(server, json!({"query": query, "params": params, "transaction": false})).ok().result["rows"][0]["v"]
            .clone()
    };

    for (format, sent) in [("mdy", "text"), ("dmy", "typed")] {
        let server = with_date_format(format);
        let (_, file) =
            export(&server, |copy| copy.set("from.query", query.as_str()).set("from.params", params.clone()));
        assert_eq!(file, format!("v\n{sent}\n"));
        assert_eq!(script(&server, &query), sent);
    }
    assert_eq!(script(&with_date_format("mdy"), &format!("SET LANGUAGE German; {query}")), "typed");
}

#[test]
fn an_export_rejects_a_date_literal_that_the_language_would_swap() {
    for (format, is_swapped) in [("mdy", false), ("dmy", true)] {
        let query = format!("{QUERY} WHERE day = '{{date}}'");
        let (ended, _) = export(&with_date_format(format), |copy| copy.set("from.query", query));
        if is_swapped {
            ended.fails(2, "language");
        } else {
            ended.ok();
        }
    }
}

#[test]
#[ignore = "needs sqlite3"]
fn parquet_gets_microseconds_in_any_year() {
    const LAST_DAY: u32 = 3_652_058;
    for (ticks, stored, is_inexact) in
        [(10, "00:00:00.000001", false), (11, "00:00:00.000001", true), (863_999_999_999, "23:59:59.999999", false)]
    {
        let serve = move |request: &Request| {
            if request.contains(QUERY) { timestamp_result(LAST_DAY, ticks) } else { Vec::new() }
        };
        let (database, folder) = (sqlite(), Folder::new());
        let file = folder.end().at("a.parquet");
        let export = || Copy::new(&mock::start("datetime2", serve), &file).set("from.query", QUERY);
        if is_inexact {
            export().run().fails(2, "microseconds");
        }
        export().set("to.allow_inexact", is_inexact).run().ok();

        database.load(&file, "t").set("to.create", true).run().ok();
        assert_eq!(database.sql("SELECT v FROM t"), format!("9999-12-31 {stored}"));
    }
}
