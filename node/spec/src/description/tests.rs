//! The descriptions agree with the readers of requests, and with their copy for the web page.

use super::{Change, Type, documents, job};
use crate::job::RawSpec;
use crate::schedule::RawSchedule;
use crate::service::RawService;
use crate::{SpecError, json};
use relais_protocol::jobs::kind::JobKind;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `refusal` gives an unknown field to a reader, whose error lists the known ones.
fn assert_same_fields(described: &Type, refusal: Option<SpecError>) {
    let detail = refusal.expect("an unknown field is refused").errors_under("").remove(0).detail;
    let (_, listed) = detail.split_once("expected").expect("a list of fields");

    let read: BTreeSet<&str> = listed.split('`').skip(1).step_by(2).collect();
    assert_eq!(read, described.fields().map(|field| field.name).collect());
}

#[test]
fn the_readers_know_exactly_the_described_fields() {
    let unknown = br#"{"unknown": 1}"#;
    assert_same_fields(job::of_kind(JobKind::Custom), json::read::<RawSpec<'_>>(unknown).err());
    assert_same_fields(&documents::schedule(), json::read::<RawSchedule<'_>>(unknown).err());
    assert_same_fields(&documents::service(), json::read::<RawService<'_>>(unknown).err());
}

#[test]
fn a_change_merges_the_maps_that_it_always_has() {
    for (kind, path, by_patch, by_clone) in [
        (JobKind::Exec, "payload", true, true),
        (JobKind::Exec, "payload/env", true, false),
        (JobKind::Exec, "labels", true, false),
        (JobKind::Exec, "retry", true, true),
        (JobKind::Exec, "metadata", false, false),
        (JobKind::Exec, "array", false, false),
        (JobKind::Exec, "on_complete", false, false),
        (JobKind::Http, "payload/body", false, false),
        (JobKind::Copy, "payload", true, false),
        (JobKind::Sql, "payload/params", false, false),
        (JobKind::External, "payload", false, false),
    ] {
        let keys: Vec<&str> = path.split('/').collect();
        let merges = [Change::Patch, Change::Clone].map(|change| job::of_kind(kind).merges(change, &keys));
        assert_eq!(merges, [by_patch, by_clone], "{kind:?} {path}");
    }
}

#[test]
fn the_copy_for_the_page_is_up_to_date() {
    let kinds = JobKind::ALL.into_iter().filter(|kind| JobKind::meant_by(kind.name()) == *kind);
    let of_clone = |kind: JobKind| {
        let kept: Vec<_> =
            job::of_kind(kind).fields().filter(|field| field.is_cloned && field.fits(Some(kind))).collect();
        let merged = kept.iter().filter(|field| field.is_merged_by(Change::Clone));
        json!({
            "kept": kept.iter().map(|field| field.name).collect::<Value>(),
            "merged": merged.map(|field| field.name).collect::<Value>(),
        })
    };
    let lines: Vec<String> = kinds.map(|kind| format!("  {}: {}", json!(kind.name()), of_clone(kind))).collect();
    let text = format!("{{\n{}\n}}\n", lines.join(",\n"));

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../api/page/src/views/submit/cloned_fields.json");
    if std::env::var_os("RELAIS_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == text;
    assert!(is_current, "run `RELAIS_GOLDEN=1 cargo test -p relais-spec the_copy`, and then build the page");
}
