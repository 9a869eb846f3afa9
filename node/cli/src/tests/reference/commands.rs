//! The page of all commands, from their help texts.

use super::{escaped, settings, table};
use clap::{Arg, Command};
use std::collections::HashMap;

/// The heading of the options that all clients share.
const SHARED: &str = "Cluster and output";
/// A longer table of options is printed only for the first command that has it.
const REPEATED_ROWS_MAX: usize = 3;

pub(super) fn page() -> String {
    let mut program = crate::tree().disable_help_subcommand(true);
    program.build();

    let client = program.find_subcommand("submit").expect("a command that calls the API");
    let shared: Vec<_> = client.get_arguments().filter(|option| is_shared(option)).map(row).collect();
    let mut page = Page::default();
    page.text += "\n## Options of all clients\n";
    page.text += &table(["option", "meaning"], &shared);

    let mut commands: Vec<&Command> = visible(&program).collect();
    commands.sort_by_key(|command| command.get_name());
    for command in commands {
        page.add(command, "##");
        visible(command).for_each(|verb| page.add(verb, "###"));
    }
    page.text
}

#[derive(Default)]
struct Page {
    text: String,
    /// The first command that has had each table of options.
    first_with: HashMap<String, String>,
}

impl Page {
    fn add(&mut self, command: &Command, level: &str) {
        let name = command.get_bin_name().expect("the name of a built command");
        let purpose = command.get_long_about().or(command.get_about()).expect("a sentence about each command");
        self.text += &format!("\n{level} {name}\n\n{}.\n", escaped(purpose.to_string().trim_end_matches('.')));

        self.add_options(command, name);
        if let Some(notes) = command.get_after_help() {
            self.text += &format!("\n```text\n{notes}\n```\n");
        }
    }

    fn add_options(&mut self, command: &Command, name: &str) {
        let mut options: Vec<&Arg> = command.get_arguments().collect();
        options.retain(|option| !is_shared(option) && !option.is_hide_set() && option.get_id() != "help");
        if name == "relais start" {
            options.retain(|option| !settings::is_node_setting(option));
            self.text += "\nIt takes the [settings of a node](settings.md#node-settings), and these options:\n";
        }
        if options.is_empty() {
            return;
        }

        let rows: Vec<_> = options.into_iter().map(row).collect();
        let table = table(["argument or option", "meaning"], &rows);
        let first = self.first_with.entry(table.clone()).or_insert_with(|| name.to_owned());
        if first == name || rows.len() <= REPEATED_ROWS_MAX {
            self.text += &table;
        } else {
            self.text += &format!("\nIt takes the options of [`{first}`](#{}).\n", first.replace(' ', "-"));
        }
    }
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|inner| !inner.is_hide_set() && inner.get_name() != "help")
}

fn is_shared(option: &Arg) -> bool {
    option.get_help_heading() == Some(SHARED)
}

fn row(option: &Arg) -> [String; 2] {
    let short = option.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
    [format!("{short}`{option}`"), meaning(option)]
}

/// Returns the help of an option, with its choices and its default.
pub(super) fn meaning(option: &Arg) -> String {
    let mut text = option.get_long_help().or(option.get_help()).map(ToString::to_string).unwrap_or_default();
    if !option.get_action().takes_values() {
        return text;
    }

    let choices = option.get_possible_values();
    let choices: Vec<&str> =
        choices.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()).collect();
    if !choices.is_empty() {
        text += &format!(" [one of: `{}`]", choices.join("`, `"));
    }

    let shows_default = !option.is_hide_default_value_set();
    if shows_default && let Some(default) = option.get_default_values().first() {
        text += &format!(" [default: {}]", default.display());
    }
    text
}
