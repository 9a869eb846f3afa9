//! Keeps the GPUs that a node offers within those that `CUDA_VISIBLE_DEVICES` has given it, as Slurm does for its jobs.

use relais_protocol::nodes::units::{GPU, Units};
use relais_worker::executor::origin::VISIBLE_GPUS;

/// Returns the resources without the GPUs that this process may not use.
pub(super) fn confine(mut resources: Units) -> Units {
    let Ok(visible) = std::env::var(VISIBLE_GPUS) else { return resources };
    let Some(wanted) = resources.remove(GPU) else { return resources };

    let offered = within(&wanted, &visible);
    if offered.len() < wanted.len() {
        tracing::warn!(
            ?offered,
            "--resource lists GPUs that aren't in {VISIBLE_GPUS}={visible}; correct the flag or the environment variable"
        );
    }
    if !offered.is_empty() {
        resources.insert(GPU.to_owned(), offered);
    }
    resources
}

fn within(wanted: &[String], visible: &str) -> Vec<String> {
    // CUDA stops at the first entry that names no GPU, such as -1.
    let is_gpu = |name: &str| name.parse::<u32>().is_ok() || name.starts_with("GPU-") || name.starts_with("MIG-");
    let mut given: Vec<String> = Vec::new();
    for name in visible.split(',').map(|name| name.trim().to_owned()) {
        if !is_gpu(&name) || given.contains(&name) {
            break;
        }
        given.push(name);
    }

    let named: Vec<String> = wanted.iter().filter(|name| given.contains(name)).cloned().collect();
    let is_count = wanted.iter().enumerate().all(|(index, name)| *name == index.to_string());
    if is_count && named.len() < wanted.len() { given.into_iter().take(wanted.len()).collect() } else { named }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_takes_the_first_given_gpus_and_names_must_be_among_them() {
        for (resource, visible, expected) in [
            ("gpu=2", "5,1,7", "5,1"),
            ("gpu=3", "GPU-a, GPU-b", "GPU-a,GPU-b"),
            ("gpu=1,4", "4,5", "4"),
            ("gpu=0,1", "2,1,0", "0,1"),
            ("gpu=2", "3,-1,4", "3"),
            ("gpu=2", "", ""),
        ] {
            let wanted = relais_protocol::nodes::units::parse(resource).unwrap();
            assert_eq!(within(&wanted[GPU], visible).join(","), expected, "{resource} within {visible}");
        }
    }
}
