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
const SYNONYMS: [(&str, &[&str]); 4] = [
    ("list", &["ls"]),
    ("show", &["get", "describe", "inspect"]),
    ("delete", &["rm", "remove"]),
    ("revoke", &["delete", "rm", "remove"]),
];

/// Words that people may guess for a verb, each with the real verb. They only lead to a hint.
const GUESSES: [(&str, &str); 4] = [("continue", "retry"), ("run", "trigger"), ("start", "trigger"), ("start", "run")];

/// Returns the verb that the user probably means, if `noun` has no verb called `word`.
pub(crate) fn meant_verb(noun: &Command, word: &str) -> Option<&'static str> {
    let has_verb = |verb: &str| noun.find_subcommand(verb).is_some();
    GUESSES.into_iter().find(|(guess, verb)| *guess == word && !has_verb(word) && has_verb(verb)).map(|(_, verb)| verb)
}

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
/// [`crate::shared::typed`] decides what they mean.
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
