//! The jobs of steps that choose no options: pipes in scripts, and values in the bodies of requests.

use crate::expression::{Fuel, Scope};
use relais_protocol::feature::{Feature, RULES};
use relais_spec::json::Json;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::{Command, Output};

const NAME: &str = "Smith & <Sons> ]]>";

fn payload(step: &Value, rules: u16) -> Value {
    let workflow = super::read(&json!({"a": step})).unwrap();
    let names = [("params", Json::of(&json!({"region": NAME})))];
    let scope = Scope { names: &names, steps: &BTreeMap::new(), item: None, fuel: &Fuel::default() };
    json!(workflow.steps[0].job_template(rules).unwrap().payload.render(Some(scope)).unwrap())
}

fn words_of(step: &Value, rules: u16) -> Vec<String> {
    serde_json::from_value(payload(step, rules)["command"].take()).unwrap()
}

fn run(words: &[String]) -> Output {
    Command::new(&words[0]).args(&words[1..]).output().unwrap()
}

#[test]
fn a_failure_inside_a_pipe_fails_the_script_unless_its_shell_is_sh() {
    for (step, code) in [
        (json!({"run": "(exit 3) | cat"}), 3),
        (json!({"run": "rows=\"$( (exit 3) | wc -l)\""}), 3),
        (json!({"run": "#!/bin/sh\n(exit 3) | cat"}), 3),
        (json!({"run": "#!/bin/bash\n(exit 3) | cat"}), 3),
        (json!({"run": "(exit 3) | cat", "shell": "sh"}), 0),
        (json!({"run": "set +o pipefail; (exit 3) | cat"}), 0),
        (json!({"run": "set +o pipefail\ntrue"}), 0),
        (json!({"run": "if seq 200000 | grep -q 1; then exit 0; fi; exit 9"}), 0),
        (json!({"run": "#!/bin/bash\nseq 200000 | grep --quiet 1 || exit 9"}), 0),
        (json!({"run": "echo a | grep -q 'a\\|b'; test $# = 0"}), 0),
    ] {
        assert_eq!(run(&words_of(&step, RULES)).status.code(), Some(code), "{step}");
    }
}

#[test]
fn without_pipefail_bash_takes_over_or_the_script_fails_with_the_reason() {
    let on_old_shell = |script: &str, before: &str| {
        let mut words = words_of(&json!({"run": script}), RULES);
        words[3] = before.to_owned() + &words[3].replacen("set -o pipefail", "set -o unknown", 1);
        run(&words)
    };

    let in_bash = on_old_shell("echo 'a\\tb'; (exit 3) | cat", "");
    assert_eq!((in_bash.status.code(), &*in_bash.stdout), (Some(3), &b"a\tb\n"[..]));
    let refused = on_old_shell("echo started; true | true", "PATH=/none; ");
    assert!(
        refused.stdout.is_empty() && String::from_utf8_lossy(&refused.stderr).contains("lacks pipefail"),
        "{refused:?}"
    );
    assert!(on_old_shell("echo 'a|b'", "PATH=/none; ").status.success(), "a bar in data needs no pipefail");
}

#[test]
fn a_value_is_escaped_for_the_type_of_the_body() {
    for (content_type, body, expected) in [
        ("application/x-www-form-urlencoded", "a=@&b=c", "a=Smith%20%26%20%3CSons%3E%20%5D%5D%3E&b=c"),
        ("text/xml", "<a>@</a>", "<a>Smith &amp; &lt;Sons&gt; ]]&gt;</a>"),
        ("application/soap+xml", "<![CDATA[@]]>", "<![CDATA[Smith & <Sons> ]]]]><![CDATA[>]]>"),
        ("text/xml", "@", NAME),
        ("text/plain", "To @", "To Smith & <Sons> ]]>"),
    ] {
        let body = body.replace('@', "${{ params.region }}");
        let step = json!({"http": {"url": "http://a/", "headers": {"Content-Type": content_type}, "body": body}});
        assert_eq!(payload(&step, RULES)["body"], expected);
    }
}

#[test]
fn jobs_stay_the_same_until_the_upgrade_is_finished() {
    let before = Feature::SafeSteps.rules() - 1;
    assert_eq!(words_of(&json!({"run": "a | b"}), before), ["sh", "-eu", "-c", "a | b"]);
    let request =
        json!({"url": "http://a/", "headers": {"Content-Type": "text/xml"}, "body": "<a>${{ params.region }}</a>"});
    assert_eq!(payload(&json!({"http": request}), before)["body"], format!("<a>{NAME}</a>"));
}
