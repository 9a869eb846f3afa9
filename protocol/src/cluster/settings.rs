//! Cluster settings. The journal stores them as text, and all nodes have the same ones.
//!
//! A change is validated before its record is proposed ([`Settings::set`], [`Settings::check`]). Applying the record
//! never fails: keys and values that this version does not know are stored and ignored ([`Settings::of`]), so that
//! replicas of different versions stay equal.

use crate::access::document::check_name;
use crate::alerts::alert_rule::CHANNELS_MAX;
use crate::cluster::history::Stamp;
use crate::feature::Feature;
use crate::fields::{Fields, of};
use crate::jobs::patience::Patience;
use crate::nodes::units::{self, Units};
use crate::time::{duration_text, is_plain_number, parse_duration_ms};
use crate::workflows::artifacts::KeepIn;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How much longer than `takeover_after` the lease of a pair must be, in ms.
pub const PAIR_LEASE_OVER_MS: u64 = 2_000;
/// The most characters in the cluster's name.
pub const CLUSTER_NAME_CHARS_MAX: usize = 64;
/// The most nodes that keep the output of a job.
pub const OUTPUT_COPIES_MAX: usize = 5;
/// The most bytes in the text of a setting.
pub const SETTING_BYTES_MAX: usize = 4_096;
/// The highest limit on the slots of a queue's services.
pub const SERVICE_SLOTS_MAX: u32 = 1_000_000;
/// The longest life of an idempotency key, in ms.
pub const IDEMPOTENCY_RETENTION_MS_MAX: u64 = 86_400_000;
/// The text of a value that is not set.
const NONE: &str = "none";

/// All settings of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The display name of the cluster.
    pub name: String,
    /// When the survivor of a pair takes over automatically.
    pub takeover: TakeoverPolicy,
    /// How long its peer must be unreachable before that, in ms.
    pub takeover_after_ms: u64,
    /// How long a worker may run jobs after its last confirmed heartbeat, in ms, if the cluster has a majority or a
    /// witness.
    pub lease_ms: u64,
    /// The same for a pair. It must be longer than a takeover.
    pub pair_lease_ms: u64,
    /// How long the cluster waits for a silent node before it reassigns the node's jobs.
    pub patience: Patience,
    /// How long a retry waits for a node on which its job has not failed, in ms. With 0 it does not wait.
    pub retry_elsewhere_ms: u64,
    /// The number of voters once the cluster has that many nodes: 1, 3, 5 or 7.
    pub voters: usize,
    /// How long a voter must be unreachable before another node replaces it, in ms.
    pub replace_after_ms: u64,
    /// How long an ephemeral node must be lost before it is removed, in ms.
    pub ephemeral_timeout_ms: u64,
    /// Whether `relais drill` may inject faults into this cluster.
    pub drill: bool,
    /// How long finished jobs are kept, in ms.
    pub retention_ms: u64,
    /// The most finished jobs that are kept.
    pub retention_count: u64,
    /// How many runs of each schedule and workflow, and crashes of each service, are kept beyond those limits.
    pub retention_runs: u64,
    /// How long those runs and the summaries of all runs are kept, in ms.
    pub summary_retention_ms: u64,
    /// The most summaries of runs that are kept.
    pub summary_retention_count: u64,
    /// How long entries of the audit trail are kept, in ms.
    pub audit_retention_ms: u64,
    /// The most entries of the audit trail that are kept.
    pub audit_retention_count: u64,
    /// How long a new idempotency key is kept, in ms.
    pub idempotency_retention_ms: u64,
    /// Each point of priority below 100 makes a job wait behind jobs that are submitted up to this many ms later.
    pub priority_aging_ms: u64,
    /// Whether nodes refuse unencrypted HTTP requests from other machines.
    pub refuse_plain_http: bool,
    /// The folder for scheduled backups, if there are any.
    pub backup_folder: Option<String>,
    /// The interval between them, in ms.
    pub backup_every_ms: u64,
    /// How many of them are kept in the folder.
    pub backup_keep: usize,
    /// The file on each voter with the passphrase for them.
    pub backup_passphrase_file: Option<String>,
    /// On how many nodes the output of an ended job is kept, with the node that ran it.
    pub output_copies: usize,
    /// The channels for the trouble of the cluster, and for that of work which names none.
    pub alert_to: Vec<String>,
    /// When work without a rule for that is late, in ms.
    pub alert_late_ms: Option<u64>,
    /// The URL that the dispatcher calls each minute.
    pub heartbeat_url: Option<String>,
    /// The address of the web page, for the links in alerts.
    pub page_url: Option<String>,
    /// Whether no job starts, no schedule fires, and nothing is sent.
    pub paused: bool,
    /// The pools: counted resources that belong to no node.
    pub resources: Units,
    /// Where runs keep large files, unless their workflow names a place.
    pub keep_in: Option<KeepIn>,
    /// Whether the queues of limited tokens run their jobs only on isolated nodes.
    pub requires_isolation: bool,
    /// The most slots that the services of a queue take together, unless the queue has a limit of its own.
    pub service_slots: Option<u64>,
}

/// A cluster setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingRow {
    /// Its name.
    pub key: String,
    /// Its value.
    pub value: String,
    /// The last change.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::SettingRow>,
}

/// Why a setting was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// There is no setting of this name.
    #[error("there is no setting `{0}`; the settings are {known}", known = Settings::KEYS.join(", "))]
    Unknown(String),
    /// The value is not valid.
    #[error("{key}: `{value}` {reason}")]
    Value {
        /// The setting.
        key: &'static str,
        /// The rejected value.
        value: String,
        /// The error, and what is allowed.
        reason: String,
    },
}

impl SettingError {
    /// Returns the name of the rejected setting.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Unknown(key) => key,
            Self::Value { key, .. } => key,
        }
    }

    /// Returns the error without the setting's name.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::Unknown(_) => self.to_string(),
            Self::Value { value, reason, .. } => format!("`{value}` {reason}"),
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            name: "relais".to_owned(),
            takeover: TakeoverPolicy::Available,
            takeover_after_ms: 3_000,
            lease_ms: 3_000,
            pair_lease_ms: 6_000,
            patience: Patience::default(),
            retry_elsewhere_ms: 300_000,
            voters: 5,
            replace_after_ms: 60_000,
            ephemeral_timeout_ms: 300_000,
            drill: false,
            retention_ms: 7 * 86_400_000,
            retention_count: 1_000_000,
            retention_runs: 5,
            summary_retention_ms: 400 * 86_400_000,
            summary_retention_count: 100_000,
            audit_retention_ms: 90 * 86_400_000,
            audit_retention_count: 100_000,
            idempotency_retention_ms: IDEMPOTENCY_RETENTION_MS_MAX,
            priority_aging_ms: 60_000,
            refuse_plain_http: false,
            backup_folder: None,
            backup_every_ms: 86_400_000,
            backup_keep: 7,
            backup_passphrase_file: None,
            output_copies: 2,
            alert_to: Vec::new(),
            alert_late_ms: None,
            heartbeat_url: None,
            page_url: None,
            paused: false,
            resources: Units::new(),
            keep_in: None,
            requires_isolation: false,
            service_slots: None,
        }
    }
}

impl Settings {
    /// All names, in display order.
    pub const KEYS: [&'static str; 36] = [
        "name",
        "takeover",
        "takeover_after",
        "lease",
        "pair_lease",
        "reassign_after",
        "max_lease",
        "retry_elsewhere",
        "voters",
        "replace_after",
        "ephemeral_timeout",
        "drill",
        "retention",
        "retention_count",
        "retention_runs",
        "summary_retention",
        "summary_retention_count",
        "audit_retention",
        "audit_retention_count",
        "idempotency_retention",
        "priority_aging",
        "plain_http",
        "backup_folder",
        "backup_every",
        "backup_keep",
        "backup_passphrase_file",
        "output_copies",
        "alert_to",
        "alert_late",
        "heartbeat_url",
        "page_url",
        "paused",
        "resources",
        "keep_in",
        "isolation",
        "service_slots",
    ];

    /// Returns the settings that a journal stores. Unknown ones are ignored. If two concurrent changes left values that
    /// do not fit together, the lease of a pair is extended.
    #[must_use]
    pub fn of<'a>(stored: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut settings = Self::default();
        for (key, value) in stored {
            // Invalid values were rejected when they were set, unless a newer version accepted them.
            let _ = settings.set(key, value);
        }
        if !settings.has_long_pair_lease() {
            settings.pair_lease_ms = settings.takeover_after_ms + PAIR_LEASE_OVER_MS + 1_000;
        }
        settings
    }

    /// Sets one setting from its text.
    ///
    /// # Errors
    /// Returns an error if there is no such setting or if the value is invalid. Then nothing changes.
    pub fn set(&mut self, key: &str, text: &str) -> Result<(), SettingError> {
        match key {
            "name" => self.name = checked("name", text, name)?,
            "takeover" => self.takeover = checked("takeover", text, TakeoverPolicy::parse)?,
            "takeover_after" => self.takeover_after_ms = span("takeover_after", text, 1_000, 3_600_000)?,
            "lease" => self.lease_ms = span("lease", text, 2_000, 300_000)?,
            "pair_lease" => self.pair_lease_ms = span("pair_lease", text, 3_500, 4_000_000)?,
            "reassign_after" => self.patience.reassign_after_ms = span_or_zero("reassign_after", text, 600_000)?,
            "max_lease" => self.patience.max_lease_ms = span_or_zero("max_lease", text, 600_000)?,
            "retry_elsewhere" => self.retry_elsewhere_ms = span_or_zero("retry_elsewhere", text, 86_400_000)?,
            "voters" => self.voters = checked("voters", text, voters)?,
            "replace_after" => self.replace_after_ms = span("replace_after", text, 1_000, 30 * 86_400_000)?,
            "ephemeral_timeout" => self.ephemeral_timeout_ms = span("ephemeral_timeout", text, 1_000, 86_400_000)?,
            "drill" => self.drill = checked("drill", text, switch)?,
            "retention" => self.retention_ms = span("retention", text, 1_000, 3_650 * 86_400_000)?,
            "retention_count" => {
                self.retention_count = checked("retention_count", text, |text| count(text, 1, 1_000_000_000))?
            }
            "retention_runs" => self.retention_runs = checked("retention_runs", text, |text| count(text, 0, 100))?,
            "summary_retention" => {
                self.summary_retention_ms = span("summary_retention", text, 1_000, 3_650 * 86_400_000)?;
            }
            "summary_retention_count" => {
                let count = |text: &str| count(text, 0, 1_000_000);
                self.summary_retention_count = checked("summary_retention_count", text, count)?;
            }
            "audit_retention" => {
                self.audit_retention_ms = span("audit_retention", text, 86_400_000, 3_650 * 86_400_000)?;
            }
            "audit_retention_count" => {
                let count = |text: &str| count(text, 1_000, 1_000_000);
                self.audit_retention_count = checked("audit_retention_count", text, count)?;
            }
            "idempotency_retention" => {
                self.idempotency_retention_ms =
                    span("idempotency_retention", text, 600_000, IDEMPOTENCY_RETENTION_MS_MAX)?;
            }
            "priority_aging" => self.priority_aging_ms = span("priority_aging", text, 1, 86_400_000)?,
            "plain_http" => self.refuse_plain_http = checked("plain_http", text, refusal)?,
            "backup_folder" => self.backup_folder = checked("backup_folder", text, path)?,
            "backup_every" => self.backup_every_ms = span("backup_every", text, 1_000, 30 * 86_400_000)?,
            "backup_keep" => self.backup_keep = checked("backup_keep", text, kept_backups)?,
            "backup_passphrase_file" => {
                self.backup_passphrase_file = checked("backup_passphrase_file", text, path)?;
            }
            "output_copies" => self.output_copies = checked("output_copies", text, output_copies)?,
            "alert_to" => self.alert_to = checked("alert_to", text, channels)?,
            "alert_late" if text == NONE => self.alert_late_ms = None,
            "alert_late" => self.alert_late_ms = Some(span("alert_late", text, 1_000, 366 * 86_400_000)?),
            "heartbeat_url" => self.heartbeat_url = checked("heartbeat_url", text, url)?,
            "page_url" => self.page_url = checked("page_url", text, url)?,
            "paused" => self.paused = checked("paused", text, switch)?,
            "resources" if text == NONE => self.resources.clear(),
            "resources" => self.resources = checked("resources", text, pools)?,
            "keep_in" if text == NONE => self.keep_in = None,
            "keep_in" => self.keep_in = Some(checked("keep_in", text, KeepIn::parse)?),
            "isolation" => self.requires_isolation = checked("isolation", text, requirement)?,
            "service_slots" if text == NONE => self.service_slots = None,
            "service_slots" => {
                let slots = |text: &str| count(text, 0, SERVICE_SLOTS_MAX.into());
                self.service_slots = Some(checked("service_slots", text, slots)?);
            }
            _ => return Err(SettingError::Unknown(key.to_owned())),
        }
        Ok(())
    }

    /// Checks that the values fit together.
    ///
    /// # Errors
    /// Returns an error if the lease of a pair is not longer than a takeover, or if backups have no passphrase.
    pub fn check(&self) -> Result<(), SettingError> {
        if self.has_long_pair_lease() {
            return self.check_backups();
        }
        let above = self.takeover_after_ms + PAIR_LEASE_OVER_MS;
        Err(SettingError::Value {
            key: "pair_lease",
            value: duration_text(self.pair_lease_ms),
            reason: format!(
                "is too short for a takeover_after of {}: it must be longer than {} so that running jobs survive a takeover; \
                 increase pair_lease, in the same request if necessary",
                duration_text(self.takeover_after_ms),
                duration_text(above)
            ),
        })
    }

    fn has_long_pair_lease(&self) -> bool {
        self.pair_lease_ms > self.takeover_after_ms + PAIR_LEASE_OVER_MS
    }

    fn check_backups(&self) -> Result<(), SettingError> {
        if self.backup_folder.is_none() || self.backup_passphrase_file.is_some() {
            return Ok(());
        }
        Err(SettingError::Value {
            key: "backup_passphrase_file",
            value: NONE.to_owned(),
            reason:
                "is required with backup_folder, because backups are encrypted; set both in the same request, using a \
                passphrase file that exists on every voter"
                    .to_owned(),
        })
    }

    /// Returns the text of a setting as [`Settings::set`] accepts it, or `None` if there is no such setting.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<String> {
        Some(match key {
            "name" => self.name.clone(),
            "takeover" => self.takeover.to_string(),
            "takeover_after" => duration_text(self.takeover_after_ms),
            "lease" => duration_text(self.lease_ms),
            "pair_lease" => duration_text(self.pair_lease_ms),
            "reassign_after" => duration_text(self.patience.reassign_after_ms),
            "max_lease" => duration_text(self.patience.max_lease_ms),
            "retry_elsewhere" => duration_text(self.retry_elsewhere_ms),
            "voters" => self.voters.to_string(),
            "replace_after" => duration_text(self.replace_after_ms),
            "ephemeral_timeout" => duration_text(self.ephemeral_timeout_ms),
            "drill" => self.drill.to_string(),
            "retention" => duration_text(self.retention_ms),
            "retention_count" => self.retention_count.to_string(),
            "retention_runs" => self.retention_runs.to_string(),
            "summary_retention" => duration_text(self.summary_retention_ms),
            "summary_retention_count" => self.summary_retention_count.to_string(),
            "idempotency_retention" => duration_text(self.idempotency_retention_ms),
            "audit_retention" => duration_text(self.audit_retention_ms),
            "audit_retention_count" => self.audit_retention_count.to_string(),
            "priority_aging" => duration_text(self.priority_aging_ms),
            "plain_http" => if self.refuse_plain_http { "refuse" } else { "allow" }.to_owned(),
            "backup_folder" => self.backup_folder.clone().unwrap_or_else(|| NONE.to_owned()),
            "backup_every" => duration_text(self.backup_every_ms),
            "backup_keep" => self.backup_keep.to_string(),
            "backup_passphrase_file" => self.backup_passphrase_file.clone().unwrap_or_else(|| NONE.to_owned()),
            "output_copies" => self.output_copies.to_string(),
            "alert_to" if self.alert_to.is_empty() => NONE.to_owned(),
            "alert_to" => self.alert_to.join(","),
            "alert_late" => self.alert_late_ms.map_or_else(|| NONE.to_owned(), duration_text),
            "heartbeat_url" => self.heartbeat_url.clone().unwrap_or_else(|| NONE.to_owned()),
            "page_url" => self.page_url.clone().unwrap_or_else(|| NONE.to_owned()),
            "paused" => self.paused.to_string(),
            "resources" if self.resources.is_empty() => NONE.to_owned(),
            "resources" => units::text(&self.resources),
            "keep_in" => self.keep_in.as_ref().map_or_else(|| NONE.to_owned(), KeepIn::to_string),
            "isolation" => if self.requires_isolation { "required" } else { "optional" }.to_owned(),
            "service_slots" => self.service_slots.map_or_else(|| NONE.to_owned(), |slots| slots.to_string()),
            _ => return None,
        })
    }

    /// Returns the feature that a setting needs, if the last release does not know the setting.
    #[must_use]
    pub fn feature_of(key: &str) -> Option<Feature> {
        const NEW_SETTINGS: &[(&str, Feature)] = &[];
        NEW_SETTINGS.iter().find(|(name, _)| *name == key).map(|(_, feature)| *feature)
    }

    /// Returns the lease in a cluster of `voters` voters, in ms.
    #[must_use]
    pub fn lease_of_ms(&self, voters: usize) -> u64 {
        if voters == 2 { self.pair_lease_ms } else { self.lease_ms }
    }
}

fn checked<T>(key: &'static str, text: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, SettingError> {
    let parsed = if text.len() > SETTING_BYTES_MAX {
        Err(format!("is longer than {SETTING_BYTES_MAX} bytes"))
    } else {
        parse(text)
    };
    parsed.map_err(|reason| {
        let value: String = text.chars().take(80).collect();
        SettingError::Value { key, value, reason }
    })
}

fn span(key: &'static str, text: &str, min_ms: u64, max_ms: u64) -> Result<u64, SettingError> {
    checked(key, text, |text| match parse_duration_ms(text) {
        // Whoever writes `retention=30` means days.
        Ok(_) if is_plain_number(text) => {
            Err("has no unit; use a value such as \"3s\", \"1m30s\" or \"30d\"".to_owned())
        }
        Ok(ms) if (min_ms..=max_ms).contains(&ms) => Ok(ms),
        Ok(_) => Err(format!("is out of range; use {} to {}", duration_text(min_ms), duration_text(max_ms))),
        Err(_) => Err("is not a duration; use a value such as \"3s\", \"1m30s\" or \"500ms\"".to_owned()),
    })
}

/// Reads a duration that 0 switches off. Zero is the same in every unit, so it needs none.
fn span_or_zero(key: &'static str, text: &str, max_ms: u64) -> Result<u64, SettingError> {
    if text == "0" { Ok(0) } else { span(key, text, 0, max_ms) }
}

fn pools(text: &str) -> Result<Units, String> {
    // An unset variable of a script must not remove all pools.
    if text.trim().is_empty() {
        return Err(format!("is empty; use a value such as licence=4, or {NONE} to remove all pools"));
    }
    units::parse(text)
}

fn name(text: &str) -> Result<String, String> {
    let sound = !text.trim().is_empty() && !text.chars().any(char::is_control);
    if !sound || text.chars().count() > CLUSTER_NAME_CHARS_MAX {
        return Err(format!("is not a valid name; use 1 to {CLUSTER_NAME_CHARS_MAX} printable characters"));
    }
    Ok(text.to_owned())
}

fn voters(text: &str) -> Result<usize, String> {
    match text {
        "1" | "3" | "5" | "7" => Ok(usize::from(text.as_bytes()[0] - b'0')),
        _ => Err("is not allowed; use 1, 3, 5 or 7 (an even number of voters adds no fault tolerance)".into()),
    }
}

fn count(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("is not allowed; use a whole number from {min} to {max}"))
}

fn path(text: &str) -> Result<Option<String>, String> {
    match text {
        NONE => Ok(None),
        path if path.starts_with('/') && !path.contains('\0') => Ok(Some(path.to_owned())),
        _ => Err(format!("is not a path; use an absolute path like /var/backups/relais, or `{NONE}`")),
    }
}

fn channels(text: &str) -> Result<Vec<String>, String> {
    let mut names: Vec<String> = text.split(',').filter(|_| text != NONE).map(|name| name.trim().to_owned()).collect();
    names.sort_unstable();
    names.dedup();
    let is_valid = names.len() <= CHANNELS_MAX && names.iter().all(|name| check_name(name).is_ok());
    is_valid
        .then_some(names)
        .ok_or_else(|| format!("is not a list of channels; use a list such as ops,mail, or `{NONE}`"))
}

fn url(text: &str) -> Result<Option<String>, String> {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or_default();
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>|".contains(&byte));
    match text {
        NONE => Ok(None),
        _ if is_plain && !host.is_empty() && !host.contains('@') => Ok(Some(text.to_owned())),
        _ => Err(format!("must be a URL without a password, such as https://example.org/path, or `{NONE}`")),
    }
}

fn kept_backups(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=10_000).contains(number));
    number.ok_or_else(|| "is not a valid number of backups; use a whole number from 1 to 10000".to_owned())
}

fn output_copies(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=OUTPUT_COPIES_MAX).contains(number));
    number.ok_or_else(|| {
        format!("is not a valid number of nodes; use 1 (only the node that ran the job) to {OUTPUT_COPIES_MAX}")
    })
}

fn switch(text: &str) -> Result<bool, String> {
    match text {
        "true" | "on" | "yes" => Ok(true),
        "false" | "off" | "no" => Ok(false),
        _ => Err("is not a boolean; use `true` or `false`".to_owned()),
    }
}

fn requirement(text: &str) -> Result<bool, String> {
    match text {
        "required" => Ok(true),
        "optional" => Ok(false),
        _ => Err("is neither `optional` nor `required`".to_owned()),
    }
}

fn refusal(text: &str) -> Result<bool, String> {
    match text {
        "refuse" => Ok(true),
        "allow" => Ok(false),
        _ => Err("is neither `allow` nor `refuse`".to_owned()),
    }
}

/// When the survivor of a pair takes over automatically.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum TakeoverPolicy {
    /// Always, after its peer has been unreachable for `takeover_after`. A broken cable splits the pair into two
    /// clusters, which are merged when it is repaired.
    #[default]
    Available,
    /// Only if this TCP address, `HOST:PORT`, accepts a connection. Use an address that at most one side can reach
    /// during a split.
    TieBreak(String),
    /// Only if this command, run by `/bin/sh`, exits with 0. It must make sure that the peer is off.
    Fence(String),
    /// Never. The survivor waits for its peer or for `relais cluster recover`.
    Off,
}

impl TakeoverPolicy {
    /// Parses the text that `Display` writes.
    ///
    /// # Errors
    /// Returns an error message that says what is wrong and what is allowed.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "available" => Ok(Self::Available),
            None if text == "off" => Ok(Self::Off),
            Some(("tiebreak", address)) => host_port(address).map(|()| Self::TieBreak(address.to_owned())),
            Some(("fence", command)) if command.trim().is_empty() || command.contains('\0') => {
                Err("has no command; use fence:COMMAND, where COMMAND is a /bin/sh command that exits with 0 once the other \
                    node is powered off"
                    .to_owned())
            }
            Some(("fence", command)) => Ok(Self::Fence(command.to_owned())),
            _ => Err("is not a takeover policy; use available, off, tiebreak:HOST:PORT or fence:COMMAND".to_owned()),
        }
    }
}

fn host_port(address: &str) -> Result<(), String> {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host_is_sound = match bare {
        Some(v6) => v6.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b)),
    };
    if host_is_sound && port.parse::<u16>().is_ok_and(|port| port > 0) {
        return Ok(());
    }
    Err("has a missing or invalid address; use tiebreak:HOST:PORT, with a TCP address that only one of the two nodes can \
        reach during a network split"
        .to_owned())
}

impl fmt::Display for TakeoverPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Available => f.write_str("available"),
            Self::TieBreak(address) => write!(f, "tiebreak:{address}"),
            Self::Fence(command) => write!(f, "fence:{command}"),
            Self::Off => f.write_str("off"),
        }
    }
}

#[cfg(test)]
mod tests;
