//! The cluster as a whole: its dispatcher, time, settings, tokens, audit trail, failovers and upgrades.

mod audit_trail;
mod clock;
mod failovers;
mod head;
pub(in crate::ledger) mod isolation;
mod lineage;
mod metadata;
pub(super) mod reasons;
mod restore;
mod settings;
mod tokens;
mod upgrade;

pub use clock::{ClockCorrection, ClockError, TOLERANCE_MS};
pub(in crate::ledger) use clock::{ClockRow, start_at};
pub use restore::{RestoredNode, WorkInDoubt};

use crate::ledger::LoadError;
use crate::rows::{Rows, tables};
use audit_trail::AuditTrail;
use relais_protocol::access::token::{LimitedTokenRow, TokenRow};
use relais_protocol::cluster::failover::{Failover, FailoverReport};
use relais_protocol::cluster::history::{Lineage, Side};
use relais_protocol::cluster::settings::{SettingRow, Settings};
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, DispatcherTerm, Epoch, Incarnation, NodeId};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Small values that share one row.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::ledger) struct Head {
    cluster: Option<ClusterId>,
    #[serde(rename = "reign")]
    dispatcher_term: DispatcherTerm,
    dispatcher: Option<(NodeId, Incarnation)>,
    now: UnixMs,
    next_node: u32,
    /// Determines which generations, epochs and node ids this side of a split may use.
    side: Side,
    /// Whether this history left another one behind that is not yet completely merged.
    unhealed: bool,
    /// The number of duplicate executions that merges found: a second attempt that ended an already ended job.
    duplicates: u64,
}

/// The tables of the cluster.
pub(in crate::ledger) struct Cluster {
    head: Head,
    clock: ClockRow,
    /// The version of the rules by which the current entry is applied.
    entry_rules: u16,
    /// False between entries, when the ledger is only read.
    is_applying: bool,
    /// The newest rules of the entries that were applied since the ledger was loaded.
    applied_rules: u16,
    tokens: BTreeMap<u64, TokenRow>,
    audit_trail: AuditTrail,
    settings: BTreeMap<String, SettingRow>,
    /// The parsed `settings`.
    typed_settings: Settings,
    failovers: BTreeMap<Epoch, Failover>,
    failover_reports: BTreeMap<Epoch, FailoverReport>,
    lineage: Vec<Lineage>,
}

impl Cluster {
    pub(in crate::ledger) fn new() -> Self {
        Self {
            head: Head::default(),
            clock: ClockRow::default(),
            entry_rules: RULES,
            is_applying: false,
            applied_rules: 0,
            tokens: BTreeMap::new(),
            audit_trail: AuditTrail::default(),
            settings: BTreeMap::new(),
            typed_settings: Settings::default(),
            failovers: BTreeMap::new(),
            failover_reports: BTreeMap::new(),
            lineage: Vec::new(),
        }
    }

    /// Reads the rows. The settings take effect with [`Ledger::update_typed_settings`](super::Ledger::update_typed_settings).
    pub(in crate::ledger) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let mut cluster = Self::new();
        if let Some(head) = rows.read(tables::HEAD) {
            cluster.head = tables::decode_row(tables::HEAD, &head)?;
        }
        cluster.clock = ClockRow::load(rows)?;
        cluster.settings = tables::load_table(rows, tables::SETTING, |row: &SettingRow| row.key.clone())?;
        cluster.audit_trail = AuditTrail::load(rows)?;

        cluster.tokens = tables::load_table(rows, tables::TOKEN, |row: &TokenRow| row.token.id)?;
        // Version 0.5.0 has a table of its own for tokens that are limited to queues.
        tables::each_row(rows, tables::LIMITED_TOKEN, |row: LimitedTokenRow| {
            cluster.tokens.insert(row.limited.token.id, row.into());
        })?;

        cluster.failovers = tables::load_table(rows, tables::FAILOVER, |row: &Failover| row.epoch)?;
        cluster.failover_reports =
            tables::load_table(rows, tables::FAILOVER_REPORT, |report: &FailoverReport| report.failover.epoch)?;
        tables::each_row(rows, tables::LINEAGE, |row: Lineage| cluster.lineage.push(row))?;
        Ok(cluster)
    }

    pub(in crate::ledger) fn begin_entry(&mut self, rules: u16) {
        self.entry_rules = rules;
        self.is_applying = true;
    }

    pub(in crate::ledger) fn end_entry(&mut self) {
        self.is_applying = false;
    }

    /// Describes the tables, to compare two replicas.
    #[cfg(test)]
    pub(in crate::ledger) fn describe(&self) -> String {
        [
            format!("{:?}", self.head),
            format!("tokens {:?}", self.tokens),
            format!("audit trail {:?}", self.audit_trail),
            format!("settings {:?} {:?}", self.settings, self.typed_settings),
            format!("failovers {:?} {:?}", self.failovers, self.failover_reports),
            format!("lineage {:?}", self.lineage),
        ]
        .join("\n")
    }
}
