//! The bounds of the model, and the mistakes that can be planted in it.

/// The bounds of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The number of elections.
    pub candidacies: u8,
    /// The number of submits, at most [`super::state::SUBMITS_MAX`].
    pub submits: u8,
    /// The number of crashes, each with a restart.
    pub crashes: u8,
    /// The number of false suspicions. Two of them are one pause of the dispatcher that both other nodes see.
    pub suspicions: u8,
    /// The number of times that a dispatcher hears no majority and resigns.
    pub resignations: u8,
    /// The number of workers, which are on the first nodes.
    pub workers: u8,
}

impl Bounds {
    /// Returns the largest length of a journal: the first `Promote`, one for each election and resignation, and the
    /// submits.
    #[must_use]
    pub fn entries(&self) -> usize {
        1 + usize::from(self.candidacies) + usize::from(self.resignations) + usize::from(self.submits)
    }
}

/// A planted mistake, to prove that the properties detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A crash loses the vote.
    VoteForgotten,
    /// A node votes for a candidate with a shorter journal.
    EndIgnoredByVoter,
    /// A node starts an election without a confirm round.
    ConfirmSkipped,
    /// An entry is committed once one node has it.
    AckOfOneCopy,
    /// An append is acknowledged before it is synced.
    SyncSkipped,
    /// A leader acts as dispatcher before its `Promote` is committed.
    PromoteNotAwaited,
    /// A record of another epoch takes effect.
    EpochIgnoredByLedger,
    /// A worker obeys any epoch.
    EpochIgnoredByWorker,
    /// A worker keeps the highest epoch only in memory.
    EpochForgottenByWorker,
    /// A restarted dispatcher continues as dispatcher.
    RoleRestored,
}

impl Mutation {
    /// All mistakes.
    pub const ALL: [Self; 10] = [
        Self::VoteForgotten,
        Self::EndIgnoredByVoter,
        Self::ConfirmSkipped,
        Self::AckOfOneCopy,
        Self::SyncSkipped,
        Self::PromoteNotAwaited,
        Self::EpochIgnoredByLedger,
        Self::EpochIgnoredByWorker,
        Self::EpochForgottenByWorker,
        Self::RoleRestored,
    ];
}
