//! The readers of YAML files and crontabs, from text to text. They touch no file, so the fuzz targets can call them.

use super::{documents, positions, writer};
use crate::work::submit::input::yaml;

pub use super::import::{Machine, convert as import_crontab};

/// One document of a YAML file, as the commands read it.
pub struct YamlDocument {
    /// Its JSON text for `relais apply`.
    pub for_apply: Result<String, String>,
    /// Its JSON text for `relais submit`.
    pub for_submit: Result<String, String>,
}

/// Reads the documents of a YAML file.
///
/// # Errors
/// If the text is not YAML. The message has the line.
pub fn read_yaml(text: &str) -> Result<impl Iterator<Item = YamlDocument>, String> {
    let nodes = yaml::read(text)?.into_iter();
    Ok(nodes.map(|node| YamlDocument { for_apply: documents::to_json(&node), for_submit: node.to_job() }))
}

/// Writes the JSON text of a document as YAML, as `relais export` does.
///
/// # Errors
/// If the text is not JSON.
pub fn write_yaml(json: &str) -> Result<String, String> {
    Ok(yaml::read(json)?.iter().map(|node| writer::write(node)).collect())
}

/// Returns the line and the column that an error names for a JSON pointer into a document of a YAML file.
#[must_use]
pub fn position_in_yaml(text: &str, document: usize, pointer: &str) -> (usize, usize) {
    positions::find(text, document, pointer)
}
