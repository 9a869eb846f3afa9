//! The grammar of the command line: `relais NOUN VERB`. A noun has a plural and a singular, and a verb means the same for each
//! noun.

use clap::Command;

/// The nouns, in the order of `relais --help`.
pub(crate) const NOUNS: [&str; 15] = [
    "workflows",
    "runs",
    "jobs",
    "schedules",
    "services",
    "alerts",
    "queues",
    "cursors",
    "secrets",
    "connections",
    "channels",
    "nodes",
    "workers",
    "tokens",
    "contexts",
];

/// The other spellings of each verb.
const SYNONYMS: [(&str, &[&str]); 6] = [
    ("list", &["ls"]),
    ("show", &["get", "describe", "inspect"]),
    ("delete", &["rm", "remove"]),
    ("retry", &["continue"]),
    ("trigger", &["run", "start"]),
    ("revoke", &["delete", "rm", "remove"]),
];

pub(crate) fn singular(noun: &'static str) -> &'static str {
    noun.strip_suffix('s').unwrap_or(noun)
}

/// Returns whether a word is one of the verbs that all nouns share, in any spelling.
pub(crate) fn is_common_verb(word: &str) -> bool {
    let mut common = SYNONYMS.iter().filter(|(verb, _)| ["list", "show", "delete"].contains(verb));
    common.any(|(verb, others)| *verb == word || others.contains(&word))
}

pub(crate) fn is_noun(word: &str) -> bool {
    NOUNS.into_iter().any(|noun| word == noun || word == singular(noun))
}

/// Adds the singular of each noun, and the other spellings of each verb. `job` and `run` are commands of their own, so
/// [`crate::typed`] decides what they mean.
pub(crate) fn with_aliases(program: Command) -> Command {
    let is_free = |name: &&str| program.find_subcommand(name).is_none();
    let singulars: Vec<&'static str> = NOUNS.into_iter().map(singular).filter(is_free).collect();

    program.mut_subcommands(|command| {
        let alias = singulars.iter().find(|name| command.get_name().strip_suffix('s') == Some(**name));
        command.aliases(alias).mut_subcommands(with_synonyms)
    })
}

fn with_synonyms(verb: Command) -> Command {
    match SYNONYMS.iter().find(|(name, _)| *name == verb.get_name()) {
        Some((_, others)) => verb.aliases(*others),
        None => verb,
    }
}
