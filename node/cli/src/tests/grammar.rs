//! Each noun takes the same verbs, and each command of an earlier release is still understood.

use crate::shared::verbs::{NOUNS, singular};
use crate::{shared::typed, tree};
use clap::error::ErrorKind;
use std::ffi::OsString;

/// The nouns that lack one of the common verbs, with the reason.
const WITHOUT: [(&str, &str, &str); 6] = [
    ("secrets", "show", "no command shows a value, and the list has all else"),
    ("tokens", "show", "no command shows a secret, and the list has all else"),
    ("contexts", "show", "the list has all but the token"),
    ("workers", "show", "the list has all that the cluster knows"),
    ("workers", "delete", "a worker is listed only while it is connected"),
    ("alerts", "delete", "an alert is dismissed, and keeps its note"),
];

/// Parses a line as the program does. Returns the names of the commands that it has chosen.
fn parse(program: &mut clap::Command, line: &str) -> Result<String, clap::Error> {
    let words = ["relais"].into_iter().chain(line.split_whitespace()).map(OsString::from).collect();
    let words = typed::translate(program, words).unwrap_or_else(|failure| panic!("`{line}`: {failure}"));
    let matches = program.try_get_matches_from_mut(words)?;

    let (noun, inner) = matches.subcommand().unwrap();
    Ok(format!("{noun} {}", inner.subcommand_name().unwrap_or_default()))
}

#[test]
fn each_noun_takes_the_common_verbs_in_the_singular_and_the_plural() {
    let mut program = tree();
    let spellings = [("list", ["list", "ls"]), ("show", ["show", "get"]), ("delete", ["delete", "rm"])];
    for noun in NOUNS {
        assert!(parse(&mut program, noun).is_ok(), "`relais {noun}` lists nothing");

        for (verb, words) in spellings {
            let is_left_out = WITHOUT.iter().any(|(without, lacking, _)| (*without, *lacking) == (noun, verb));
            // `run list` alone starts a workflow of that name.
            let rest = match (noun, verb) {
                ("runs", "list") => "--limit 1",
                (_, "list") => "",
                _ => "0123456789abcdef",
            };
            let expected = format!("{noun} {}", if (noun, verb) == ("tokens", "delete") { "revoke" } else { verb });

            for line in words.iter().flat_map(|word| [noun, singular(noun)].map(|name| format!("{name} {word} {rest}")))
            {
                let chosen = parse(&mut program, &line).ok();
                assert_eq!(chosen, (!is_left_out).then(|| expected.clone()), "relais {line}");
            }
        }
    }
}

#[test]
fn no_command_has_a_second_name_for_a_common_verb() {
    for noun in tree().get_subcommands() {
        for verb in noun.get_subcommands().map(clap::Command::get_name) {
            assert!(!["ls", "rm", "remove", "get", "describe"].contains(&verb), "{} {verb}", noun.get_name());
        }
    }
}

/// Each line contains a command, a colon, and the flags in its help. A later release lists only what it added.
const RELEASED_COMMANDS: [&str; 3] = [include_str!("0.7.0.txt"), include_str!("0.8.0.txt"), include_str!("0.9.0.txt")];

#[test]
fn each_released_command_and_flag_is_understood() {
    let mut program = tree();
    for line in RELEASED_COMMANDS.into_iter().flat_map(str::lines) {
        let (command, flags) = line.split_once(':').unwrap();
        let help = parse(&mut program, &format!("{command} --help")).unwrap_err();
        assert_eq!(help.kind(), ErrorKind::DisplayHelp, "relais {command}: {help}");

        for flag in flags.split_whitespace() {
            let Err(error) = parse(&mut program, &format!("{command} {flag}")) else { continue };
            let is_unknown = matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
            assert!(!is_unknown, "relais {command} {flag}: {error}");
        }
    }
}
