//! The wording and the stored form of reasons.

use super::*;
use crate::codec::{FORMAT, decode, encode, feature_of};
use crate::feature::{Feature, RULES};
use std::collections::BTreeSet;

fn details_in(sentence: &str) -> BTreeSet<&str> {
    sentence.split(['{', '}']).skip(1).step_by(2).collect()
}

#[test]
fn every_sentence_uses_exactly_the_details_of_its_code() {
    for (code, details) in Code::ALL {
        assert_eq!(serde_json::to_value(code).unwrap(), code.as_str());
        for sentence in [code.sentence(), released::sentence(*code, 9), released::sentence(*code, 8)] {
            assert_eq!(details_in(sentence), details.iter().copied().collect(), "{sentence}");
        }
    }
}

#[test]
fn stored_codes_are_never_deleted_or_renamed() {
    let rows = include_str!("released.tsv").lines().filter_map(|line| line.split_once('\t'));
    for (name, _) in rows {
        assert!(Code::ALL.iter().any(|(code, _)| code.as_str() == name), "{name}");
    }
}

#[test]
fn a_missing_detail_drops_its_part_and_user_text_is_not_a_template() {
    assert_eq!(why::rejected(None::<&str>, None::<&str>).text(), "rejected");
    assert_eq!(why::rejected("ana", None::<&str>).text(), "rejected by ana");
    assert_eq!(why::rejected("[{comment}]", "{by} é").text(), "rejected by [{comment}]: {by} é");
}

#[test]
fn earlier_rules_store_their_own_sentence_at_every_level() {
    let reason = why::outcome_unknown(why::lost_too_often(4_u16, 3_u16, why::node_restarted()));
    let stored = |rules| encode(FORMAT, &reason.clone().stored(rules));

    let by_0_8 = "outcome unknown: 4 attempts were lost, `max_lost` is 3; of the last: its node was started again";
    let by_0_9 =
        "outcome unknown: too many attempts were lost (4, but `max_lost` is 3); last error: its node restarted";
    assert_eq!((stored(8), stored(9)), (encode(FORMAT, by_0_8), encode(FORMAT, by_0_9)));
}

#[test]
fn a_code_is_stored_without_its_sentence_and_needs_its_feature() {
    let stored = why::cancelled(why::queue_purged("mél")).stored(RULES);
    let json = r#"{"code":"cancelled","details":{"reason":{"code":"queue_purged","details":{"queue":"mél"}}}}"#;
    let bytes = encode(FORMAT, &stored);

    assert_eq!(bytes[9..], [&[0xff], json.as_bytes()].concat());
    assert_eq!(decode(FORMAT, &bytes, 999), Ok(stored.clone()));
    assert_eq!(serde_json::to_string(&stored).unwrap(), json);
    assert_eq!(serde_json::from_str::<StoredReason>(json).unwrap(), stored);
    assert_eq!(feature_of(&stored), Some(Feature::ReasonCodes));

    let imitation = StoredReason::from(format!("\u{ff}{json}"));
    assert_eq!(decode(FORMAT, &encode(FORMAT, &imitation), 999), Ok(imitation.clone()));
    assert_eq!((imitation.code(), feature_of(&imitation)), (None, None));
}

#[test]
fn old_sentences_translate_to_their_codes() {
    let reasons = [
        why::run_timed_out(),
        why::stopped_by_run_timeout(),
        why::group_aborted("3 of its members failed"),
        why::outcome_unknown("it was lost"),
        why::handed_over("01a2"),
        why::duplicate_jobs("01a2, 01a3"),
        why::step_failed("load", "n1", "exit: 3", None::<usize>),
        why::step_failed("load", None::<&str>, "no rows", None::<usize>),
        why::companion_failing(),
    ];
    for reason in reasons {
        for rules in [8, 9] {
            assert_eq!(reason.clone().stored(rules).decoded(), reason.decoded(), "rules {rules}");
        }
    }
    assert_eq!(why::requested("its run has timed out").code(), Some(Code::Requested));
}

#[test]
fn shortening_cuts_details_but_not_the_sentence() {
    let first_three = |text: &str| text.chars().take(3).collect();
    assert_eq!(why::cancelled(why::requested("éléphant")).shortened(&first_three).text(), "cancelled: élé");
}
