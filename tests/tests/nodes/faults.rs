//! The faults of `relais_tests::faults`: one test for the first variant of each, and one for its other variants. The
//! table is in `docs/internals/guarantees.md#faults`.

use relais_tests::faults::{FAULTS, first_variant, other_variants};

macro_rules! faults {
    ($($(#[$tier:meta])? $test:ident = $variants:ident($id:literal)),* $(,)?) => {
        $(
            #[test]
            $(#[$tier])?
            fn $test() {
                $variants($id);
            }
        )*

        #[test]
        fn every_variant_has_a_test() {
            let tested = [$((stringify!($variants), $id)),*];
            for fault in FAULTS {
                let has = |variants| tested.contains(&(variants, fault.id));
                assert!(has("first_variant"), "{} has no test", fault.id);
                assert_eq!(has("other_variants"), fault.variants.len() > 1, "the other variants of {}", fault.id);
            }
        }
    };
}

faults! {
    f01_the_dispatcher_is_killed = first_variant("F1"),
    f02_a_worker_is_killed = first_variant("F2"),
    f03_dispatcher_and_worker_die_at_once = first_variant("F3"),
    f04_the_dispatcher_is_paused = first_variant("F4"),
    f05_a_worker_is_paused = first_variant("F5"),
    f06_one_identity_twice = first_variant("F6"),
    f07_the_network_falls_apart = first_variant("F7"),
    f08_the_network_is_bad = first_variant("F8"),
    f09_a_clock_is_wrong = first_variant("F9"),
    #[ignore = "needs root"]
    f10_a_disk_is_full = first_variant("F10"),
    #[ignore = "needs root"]
    f11_a_write_fails = first_variant("F11"),
    f12_a_journal_is_damaged = first_variant("F12"),
    f13_two_of_three_journals_are_damaged = first_variant("F13"),
    f14_a_disk_is_slow = first_variant("F14"),
    #[ignore = "long: power cuts; needs root and xfsprogs"]
    f15_the_power_fails = first_variant("F15"),
    f16_a_rolling_restart = first_variant("F16"),
    f18_a_certificate_is_wrong = first_variant("F18"),
    f19_garbage_arrives = first_variant("F19"),
    f33_one_of_a_pair_dies = first_variant("F33"),
    f34_a_pair_is_cut_in_two = first_variant("F34"),
    f35_descriptors_run_out = first_variant("F35"),
    f36_a_journal_is_of_another_version = first_variant("F36"),
    rounds_of_kills = first_variant("rounds"),

    #[ignore = "long: all variants"]
    f04_other_variants = other_variants("F4"),
    #[ignore = "long: all variants"]
    f06_other_variants = other_variants("F6"),
    #[ignore = "long: all variants; needs root and nftables"]
    f07_other_variants = other_variants("F7"),
    #[ignore = "long: all variants"]
    f08_other_variants = other_variants("F8"),
    #[ignore = "long: all variants"]
    f09_other_variants = other_variants("F9"),
    #[ignore = "long: all variants; needs root"]
    f10_other_variants = other_variants("F10"),
    #[ignore = "long: all variants; needs root"]
    f11_other_variants = other_variants("F11"),
    #[ignore = "long: all variants"]
    f12_other_variants = other_variants("F12"),
    #[ignore = "long: all variants"]
    f14_other_variants = other_variants("F14"),
    #[ignore = "long: all variants"]
    f18_other_variants = other_variants("F18"),
    #[ignore = "long: all variants"]
    f19_other_variants = other_variants("F19"),
    #[ignore = "long: all variants"]
    f33_other_variants = other_variants("F33"),
    #[ignore = "long: all variants"]
    f35_other_variants = other_variants("F35"),
    #[ignore = "long: all variants"]
    f36_other_variants = other_variants("F36"),
}

/// A few rounds of `faults --damage 200`.
#[test]
#[ignore = "long: many kinds of damage"]
fn random_damage_to_a_stopped_store_is_detected_or_harmless() {
    let report = relais_tests::faults::damaged_journal::rounds(10, 1);
    println!("{report}");
    assert!(report.is_good() && report.counts().0 + report.counts().1 == 10, "{report}");
}
