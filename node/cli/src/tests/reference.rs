//! Writes the generated pages of the manual, and fails if one is out of date.
//!
//! The text above a page's [`MARK`] is written by hand, and stays.

mod commands;
mod settings;
mod yaml;

use serde_json::Value;
use std::fs;
use std::path::Path;

const MARK: &str = "<!-- The rest of this page is generated from the code: see contributing.md. -->\n";

fn check(page: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(page);
    let stored = fs::read_to_string(&path).expect("the page");
    let (introduction, _) = stored.split_once(MARK).expect("the page has the mark");
    let current = format!("{introduction}{MARK}{generated}");

    if std::env::var_os("RELAIS_GOLDEN").is_some() {
        return fs::write(path, current).expect("the page can be written");
    }
    assert!(
        stored == current,
        "docs/reference/{page} differs from the code; run RELAIS_GOLDEN=1 cargo test -p relais-cli --lib up_to_date"
    );
}

/// Returns the schemas of the API, by their names.
fn api_schemas() -> Value {
    let mut description: Value = serde_json::from_str(crate::automation::project::schema::DESCRIPTION).expect("JSON");
    description["components"]["schemas"].take()
}

/// Escapes what Markdown would take for markup, except in `code`.
fn escaped(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| {
        let is_code = index % 2 == 1;
        if is_code { part.to_owned() } else { part.replace('<', "&lt;").replace('*', "\\*") }
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

fn table<const COLUMNS: usize>(header: [&str; COLUMNS], rows: &[[String; COLUMNS]]) -> String {
    let mut text = format!("\n| {} |\n{}|\n", header.join(" | "), "|---".repeat(COLUMNS));
    for row in rows {
        let cells = row.each_ref().map(|cell| escaped(cell).replace('|', "\\|").replace('\n', " "));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

#[test]
fn the_page_of_commands_is_up_to_date() {
    check("commands.md", &commands::page());
}

#[test]
fn the_page_of_settings_is_up_to_date() {
    check("settings.md", &settings::page());
}

#[test]
fn the_page_of_yaml_fields_is_up_to_date() {
    check("yaml.md", &yaml::page());
}
