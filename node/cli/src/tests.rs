//! Tests of all commands together: help texts, valid and invalid arguments.

use super::*;

mod grammar;
mod reference;

/// Collects a command and all its subcommands, each with its full name.
fn collect_commands(command: &clap::Command, path: &str, commands: &mut Vec<(String, clap::Command)>) {
    let path = format!("{path} {}", command.get_name());
    commands.push((path.trim_start().to_owned(), command.clone()));
    for inner in command.get_subcommands().filter(|inner| inner.get_name() != "help") {
        collect_commands(inner, &path, commands);
    }
}

#[test]
fn all_help_texts_have_an_example() {
    tree().debug_assert();
    let mut commands = Vec::new();
    collect_commands(&crate::shared::help::with_overview(tree()), "", &mut commands);
    assert!(commands.len() > 15, "{}", commands.len());
    for (path, mut command) in commands {
        let help = command.render_long_help().to_string();
        // An example may use the singular of a noun, or the short form of a verb.
        let names: Vec<&str> = path.split(' ').skip(1).map(|name| name.trim_end_matches('s')).collect();
        let begins_example = |name: &&str| help.contains(&format!("\n  relais {name}"));
        let has_example = names.iter().chain(names.is_empty().then_some(&"")).any(begins_example);
        assert!(has_example, "`{path} --help` shows no example:\n{help}");
    }
}

#[test]
fn valid_arguments_are_accepted() {
    let lines = [
        "dev --nodes 3 --http 127.0.0.1:7700 --data-dir ./relais-data --slots 4",
        "start --name n1 --data-dir d --http 127.0.0.1:7700 --listen 0.0.0.0:7800 --advertise a:1 --advertise-http \
         http://a:2 --slots 2 --cpu 1.5 --memory 2GiB --label a=b --label c=d --join a:3 --token rl1.x --config f",
        "submit --queue q --priority 100 --timeout 1h --retries 3 --env A=b --label a=b --require zone=eu \
         --key k --delay 10m --wait -- sh -c true",
        "submit --concurrency tenant=2 --unique once -- true",
        "submit -f job.json",
        "submit -f - --progress --addr a:1,b:2 --token-file t",
        "submit --at 2026-11-23T02:00:00Z --cwd /srv --name x --stdin - --follow -- cat",
        "jobs --state failed,cancelled --label a:b --since 1h -o jsonl",
        "submit --file a --file b:c --follow -- ./a",
        "submit script.sh --wait",
        "submit --timeout 5min --memory 2G --at 10:00 --label a:b --require zone:eu -- true",
        "cancel --name etl --yes",
        "job last -o json",
        "logs -f last --stream stderr",
        "logs -t last",
        "grep -iF timeout --state failed --run last -m 5",
        "cancel 0196 last --reason why",
        "retry 0196",
        "wait last 0196-3",
        "nodes -o quiet",
        "node show n1 -o json",
        "node drain n1",
        "node undrain n1",
        "node set n1 slots=4 label.gpu=yes",
        "submit --slots 2 --cpu 1.5 --memory 512MiB --placement pack -- true",
        "submit --placement every --wait -- hostname",
        "schedules",
        "schedules -o json",
        "schedules preview @daily --time-zone Europe/Paris",
        "cursors ls --schedule nightly -o json",
        "cursors set orders -1 --yes",
        "cursors rm orders",
        "queues -o json",
        "queues ls",
        "queues set reports concurrency=4 rate=100/1s weight=2",
        "queues pause reports mail",
        "queues resume reports",
        "queues purge reports -o json",
        "cluster -o json status",
        "cluster handover --to n2",
        "cluster failovers --addr a:1",
        "backup f --passphrase-file p -o json",
        "restore f --passphrase-file p --data-dir d --name n1 -o quiet",
        "doctor --data-dir d -o json",
        "top --every 2s --once",
        "config show --origin --config f -o jsonl",
        "completion bash",
        "man --dir d",
        "token create",
        "token create --role submit --name ci",
        "token create --role submit --name ci --ttl 30d --queue etl --queue etl-*",
        "audit --since 1d --action token --target ci --result refused --limit 9 -o csv",
        "token ls",
        "token revoke 7f3a",
        "cluster ca -o quiet",
        "login 10.0.0.5:7700,10.0.0.6:7700 --context prod --ca-fingerprint AB:CD",
        "login http://n1:7700 --ca f --token-file t",
        "context ls -o json",
        "context use prod",
        "context rm prod test",
        "jobs --context prod --ca f",
    ];
    for line in lines {
        let words = std::iter::once("relais").chain(line.split_whitespace());
        if let Err(error) = tree().try_get_matches_from(words) {
            panic!("`relais {line}`: {error}");
        }
    }
}

#[test]
fn invalid_arguments_are_refused_with_the_reason() {
    let table = [
        ("submit --wait --follow -- true", "cannot be used with"),
        ("submit --priority 101 -- true", "101 is not in 0..=100"),
        ("submit --timeout soon -- true", "`soon` is not a duration, such as \"90s\" or \"1h30m\""),
        ("submit --delay 1m --at 2026-11-23T02:00:00Z -- true", "cannot be used with"),
        ("submit --cpu all -- true", "not a valid number of cores"),
        ("submit --memory much -- true", "not a size; use a value such as"),
        ("submit --at tomorrow -- true", "not an RFC 3339 time, such as 2026-11-23 02:00"),
        ("submit --env TZ -- true", "not a valid pair; use NAME=VALUE"),
        ("submit --key é -- true", "not a valid key; use 1 to 200 printable ASCII"),
        ("job x?z", "not a valid job id; use an id, an id prefix, `last`, or a name"),
        ("jobs --state done", "invalid value 'done'"),
        ("jobs --state failed,done", "invalid value 'done'"),
        ("jobs --since 10", "or a relative time, such as 1h"),
        ("submit --queu x -- true", "unexpected argument '--queu'"),
        ("jobs --limit 501", "501 is not in 1..=500"),
        ("jobs --addr localhost", "the port is missing; use HOST:PORT"),
        ("jobs -o xml", "invalid value 'xml'"),
        ("token revoke rl1.secret", "this is the secret, not the id"),
        ("audit -o quiet", "invalid value 'quiet'"),
        ("token create --queue etl", "--role"),
        ("token create --role boss", "invalid value 'boss'"),
        ("login 10.0.0.5:7700 --context a/b", "not a valid name"),
        ("login 10.0.0.5", "the port is missing; use HOST:PORT"),
        ("copy erp: lake: --table t --lookback 10m", "--since-column"),
        ("dev --nodes 0", "0 is not in 1..=16"),
        ("frobnicate", "unrecognized subcommand 'frobnicate'"),
    ];
    for (line, expected) in table {
        let words = std::iter::once("relais").chain(line.split_whitespace());
        let error = match tree().try_get_matches_from(words) {
            Ok(_) => panic!("`relais {line}` is accepted"),
            Err(error) => error,
        };
        assert_eq!(error.exit_code(), 2, "{line}");
        assert!(error.to_string().contains(expected), "`relais {line}`: {error}");
    }
}
