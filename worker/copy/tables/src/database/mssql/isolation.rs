//! Chooses the isolation level of an export, and relaxes it for sources that reject it.

/// The query reads another database without snapshots, a linked server, or a memory-optimized table.
const SNAPSHOT_REJECTED: [u32; 3] = [3_952, 7_420, 41_332];
/// A memory-optimized table allows READ COMMITTED only outside a transaction.
const TRANSACTION_REJECTED: u32 = 41_368;

/// How an export reads. SQL Server has no read-only transactions, so the export's transaction is never committed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Isolation {
    Snapshot,
    ReadCommitted,
    NoTransaction,
}

impl Isolation {
    pub(super) fn begin(self) -> &'static str {
        match self {
            Self::Snapshot => "SET TRANSACTION ISOLATION LEVEL SNAPSHOT; BEGIN TRANSACTION",
            Self::ReadCommitted => "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; BEGIN TRANSACTION",
            Self::NoTransaction => "SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
        }
    }

    /// Returns the level to try after this error, if the level caused it.
    pub(super) fn after(self, error: u32) -> Option<Self> {
        match self {
            Self::Snapshot if SNAPSHOT_REJECTED.contains(&error) => Some(Self::ReadCommitted),
            Self::Snapshot | Self::ReadCommitted if error == TRANSACTION_REJECTED => Some(Self::NoTransaction),
            _ => None,
        }
    }
}
