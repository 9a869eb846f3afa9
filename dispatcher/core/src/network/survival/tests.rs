//! Tests of the survival sentence, as a table of clusters.

use super::*;
use crate::network::links::tests::connected;

/// The nodes of a cluster. `+n1@a` is a voter on machine `a` that is up. The sign is `-` if it is down, and `.` if it
/// is up but no voter. A witness has a name with `w`, and `@#r` is a failure domain.
fn nodes(text: &str) -> Vec<SurvivalNode> {
    let node = |(id, word): (u32, &str)| {
        let (sign, rest) = word.split_at(1);
        let (name, domain) = rest.split_once('@').unwrap_or((rest, rest));
        SurvivalNode {
            id: NodeId(id),
            name: name.to_owned(),
            domain: domain.trim_start_matches('#').to_owned(),
            labelled: domain.starts_with('#'),
            witness: name.starts_with('w'),
            voter: sign != ".",
            up: sign != "-",
        }
    };
    (1..).zip(text.split_whitespace()).map(node).collect()
}

/// Returns links between all nodes.
fn all_links() -> Links {
    let pairs: Vec<_> = combinations(7, 2).iter().map(|pair| (pair[0] as u32 + 1, pair[1] as u32 + 1, 1)).collect();
    connected(&pairs)
}

fn describe(text: &str) -> (String, bool) {
    let survival = survival(&nodes(text), &all_links(), &Settings::default());
    (survival.sentence, survival.any_one)
}

const ANY_ONE: &str = "The cluster survives the loss of any one machine, but not of two.";

#[test]
fn the_sentence_names_each_loss() {
    let cases = [
        ("+n1", "The cluster does not survive the loss of n1.", false),
        ("+n1 +n2", &format!("{ANY_ONE} The other node takes over after 3s."), true),
        ("+n1 -n2", "Nothing: 1 of 2 voters is online, but more than half are needed.", false),
        ("-n1 -n2", "Nothing: no voter is known to be online.", false),
        ("+n1 +n2 +w1", ANY_ONE, true),
        ("+n1 -n2 +w1", "The cluster does not survive the loss of n1 or w1.", false),
        ("+n1 +n2 +n3", ANY_ONE, true),
        ("+n1 +n2 -n3", "The cluster does not survive the loss of n1 or n2.", false),
        ("+n1 -n2 -n3", "Nothing: 1 of 3 voters is online, but more than half are needed.", false),
        ("+n1 +n2 +n3 .n4", "The cluster survives the loss of any one machine, but not of two voting ones.", true),
        ("+n1 +n2 +n3 +n4 +n5", "The cluster survives the loss of any two machines, but not of three.", true),
        ("+n1 +n2 +n3 +n4 -n5", ANY_ONE, true),
    ];
    for (cluster, sentence, any_one) in cases {
        assert_eq!(describe(cluster), (sentence.to_owned(), any_one), "{cluster}");
    }
}

#[test]
fn nodes_on_one_machine_fail_together() {
    let cases = [
        ("+n1@a +n2@a +n3@b", "The cluster survives the loss of n3, but not of n1 and n2 (one machine).", false),
        (
            "+n1@#r +n2 +n3@#r .n4@#r",
            "The cluster survives the loss of n2, but not of n1, n3 and n4 (failure domain `r`).",
            false,
        ),
        (
            "+n1@a +n2@a +n3@b +n4@c +n5@d",
            "The cluster survives the loss of any one machine, and of any two except these combinations: n1, n2 and \
             n3; n1, n2 and n4; n1, n2 and n5.",
            true,
        ),
        (
            "+n1@a +n2@a +n3@a",
            "All nodes share one machine, which is a single point of failure. The cluster survives the loss of any \
             one node, but not of two.",
            true,
        ),
        (
            "+n1@#r +n2@#r -n3@#s",
            "All nodes share one failure domain, which is a single point of failure. The cluster does not survive \
             the loss of n1 or n2.",
            false,
        ),
    ];
    for (cluster, sentence, any_one) in cases {
        assert_eq!(describe(cluster), (sentence.to_owned(), any_one), "{cluster}");
        assert_eq!(
            survival(&nodes(cluster), &all_links(), &Settings::default()).is_shared,
            sentence.starts_with("All"),
            "{cluster}"
        );
    }
}

#[test]
fn a_pair_survives_if_its_takeover_setting_allows_it() {
    for (takeover, expected, any_one) in [
        ("off", "does not survive the loss of n1 or n2. Takeover is off.", false),
        ("tiebreak:gw:7", "The other node takes over after 3s if it can reach gw:7.", true),
        ("fence:ipmi off", "The other node takes over after 3s if the fence command succeeds.", true),
    ] {
        let mut settings = Settings::default();
        settings.set("takeover", takeover).unwrap();
        let survival = survival(&nodes("+n1 +n2"), &all_links(), &settings);
        assert!(survival.sentence.ends_with(expected), "{}", survival.sentence);
        assert_eq!(survival.any_one, any_one);
    }
}

#[test]
fn a_promise_needs_good_links_between_the_voters_that_are_left() {
    let cases: [(&[(u32, u32, u32)], &str); 4] = [
        (&[(1, 2, 600), (1, 3, 600), (2, 3, 600)], "survives the loss of any one machine, but not of two"),
        (
            &[(1, 2, 5), (1, 3, 5)],
            "survives the loss of n2 or n3, but perhaps not of n1, because n2 and n3 can't reach each other",
        ),
        (
            &[(1, 2, 900), (1, 3, 900), (2, 3, 900)],
            "may not survive the loss of n1 or n2 or n3, because the connection between n1 and n2 is too slow or \
             unreliable",
        ),
        (
            &[],
            "may not survive the loss of n1 or n2 or n3, because it is unknown whether n1 and n2 can reach each other",
        ),
    ];
    for (pairs, sentence) in cases {
        let survival = survival(&nodes("+n1 +n2 +n3"), &connected(pairs), &Settings::default());
        assert_eq!(survival.sentence, format!("The cluster {sentence}."));
        assert_eq!(survival.any_one, survival.dispensable.len() == 3, "{sentence}");
    }
}

#[test]
fn witnesses_alone_are_not_enough() {
    assert_eq!(describe("+n1 +w1 +w2").0, "The cluster survives the loss of w1 or w2, but not of n1.");
}

#[test]
fn combinations_returns_all_sets() {
    assert_eq!(combinations(3, 2), [[0, 1], [0, 2], [1, 2]]);
    assert_eq!(combinations(2, 3), Vec::<Vec<usize>>::new());
}
