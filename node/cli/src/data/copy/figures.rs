//! Describes the progress and the result of a copy, from the JSON of its shards.

use crate::shared::output::humanize::{format_bytes, format_ms};
use serde_json::Value;
use std::collections::BTreeSet;

fn sum(shards: &[Value], pointer: &str) -> u64 {
    shards.iter().filter_map(|shard| shard.pointer(pointer)?.as_u64()).sum()
}

fn bytes(shards: &[Value], pointer: &str) -> String {
    format_bytes(sum(shards, pointer) as f64)
}

pub(super) fn progress(shards: &[Value]) -> String {
    if shards.is_empty() {
        return "waiting; run `relais explain last` to see why".to_owned();
    }
    let left = shards.iter().filter_map(|shard| shard["seconds_left"].as_u64()).max();
    let left =
        left.map(|seconds| format!(", {} left", format_ms(seconds.saturating_mul(1_000), false))).unwrap_or_default();
    let [done, all, rate] = ["/bytes", "/bytes_total", "/bytes_per_second"].map(|pointer| bytes(shards, pointer));
    if let Some(rows) = shards[0]["rows"].as_u64() {
        return format!("{rows} rows, {} files, {done}", sum(shards, "/files"));
    }
    format!("{} of {} files, {done} of {all}, {rate}/s{left}", sum(shards, "/files"), sum(shards, "/files_total"))
}

/// Describes the rows, if the result is that of a table.
fn rows(result: &Value) -> Option<String> {
    let mut text = format!("; rows: {} copied", result["rows"].as_u64()?);
    text.extend(result["bad_rows"].as_u64().filter(|count| *count > 0).map(|count| format!(", {count} bad")));
    text.extend(result["bad_rows_file"].as_str().map(|name| format!(" (in {name})")));
    if let Some(compared) = result["verification"]["compared"].as_u64() {
        text += &format!(", {compared} verified");
        for (field, words) in [
            ("repaired", "repaired"),
            ("deleted", "no longer in the source"),
            ("pruned", "pruned"),
            ("newer", "newer than the source"),
            ("set_aside", "set aside earlier"),
        ] {
            let count = result["verification"][field].as_u64().filter(|count| *count > 0);
            text.extend(count.map(|count| format!(", {count} {words}")));
        }
    }
    // Results that 0.7.0 stored contain only the end of the range.
    if result["range"].is_null() {
        text.extend(result["high_water_mark"].as_str().map(|mark| format!(", up to {mark}")));
    }
    Some(text)
}

/// Describes the cursor of an incremental copy, and the range that the copy has read.
fn range(result: &Value) -> Option<String> {
    let range = result.get("range")?;
    let cursor = result["cursor"].as_str().map(|name| format!("cursor {name}: ")).unwrap_or_default();
    let from = range["from"].as_str().unwrap_or("the start");
    let read =
        range["to"].as_str().map_or_else(|| "nothing new".to_owned(), |to| format!("read from {from} up to {to}"));
    Some(format!("; {cursor}{read}"))
}

/// A copy between two databases has none.
pub(super) fn has_files(shards: &[Value]) -> bool {
    shards[0]["rows"].is_null() || sum(shards, "/files/copied") + sum(shards, "/files/deleted") > 0
}

pub(super) fn result(shards: &[Value]) -> String {
    let is_dry = shards.iter().any(|shard| shard["dry_run"] == true);
    let mut text = if is_dry { "; dry run, nothing was changed".to_owned() } else { String::new() };
    if has_files(shards) {
        text += &format!("; files: {} copied ({})", sum(shards, "/files/copied"), bytes(shards, "/bytes"));
    }
    for action in ["same", "skipped", "deleted", "different", "extra", "failed"] {
        match sum(shards, &format!("/files/{action}")) {
            0 => {}
            count => text += &format!(", {count} {action}"),
        }
    }
    text.extend(shards.iter().filter_map(rows));
    if let [only] = shards {
        text.extend(range(only));
    }
    let proofs = shards.iter().filter_map(|shard| shard["verified"].as_object()).flat_map(|proofs| proofs.keys());
    let proofs = proofs.map(|proof| format!("; verified by {proof}"));
    let warnings = shards.iter().filter_map(|shard| shard["warning"].as_str()).map(|warning| format!("; {warning}"));
    text.extend(proofs.chain(warnings).collect::<BTreeSet<_>>());
    text.split_off("; ".len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_summary_has_the_range_or_the_mark_of_an_old_result() {
        let old = json!({"rows": 2, "high_water_mark": "9"});
        assert_eq!(result(&[old]), "rows: 2 copied, up to 9");

        let new = json!({"rows": 2, "high_water_mark": "9", "cursor": "orders", "range": {"from": "7", "to": "9"}});
        assert_eq!(result(&[new]), "rows: 2 copied; cursor orders: read from 7 up to 9");

        let empty = json!({"rows": 0, "cursor": null, "range": {"from": null, "to": null}});
        assert_eq!(result(&[empty]), "rows: 0 copied; nothing new");
    }
}
