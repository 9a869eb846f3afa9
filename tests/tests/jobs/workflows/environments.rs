//! The variables of a project, its environments, and `relais check`.

use super::{get, one_node, relais, write};

const PROJECT: &str = "project: p
vars: {python: 3.10, lag: -1d, limit: 1, zone: Asia/Tokyo, unused: a}
environments:
  prod: {vars: {lag: -1mo, limit: 4}}
";
const DOCUMENTS: &str = r#"queue: etl
concurrency: ${{ vars.limit }}
---
workflow: w
on: {schedule: {cron: "0 0 29 2 *", time_zone: "${{ vars.zone }}"}}
steps:
  a:
    command: [echo, "${{ vars.python }}", "${{ run.time | add(vars.lag) | format('%F %H:%M %Z') }}"]
"#;

#[test]
fn all_commands_agree_on_an_environment_and_a_forgotten_one_changes_nothing() {
    let cluster = one_node();
    write(&cluster, "p/relais.yaml", PROJECT);
    let file = write(&cluster, "p/all.yaml", DOCUMENTS);
    let [project, exported] = ["p", "exported"].map(|name| cluster.folder().join(name).display().to_string());

    assert!(relais(&cluster, 2, &["apply", &project, "--env", "prodd"]).contains("`prod`"));
    relais(&cluster, 0, &["apply", &project, "--env", "prod"]);
    assert!(relais(&cluster, 1, &["apply", &project]).contains("--env prod"));
    assert_eq!(get(&cluster, "workflows/w")["vars"]["lag"], "-1mo");
    for what in [&["w"][..], &[file.as_str(), "--env", "prod"]] {
        let said = relais(&cluster, 0, &[&["run", "--follow", "--time", "2026-03-31 01:00"][..], what].concat());
        assert!(said.contains("3.10 2026-02-28 01:00 JST"), "{said}");
    }

    write(&cluster, "p/relais.yaml", PROJECT.replace("unused: a", "unused: b"));
    relais(&cluster, 0, &["diff", &project, "--env", "prod"]);
    assert!(relais(&cluster, 1, &["diff", &project]).contains("concurrency"));
    relais(&cluster, 0, &["export", &exported, "--project", "p"]);
    relais(&cluster, 0, &["diff", &exported]);

    assert!(relais(&cluster, 1, &["apply", &project, "--env", "default"]).contains("--yes"));
    relais(&cluster, 0, &["apply", &project, "--env", "default", "--yes"]);
    write(&cluster, "p/relais.yaml", PROJECT.replace("-1d", "-2d"));
    relais(&cluster, 0, &["apply", &project]);
}

#[test]
fn check_names_the_mistakes_that_apply_names_in_every_environment() {
    let cluster = one_node();
    write(&cluster, "p/relais.yaml", PROJECT);
    write(&cluster, "p/all.yaml", DOCUMENTS);
    let project = cluster.folder().join("p").display().to_string();
    relais(&cluster, 0, &["check", &project, "--strict"]);

    for wrong in [
        "workflow: x\nsteps:\n  a: {run: ':', timeout: soon}",
        "schedule: x\ncron: '61 * * * *'\njob: {kind: noop, payload: {}}",
        "service: x\ncommand: []",
        "channel: x\ntype: sms",
        "connection: x\ntype: file",
        "queue: etl",
        "channel: c\ntype: webhook\nurl: http://a.test/\n---\nworkflow: x\nsteps:\n  a: {run: ':', keep: [f]}\n  \
         b: {needs: a, message: {to: c, text: t, attach: f}}",
    ] {
        write(&cluster, "p/wrong.yaml", wrong);
        let checked = relais(&cluster, 2, &["check", &project]);
        let applied = relais(&cluster, 2, &["apply", &project, "--env", "prod"]);
        assert!(checked.contains("wrong.yaml:"), "{checked}");
        assert_eq!(checked.lines().next(), applied.lines().next());
    }

    write(&cluster, "p/wrong.yaml", "workflow: x\nsteps: {a: {run: ':', env: {A: {secret: key}}}}");
    write(&cluster, "p/relais.yaml", PROJECT.replace("limit: 4", "limt: 4"));
    assert!(relais(&cluster, 0, &["check", &project]).contains("the secret `key` must already exist"));
    assert!(relais(&cluster, 2, &["check", &project, "--strict"]).contains("`limt`"));
    write(&cluster, "p/relais.yaml", PROJECT.replace("-1mo", "yesterday"));
    assert!(relais(&cluster, 2, &["check", &project]).contains("(with --env prod)"));
}
