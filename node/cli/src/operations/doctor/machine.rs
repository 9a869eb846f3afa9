//! Checks of this machine: settings, limits, the disk and the journal of the data directory. They open no sockets.

use crate::operations::config::environment;
use crate::operations::doctor::Finding;
use crate::shared::output::humanize::format_bytes;
use nix::sys::statvfs::statvfs;
use relais_host::config::StartConfig;
use relais_host::data_dir::latest_damaged_journal;
use relais_host::metrics::open_files_max;
use std::path::Path;

/// A node with a few hundred clients and jobs needs this many open files.
const MIN_OPEN_FILES: u64 = 4_096;
/// The default of `--min-free`.
const MIN_FREE_BYTES: u64 = 64 << 20;
/// If less than this share of the disk is free, that is a warning.
const MIN_FREE_PERCENT: u64 = 5;

/// Runs all checks.
pub(super) fn check(data_dir: &Path) -> Vec<Finding> {
    let mut findings = vec![check_settings(), check_open_files(open_files_max())];
    findings.extend(check_disk(data_dir));
    findings
        .extend(latest_damaged_journal(&data_dir.join("journal")).map(|damaged| damaged_journal(data_dir, &damaged)));
    findings
}

/// Reports a damaged journal that was moved aside. It may be the only copy, or no longer needed: only the cluster
/// knows.
fn damaged_journal(data_dir: &Path, damaged: &Path) -> Finding {
    Finding::warning(
        "journal",
        format!("a damaged journal was moved aside to {}", damaged.display()),
        format!(
            "if this node is back online, it has already fetched a new copy of the journal, so you can delete the \
             damaged one. If the node is still waiting for a copy, stop it and run `relais cluster recover --data-dir {}`",
            data_dir.display()
        ),
    )
}

fn check_settings() -> Finding {
    let host = hostname::get().unwrap_or_default();
    match StartConfig::effective_settings(None, environment(), &host.to_string_lossy()) {
        Ok(_) => Finding::good("settings", "the RELAIS_* environment variables are valid"),
        Err(error) => Finding::bad(
            "settings",
            error.to_string(),
            "fix the setting; `relais config show --origin` shows all settings",
        ),
    }
}

/// Checks the limit on open files. `limits` is the text of `/proc/self/limits`.
fn check_open_files(limit: Option<u64>) -> Finding {
    match limit {
        Some(limit) if limit < MIN_OPEN_FILES => Finding::warning(
            "open files",
            format!("the limit is {limit}, but a busy node needs {MIN_OPEN_FILES}"),
            "raise it with `ulimit -n 65536`, or with LimitNOFILE=65536 in the systemd unit",
        ),
        Some(u64::MAX) => Finding::good("open files", "there is no limit"),
        Some(limit) => Finding::good("open files", format!("the limit is {limit}")),
        None => Finding::warning("open files", "can't read the limit", "check it with `ulimit -n`"),
    }
}

fn check_disk(data_dir: &Path) -> Option<Finding> {
    if !data_dir.exists() {
        let why = format!("there is no data directory at {}", data_dir.display());
        return Some(Finding::skipped("disk and journal", why, "if a node runs on this machine, pass its --data-dir"));
    }
    let subject = format!("disk of {}", data_dir.display());
    let stat = match statvfs(data_dir) {
        Ok(stat) => stat,
        Err(error) => {
            return Some(Finding::bad(
                subject,
                format!("can't determine the free disk space: {error}"),
                "check that the directory is accessible",
            ));
        }
    };
    let free = stat.blocks_available() as u64 * stat.fragment_size() as u64;
    let total = stat.blocks() as u64 * stat.fragment_size() as u64;
    Some(check_free_space(subject, free, total))
}

fn check_free_space(subject: String, free: u64, total: u64) -> Finding {
    let percent = free * 100 / total.max(1);
    let detail = format!("{} free of {} ({percent}%)", format_bytes(free as f64), format_bytes(total as f64));
    if free < MIN_FREE_BYTES {
        return Finding::bad(
            subject,
            detail,
            "free up disk space; the node stops accepting work when free space falls below --min-free",
        );
    }
    if percent < MIN_FREE_PERCENT {
        return Finding::warning(
            subject,
            detail,
            "free up disk space, or shorten the retention period for finished jobs: `relais cluster set retention=DURATION`",
        );
    }
    Finding::good(subject, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::doctor::Level;

    #[test]
    fn low_limits_on_open_files_are_warnings() {
        for (limit, level) in [(1_024, Level::Warning), (65_536, Level::Good), (u64::MAX, Level::Good)] {
            assert_eq!(check_open_files(Some(limit)).level, level, "{limit}");
        }
        assert_eq!(check_open_files(None).level, Level::Warning);
    }

    #[test]
    fn low_disk_space_is_a_warning_and_then_an_error() {
        let level = |free, total| check_free_space(String::new(), free, total).level;
        assert_eq!(level(10 << 20, 1 << 40), Level::Bad);
        assert_eq!(level(1 << 30, 1 << 40), Level::Warning);
        assert_eq!(level(1 << 30, 4 << 30), Level::Good);
    }
}
