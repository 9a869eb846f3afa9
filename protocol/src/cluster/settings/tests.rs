//! Tests of parsing and formatting settings.

use super::*;
use proptest::prelude::*;

fn set(pairs: &[(&str, &str)]) -> Settings {
    let mut settings = Settings::default();
    for (key, value) in pairs {
        settings.set(key, value).unwrap();
    }
    settings
}

#[test]
fn settings_round_trip_through_text() {
    let all = set(&[
        ("name", "büro 2"),
        ("takeover", "tiebreak:[::1]:443"),
        ("takeover_after", "4s"),
        ("lease", "5s"),
        ("pair_lease", "1m30s"),
        ("reassign_after", "0"),
        ("max_lease", "10m"),
        ("idempotency_retention", "10m"),
        ("retry_elsewhere", "0"),
        ("voters", "7"),
        ("replace_after", "2m"),
        ("ephemeral_timeout", "3m"),
        ("drill", "on"),
        ("priority_aging", "5s"),
        ("retention", "1d"),
        ("retention_count", "5000"),
        ("retention_runs", "2"),
        ("summary_retention", "30d"),
        ("summary_retention_count", "900"),
        ("plain_http", "refuse"),
        ("audit_retention", "30d"),
        ("audit_retention_count", "5000"),
        ("backup_folder", "/mnt/back up"),
        ("backup_every", "6h"),
        ("backup_keep", "3"),
        ("backup_passphrase_file", "/etc/relais/passphrase"),
        ("output_copies", "3"),
        ("isolation", "required"),
        ("service_slots", "0"),
    ]);
    let rows: Vec<(&str, String)> = Settings::KEYS.iter().map(|key| (*key, all.text(key).unwrap())).collect();
    let again = Settings::of(rows.iter().map(|(key, value)| (*key, value.as_str())));
    assert_eq!(again, all);
    assert_eq!(all.text("drill").unwrap(), "true");
    assert_ne!(all, Settings::default());
    assert_eq!(Settings::default().text("nothing"), None);
}

#[test]
fn takeover_policies_are_parsed() {
    for text in ["available", "off", "tiebreak:gw.example:22", "tiebreak:10.0.0.1:7", "fence:ipmi off: n2"] {
        assert_eq!(TakeoverPolicy::parse(text).unwrap().to_string(), text);
    }
    for text in [
        "",
        "Available",
        "tiebreak",
        "tiebreak:",
        "tiebreak:host",
        "tiebreak:host:0",
        "tiebreak:a b:1",
        "fence:",
        "x:y",
    ] {
        assert!(TakeoverPolicy::parse(text).is_err(), "{text}");
    }
}

#[test]
fn invalid_values_are_rejected_with_a_hint() {
    let cases = [
        ("voters", "4", "1, 3, 5 or 7"),
        ("retention", "for ever", "1m30s"),
        ("retention", "30", "no unit"),
        ("retention_count", "0", "1 to 1000000000"),
        ("output_copies", "0", "1 (only the node that ran the job) to 5"),
        ("output_copies", "6", "to 5"),
        ("voters", "", "1, 3, 5 or 7"),
        ("lease", "1s", "2s to 5m"),
        ("lease", "soon", "3s"),
        ("replace_after", "0s", "1s to 30d"),
        ("takeover", "maybe", "tiebreak:HOST:PORT"),
        ("drill", "1", "`true`"),
        ("plain_http", "off", "`refuse`"),
        ("name", " ", "64"),
        ("backup_folder", "backups", "absolute"),
        ("backup_every", "1h30", "1m30s"),
        ("backup_keep", "0", "1 to 10000"),
        ("colour", "red", "replace_after"),
    ];
    for (key, value, told) in cases {
        let mut settings = Settings::default();
        let error = settings.set(key, value).unwrap_err();
        assert!(error.to_string().contains(told), "{error}");
        assert_eq!(error.key(), key);
        assert_eq!(settings, Settings::default());
    }
    let long = "x".repeat(SETTING_BYTES_MAX + 1);
    assert!(Settings::default().set("takeover", &format!("fence:{long}")).is_err());
}

#[test]
fn pair_lease_must_be_longer_than_a_takeover() {
    assert_eq!(Settings::default().check(), Ok(()));
    for (takeover_after, pair_lease, fits) in [("3s", "5s", false), ("3s", "5001ms", true), ("10s", "6s", false)] {
        let settings = set(&[("takeover_after", takeover_after), ("pair_lease", pair_lease)]);
        assert_eq!(settings.check().is_ok(), fits, "{takeover_after} {pair_lease}");
    }
    let crossed = Settings::of([("takeover_after", "20s"), ("pair_lease", "6s")]);
    assert_eq!((crossed.pair_lease_ms, crossed.check()), (23_000, Ok(())));
    assert_eq!((crossed.lease_of_ms(2), crossed.lease_of_ms(3)), (23_000, 3_000));
}

#[test]
fn backups_need_a_passphrase() {
    let mut settings = set(&[("backup_folder", "/b")]);
    assert_eq!(settings.check().unwrap_err().key(), "backup_passphrase_file");
    settings.set("backup_passphrase_file", "/p").unwrap();
    assert_eq!(settings.check(), Ok(()));
    settings.set("backup_folder", "none").unwrap();
    assert_eq!((settings.check(), settings.backup_folder), (Ok(()), None));
}

#[test]
fn unknown_settings_and_values_are_ignored() {
    let settings = Settings::of([("colour", "red"), ("voters", "3"), ("lease", "for ever")]);
    assert_eq!(settings, Settings { voters: 3, ..Settings::default() });
}

proptest! {
    #[test]
    fn accepted_values_round_trip_and_no_text_panics(at in 0..Settings::KEYS.len(), text: String) {
        let key = Settings::KEYS[at];
        let mut settings = Settings::default();
        if settings.set(key, &text).is_ok() {
            let written = settings.text(key).unwrap();
            let mut again = Settings::default();
            prop_assert_eq!(again.set(key, &written), Ok(()));
            prop_assert_eq!(again, settings);
        }
    }
}
