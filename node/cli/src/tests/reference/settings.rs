//! The page of settings: those of a node from the options of `relais start`, and those of the cluster from the API.

use super::{api_schemas, commands, table};
use clap::Arg;
use relais_host::config::is_variable;
use relais_protocol::cluster::settings::Settings;

pub(super) fn page() -> String {
    format!("\n## Node settings\n{}\n## Cluster settings\n{}", node_settings(), cluster_settings())
}

pub(super) fn is_node_setting(option: &Arg) -> bool {
    !matches!(option.get_long(), None | Some("config" | "print-unit" | "help"))
}

fn node_settings() -> String {
    let mut program = crate::tree();
    program.build();
    let start = program.find_subcommand("start").expect("the command");

    let options = start.get_arguments().filter(|option| is_node_setting(option) && !option.is_hide_set());
    let rows: Vec<_> = options.map(node_setting).collect();
    table(["flag", "key in the file", "variable", "meaning"], &rows)
}

fn node_setting(option: &Arg) -> [String; 4] {
    let key = match option.get_long().expect("a flag") {
        repeatable @ ("label" | "resource") => format!("{repeatable}s"),
        flag => flag.replace('-', "_"),
    };
    let variable = match key.as_str() {
        "token" => "RELAIS_JOIN_TOKEN".to_owned(),
        key => format!("RELAIS_{}", key.to_uppercase()),
    };
    assert!(is_variable(&variable), "a node does not read {variable}");

    [format!("`{option}`"), format!("`{key}`"), format!("`{variable}`"), commands::meaning(option)]
}

fn cluster_settings() -> String {
    let schemas = api_schemas();
    let defaults = Settings::default();

    let row = |key: &str| {
        let default = defaults.text(key).expect("a default");
        let meaning = schemas["SettingsPatch"]["properties"][key]["description"].as_str().expect("a description");
        [format!("`{key}`"), format!("`{default}`"), meaning.to_owned()]
    };
    table(["key", "default", "meaning"], &Settings::KEYS.map(row))
}
