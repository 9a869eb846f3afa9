//! Tests of the survival sentence, as a table of clusters.

use super::*;

/// The nodes of a cluster. `+n1@a` is a voter on machine `a` that is up. The sign is `-` if it is down, and `.` if it
/// is up but no voter. A witness has a name with `w`, and `@#r` is a failure domain.
fn nodes(text: &str) -> Vec<SurvivalNode> {
    let node = |word: &str| {
        let (sign, rest) = word.split_at(1);
        let (name, domain) = rest.split_once('@').unwrap_or((rest, rest));
        SurvivalNode {
            name: name.to_owned(),
            domain: domain.trim_start_matches('#').to_owned(),
            labelled: domain.starts_with('#'),
            witness: name.starts_with('w'),
            voter: sign != ".",
            up: sign != "-",
        }
    };
    text.split_whitespace().map(node).collect()
}

fn describe(text: &str) -> (String, bool) {
    let survival = survival(&nodes(text), &Settings::default());
    (survival.sentence, survival.any_one)
}

#[test]
fn the_sentence_names_each_loss() {
    let cases = [
        ("+n1", "loss of n1: no", false),
        (
            "+n1 +n2",
            "loss of n1: yes, n2 takes over after 3s; loss of n2: yes, n1 takes over after 3s; any two together: no",
            true,
        ),
        ("+n1 -n2", "nothing: 1 of 2 voters is online, and more than half are needed", false),
        ("-n1 -n2", "nothing: no voter is known to be online", false),
        ("+n1 +n2 +w1", "loss of n1: yes; loss of n2: yes; loss of w1: yes; any two together: no", true),
        ("+n1 -n2 +w1", "loss of n1: no; loss of w1: no", false),
        ("+n1 +n2 +n3", "loss of n1: yes; loss of n2: yes; loss of n3: yes; any two together: no", true),
        ("+n1 +n2 -n3", "loss of n1: no; loss of n2: no", false),
        ("+n1 -n2 -n3", "nothing: 1 of 3 voters is online, and more than half are needed", false),
        (
            "+n1 +n2 +n3 .n4",
            "loss of n1: yes; loss of n2: yes; loss of n3: yes; any two together: no; loss of any node that does not \
             vote: yes",
            true,
        ),
        (
            "+n1 +n2 +n3 +n4 +n5",
            "loss of n1: yes; loss of n2: yes; loss of n3: yes; loss of n4: yes; loss of n5: yes; any two together: \
             yes; any three together: no",
            true,
        ),
        (
            "+n1 +n2 +n3 +n4 -n5",
            "loss of n1: yes; loss of n2: yes; loss of n3: yes; loss of n4: yes; any two together: no",
            true,
        ),
    ];
    for (cluster, sentence, any_one) in cases {
        assert_eq!(describe(cluster), (sentence.to_owned(), any_one), "{cluster}");
    }
}

#[test]
fn nodes_on_one_machine_fail_together() {
    let cases = [
        ("+n1@a +n2@a +n3@b", "loss of n1 and n2 (one machine): no; loss of n3: yes; any two together: no", false),
        (
            "+n1@#r +n2 +n3@#r .n4@#r",
            "loss of n1, n3 and n4 (failure domain `r`): no; loss of n2: yes; any two together: no",
            false,
        ),
        (
            "+n1@a +n2@a +n3@b +n4@c +n5@d",
            "loss of n1 and n2 (one machine): yes; loss of n3: yes; loss of n4: yes; loss of n5: yes; n1, n2 and n3 \
             together: no; n1, n2 and n4 together: no; n1, n2 and n5 together: no; any other two together: yes",
            true,
        ),
        (
            "+n1@a +n2@a +n3@a",
            "loss of the one machine that all nodes share: no; loss of one process there: n1: yes, n2: yes, n3: yes; \
             any two together: no",
            true,
        ),
        (
            "+n1@#r +n2@#r -n3@#s",
            "loss of the one failure domain that all nodes share: no; loss of one process there: n1: no, n2: no",
            false,
        ),
    ];
    for (cluster, sentence, any_one) in cases {
        assert_eq!(describe(cluster), (sentence.to_owned(), any_one), "{cluster}");
    }
}

#[test]
fn a_pair_survives_if_its_takeover_setting_allows_it() {
    for (takeover, expected, any_one) in [
        ("off", "loss of n1: no, takeover is off", false),
        ("tiebreak:gw:7", "loss of n1: yes, n2 takes over after 3s if it reaches gw:7", true),
        ("fence:ipmi off", "loss of n1: yes, n2 takes over after 3s if the fence command succeeds", true),
    ] {
        let mut settings = Settings::default();
        settings.set("takeover", takeover).unwrap();
        let survival = survival(&nodes("+n1 +n2"), &settings);
        assert!(survival.sentence.starts_with(expected), "{}", survival.sentence);
        assert_eq!(survival.any_one, any_one);
    }
}

#[test]
fn witnesses_alone_are_not_enough() {
    assert_eq!(describe("+n1 +w1 +w2").0, "loss of n1: no; loss of w1: yes; loss of w2: yes; any two together: no");
}

#[test]
fn combinations_returns_all_sets() {
    assert_eq!(combinations(3, 2), [[0, 1], [0, 2], [1, 2]]);
    assert_eq!(combinations(2, 3), Vec::<Vec<usize>>::new());
}
