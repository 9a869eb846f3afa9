//! The facts that a node reports about itself, and its default number of slots.

use nix::unistd::geteuid;
use relais_host::config::{SLOTS_MAX, StartConfig};
use relais_host::data_dir::user_name;
use relais_host::metrics::{machine_id, memory_total};
use relais_protocol::fields::{Fields, field};
use relais_protocol::nodes::node::{ISOLATED_LABEL, NodeFacts};
use relais_worker::executor::{JobUsers, check_isolation};
use relais_worker::spawner::Spawner;

/// Memory per slot, if the number of slots is not configured.
const SLOT_MEMORY_BYTES: u64 = 512 << 20;

pub(super) fn facts(config: &StartConfig, name: &str) -> NodeFacts {
    let cpu_millis = config.cpu_millis.unwrap_or_else(machine_cpu_millis);
    let memory_bytes = config.memory_bytes.unwrap_or_else(machine_memory_bytes);
    let (slots, cpu_millis, memory_bytes) = match config.witness {
        true => (0, 0, 0),
        false => (config.slots.unwrap_or_else(|| slots_of(cpu_millis, memory_bytes)), cpu_millis, memory_bytes),
    };
    let resources = super::gpus::confine(config.resources.clone());
    let units = (!resources.is_empty()).then_some(field::Units(resources));
    let images = (!config.images.is_empty()).then(|| field::Images(config.images.clone()));
    NodeFacts {
        name: name.to_owned(),
        slots,
        slots_derived: config.slots.is_none(),
        cpu_millis,
        memory_bytes,
        labels: config.labels.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        machine: machine_id(),
        pid: std::process::id(),
        http: config.advertise_http.clone().unwrap_or_else(|| format!("http://{}", config.http)),
        quic: String::new(),
        journal: 0,
        witness: config.witness,
        kinds: Vec::new(),
        fields: Fields::default().with_optional(units).with_optional(images),
    }
}

/// The value of the label with the users that jobs can run as. `None` if they can run as any.
pub(super) fn possible_users(config: &StartConfig) -> Option<String> {
    if !config.job_users.is_empty() {
        return Some(config.job_users.join(","));
    }
    let own = geteuid();
    (!own.is_root()).then(|| user_name(own))
}

/// Gives the node the label of an isolated one if it passes the check. Its settings can't give it that label.
pub(super) async fn note_isolation(
    facts: &mut NodeFacts,
    config: &StartConfig,
    users: &JobUsers,
    spawner: Option<&Spawner>,
) {
    facts.labels.remove(ISOLATED_LABEL);
    let Some(spawner) = spawner else { return };
    if config.job_users.is_empty() {
        return;
    }

    match check_isolation(users, spawner, &config.data_dir).await {
        Ok(()) => drop(facts.labels.insert(ISOLATED_LABEL.to_owned(), "true".to_owned())),
        Err(why) => tracing::warn!("this node is not isolated from its jobs: {why}"),
    }
}

/// One slot per core, but at most one per 512 MiB of memory, and at least one. Memory of unknown size (0) is no limit.
fn slots_of(cpu_millis: u32, memory_bytes: u64) -> u32 {
    let by_memory = match memory_bytes {
        0 => u64::from(SLOTS_MAX),
        bytes => bytes / SLOT_MEMORY_BYTES,
    };
    let slots = u64::from(cpu_millis / 1_000).min(by_memory).clamp(1, u64::from(SLOTS_MAX));
    u32::try_from(slots).unwrap_or(SLOTS_MAX)
}

/// All cores that this process may use, by its affinity and the quota of its control group.
fn machine_cpu_millis() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, |n| u32::try_from(n.get()).unwrap_or(1));
    cores.saturating_mul(1_000)
}

fn machine_memory_bytes() -> u64 {
    memory_total().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the machine's memory size; jobs that request memory will run on other nodes");
        0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_slots_depend_on_cores_and_memory() {
        const GIB: u64 = 1 << 30;
        let table = [
            (8_000, 64 * GIB, 8),
            (8_000, 2 * GIB, 4),
            (8_000, GIB - 1, 1),
            (1_999, 64 * GIB, 1),
            (500, 100, 1),
            (0, 64 * GIB, 1),
            (4_000, 0, 4),
            (u32::MAX, u64::MAX, SLOTS_MAX),
        ];
        for (cpu_millis, memory_bytes, slots) in table {
            assert_eq!(slots_of(cpu_millis, memory_bytes), slots, "{cpu_millis} {memory_bytes}");
        }
    }
}
