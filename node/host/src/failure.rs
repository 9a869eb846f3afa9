//! Why the services of a node fail. Each variant tells whether trying again can help. The API turns them into problems.

/// Why records were not committed, or why the outcome is unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeFailed {
    /// No dispatcher accepted the records in time. They may have been committed all the same; sending them again under
    /// the same ids is safe.
    #[error("there is no dispatcher: {0}")]
    NoDispatcher(String),
    /// The dispatcher, with this name, did not commit the records in time. It may still do so.
    #[error("the dispatcher {0} did not store the request in time; either the network or a voter's disk is too slow")]
    TimedOut(String),
    /// A majority of the voters has too little disk space.
    #[error("a majority of the voters are low on disk space")]
    DiskFull,
    /// A record is larger than a journal entry may be. Holds its size in bytes.
    #[error("a record of {0} bytes exceeds the size limit for a journal entry")]
    TooLong(usize),
    /// The dispatcher has refused the records for this reason. To send them again does not help.
    #[error("{0}")]
    Refused(String),
}

/// A linearizable read failed, because no dispatcher could be asked for the commit index.
#[derive(Clone, Debug, thiserror::Error)]
#[error("can't confirm that the data is current, because there is no dispatcher: {0}")]
pub struct DispatcherUnavailable(pub String);

/// Why a node can't write a backup.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupFailed {
    /// This node copies the journal, but does not have the key of the cluster's authority. The dispatcher has it.
    #[error("this node does not have the cluster's CA key")]
    NoAuthority,
    /// Another backup is being written.
    #[error("another backup is in progress")]
    Busy,
    /// The dispatcher did not confirm the point in time of the backup.
    #[error(transparent)]
    Propose(#[from] ProposeFailed),
    /// An error on this node, with the next step.
    #[error("{0}")]
    Local(String),
}

/// Why an operation on the cluster has failed: a handover, a removal, a recovery, a drill or a new certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationFailed {
    /// It was not completed, but trying again can help.
    #[error("{0}")]
    Unavailable(String),
    /// It is not allowed in the present state. Holds the reason, with the next step.
    #[error("{0}")]
    Refused(String),
}

/// Most failures on the way pass. A refusal is always made on purpose.
impl From<String> for OperationFailed {
    fn from(why: String) -> Self {
        Self::Unavailable(why)
    }
}

impl From<&str> for OperationFailed {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

/// Why output is not available.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OutputFailed {
    /// The node that stores the output can't be reached.
    #[error("the output is on node `{0}`, which can't be reached")]
    OutOfReach(String),
    /// The output was deleted.
    #[error("the output is no longer available: {0}")]
    Gone(String),
    /// The external worker with this name has it.
    #[error("it ran on the external worker `{0}`, which sent no output")]
    NotCaptured(String),
}
