//! `node.json`: what a node must know before it can read its journal.

use super::DataDirError;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, DispatcherTerm, Incarnation, NodeId};
use relais_protocol::nodes::network::NodeAddress;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

/// The format of a directory that all versions can use.
const OPEN_FORMAT: u32 = 1;
/// The newest format. The content of the file is the same in all of them.
const FORMAT: u32 = format_for(RULES);

/// Returns the format of a directory whose journal has used these rules. Versions before 0.6.0 read the format 1, and each
/// later release reads one more.
const fn format_for(rules: u16) -> u32 {
    OPEN_FORMAT + rules.saturating_sub(5) as u32
}

/// The content of `node.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    format: u32,
    /// The id of the cluster, if the node is part of one.
    #[serde(with = "cluster_text")]
    pub cluster: Option<ClusterId>,
    /// The id of the node, if it has one.
    pub node: Option<NodeId>,
    /// The name of the node.
    pub name: String,
    /// The number of starts of the node.
    pub incarnation: Incarnation,
    /// The number of the current journal, from 1. It increases when a damaged journal is moved aside.
    pub journal: u32,
    /// The last known nodes, to connect to after a restart.
    pub peers: Vec<NodeAddress>,
    /// The `HOST:PORT` of the last `--join`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<String>,
    /// The URL of the last `--join`, if that was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway_url: Option<String>,
    /// Whether the node has joined as worker-only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub worker_only: bool,
    /// Whether the node has joined as ephemeral.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ephemeral: bool,
    /// The highest dispatcher term that this node has seen. Lower ones are refused.
    #[serde(rename = "reign")]
    pub dispatcher_term: DispatcherTerm,
}

impl Default for NodeFile {
    fn default() -> Self {
        Self {
            format: OPEN_FORMAT,
            cluster: None,
            node: None,
            name: String::new(),
            incarnation: Incarnation(0),
            journal: 1,
            peers: Vec::new(),
            join: None,
            gateway_url: None,
            worker_only: false,
            ephemeral: false,
            dispatcher_term: DispatcherTerm::default(),
        }
    }
}

impl NodeFile {
    /// Reads the file. If it does not exist, returns the initial content.
    pub(super) fn load(file: &Path) -> Result<Self, DataDirError> {
        let bytes = match std::fs::read(file) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(e) => return Err(DataDirError::io("read", file)(e)),
        };
        let damaged = |e: serde_json::Error| DataDirError::Damaged { file: file.to_path_buf(), reason: e.to_string() };
        // The format is checked first, because a newer one may lack fields of this version.
        let value: serde_json::Value = serde_json::from_slice(&bytes).map_err(damaged)?;
        let found = value.get("format").and_then(serde_json::Value::as_u64).unwrap_or(0);
        if found > u64::from(FORMAT) {
            let found = u32::try_from(found).unwrap_or(u32::MAX);
            return Err(DataDirError::TooNew { file: file.to_path_buf(), found, supported: FORMAT });
        }
        serde_json::from_value(value).map_err(damaged)
    }

    /// Makes the versions that lack these rules refuse the data directory.
    pub fn require_rules(&mut self, rules: u16) {
        self.format = self.format.max(format_for(rules));
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).unwrap_or_default()
    }
}

/// Serializes a cluster id as 32 hexadecimal digits, because many JSON parsers only support numbers of up to 64 bits.
mod cluster_text {
    use super::ClusterId;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(id: &Option<ClusterId>, to: S) -> Result<S::Ok, S::Error> {
        match id {
            Some(id) => to.serialize_str(&id.to_string()),
            None => to.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<ClusterId>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| u128::from_str_radix(&text, 16).map(ClusterId))
            .transpose()
            .map_err(|_| D::Error::custom("the cluster id is not 32 hex digits"))
    }
}
