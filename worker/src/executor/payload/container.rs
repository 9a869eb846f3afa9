//! The fields of an `exec` payload that only a container has.

use super::{PayloadError, invalid, optional, text};
use relais_protocol::mount::{MOUNTS_MAX, Mount};
use relais_protocol::size::parse_bytes;
use serde_json::{Map, Value};

/// What a job asks of its container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerOptions {
    /// The folders and files of the node that it sees.
    pub mounts: Vec<Mount>,
    /// The size of its `/dev/shm`; `None` for the default of the engine.
    pub shm_bytes: Option<u64>,
}

impl ContainerOptions {
    pub(super) fn parse(fields: &Map<String, Value>) -> Result<Self, PayloadError> {
        for name in ["mounts", "shm_size"] {
            if optional(fields, name).is_some() && optional(fields, "image").is_none() {
                return invalid(
                    format!("/payload/{name}"),
                    "only applies to containers; add an `image`, or remove this field",
                );
            }
        }

        Ok(Self {
            mounts: optional(fields, "mounts").map(mounts).transpose()?.unwrap_or_default(),
            shm_bytes: optional(fields, "shm_size").map(shm_bytes).transpose()?,
        })
    }
}

fn mounts(value: &Value) -> Result<Vec<Mount>, PayloadError> {
    let Some(items) = value.as_array().filter(|items| items.len() <= MOUNTS_MAX) else {
        let shape = format!("must be an array of up to {MOUNTS_MAX} strings, such as [\"/srv/models:/models:ro\"]");
        return invalid("/payload/mounts", shape);
    };

    let mut mounts: Vec<Mount> = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let pointer = format!("/payload/mounts/{index}");
        let mount = Mount::parse(text(item, &pointer)?).or_else(|why| invalid(&pointer, why))?;
        if mounts.iter().any(|earlier| earlier.target == mount.target) {
            return invalid(pointer, "uses the same container path as an earlier mount; remove one of them");
        }
        mounts.push(mount);
    }
    Ok(mounts)
}

fn shm_bytes(value: &Value) -> Result<u64, PayloadError> {
    let pointer = "/payload/shm_size";
    match parse_bytes(text(value, pointer)?) {
        Ok(0) => invalid(pointer, "must be greater than 0; omit it to use the default of 64 MiB"),
        parsed => parsed.or_else(|why| invalid(pointer, why)),
    }
}
