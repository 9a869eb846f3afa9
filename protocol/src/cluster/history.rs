//! Histories of a cluster, and how their generations and epochs are numbered. A takeover or a recovery starts a new
//! history. This module only computes numbers; it does not decide when a node takes over.
//!
//! A split pair can have two dispatchers at once. They must never use the same epoch, or fencing tokens would repeat.
//! So each side uses only odd or only even numbers (see [`Side`]), and a manual recovery skips [`RECOVERY_LEAP`]
//! numbers.

use crate::ids::{Epoch, Generation, Index, NodeId};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// How much a manual recovery increases generation and epoch. The nodes that were given up have certainly not counted
/// that far in the meantime.
pub const RECOVERY_LEAP: u64 = 1_000;

/// The least increase of the epoch in a takeover. The other side's journal may end with uncommitted `Promote` records
/// from before the split, and may still commit them. There are fewer of them than this.
pub const TAKEOVER_LEAP: u64 = 8;

/// The history and the index of a change. Stamps are ordered: the later change is greater.
pub type Stamp = (Generation, Index);

/// The numbers that a history uses for its generations and epochs until the split is healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum Side {
    /// All numbers: there is no split.
    #[default]
    Both,
    /// Odd numbers: the node with the lower id.
    Odd,
    /// Even numbers: the node with the higher id.
    Even,
}

impl Side {
    /// Returns the side of `node` in a pair with `peer`.
    #[must_use]
    pub fn of(node: NodeId, peer: NodeId) -> Self {
        if node < peer { Self::Odd } else { Self::Even }
    }

    /// Returns the next number above `number` that this side may use.
    #[must_use]
    pub fn next_of_parity(self, number: u64) -> u64 {
        let next = number + 1;
        match self {
            Self::Both => next,
            Self::Odd => next | 1,
            Self::Even => next + (next & 1),
        }
    }
}

impl Generation {
    /// Returns the generation after a takeover by `side`.
    #[must_use]
    pub fn after_takeover(self, side: Side) -> Self {
        Self(side.next_of_parity(self.0))
    }

    /// Returns the generation after a manual recovery.
    #[must_use]
    pub fn after_recovery(self, side: Side) -> Self {
        Self(side.next_of_parity(self.0 + RECOVERY_LEAP - 1))
    }

    /// Returns the generation after a takeover or a recovery.
    #[must_use]
    pub fn after(self, cause: TakeoverCause, side: Side) -> Self {
        match cause {
            TakeoverCause::Takeover => self.after_takeover(side),
            TakeoverCause::Recovery => self.after_recovery(side),
        }
    }
}

impl Epoch {
    /// Returns the epoch of the next dispatcher on `side`.
    #[must_use]
    pub fn next(self, side: Side) -> Self {
        Self(side.next_of_parity(self.0))
    }

    /// Returns the epoch that a new history starts from. Its first dispatcher gets a higher one.
    #[must_use]
    pub fn after(self, cause: TakeoverCause) -> Self {
        match cause {
            TakeoverCause::Takeover => Self(self.0 + TAKEOVER_LEAP - 1),
            TakeoverCause::Recovery => Self(self.0 + RECOVERY_LEAP - 1),
        }
    }

    /// Returns the epoch after a merge: higher than that of both sides.
    #[must_use]
    pub fn healed(self, other: Self, side: Side) -> Self {
        self.max(other).next(side)
    }
}

/// Why a history began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TakeoverCause {
    /// The survivor of a pair took over automatically.
    Takeover,
    /// An operator recovered the cluster after it had lost its majority.
    Recovery,
}

impl TakeoverCause {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Takeover => "takeover",
            Self::Recovery => "recover",
        }
    }
}

/// A node continues alone and starts a new history. It forks its journal first. This record and the following `Promote`
/// are in one batch, which has the new generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// The node.
    pub node: NodeId,
    /// The new generation: [`Generation::after`] of the ledger's. If it is lower than the ledger's, the record has no
    /// effect.
    pub generation: Generation,
    /// The numbers that the new history uses: [`Side::of`] for the two nodes of a pair, otherwise `Both`.
    pub side: Side,
    /// The reason.
    pub cause: TakeoverCause,
    /// The last index that was known to be committed when the journal was forked (`ForkPoint::common`). Up to there, all
    /// histories of the cluster have the same entries.
    pub common: Index,
    /// The wall-clock time of the node.
    pub at: UnixMs,
}

/// One of the histories that led to the ledger's current one. They are stored oldest first. Generation 0 has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Its generation.
    pub generation: Generation,
    /// The node that started it.
    pub node: NodeId,
    /// The reason.
    pub cause: TakeoverCause,
    /// The numbers that it uses.
    pub side: Side,
    /// The index of its first entry.
    pub began: Index,
    /// See [`Takeover::common`].
    pub common: Index,
    /// When it began.
    pub at: UnixMs,
    /// The highest generation and epoch of the other side, once that side is completely merged.
    pub healed: Option<(Generation, Epoch)>,
}

/// Returns the last point at which two histories were the same. After a split, the rows that either side changed later
/// are merged. Each side is given by its lineage and its last applied index. The result can be earlier than the actual
/// point, but never later: it is harmless to merge too many rows.
#[must_use]
pub fn common_point(ours: (&[Lineage], Index), theirs: (&[Lineage], Index)) -> Stamp {
    let is_same = |a: &Lineage, b: &Lineage| (a.generation, a.node, a.began) == (b.generation, b.node, b.began);
    let shared = ours.0.iter().zip(theirs.0).take_while(|(a, b)| is_same(a, b)).count();
    let generation = shared.checked_sub(1).map_or(Generation(0), |last| ours.0[last].generation);
    let left = |(lineage, applied): (&[Lineage], Index)| lineage.get(shared).map_or(applied, |next| next.common);
    (generation, left(ours).min(left(theirs)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_side_uses_its_own_numbers_in_increasing_order() {
        for number in 0..50 {
            let (odd, even) = (Side::Odd.next_of_parity(number), Side::Even.next_of_parity(number));
            assert!(odd > number && odd <= number + 2 && odd % 2 == 1, "{number}: {odd}");
            assert!(even > number && even <= number + 2 && even % 2 == 0, "{number}: {even}");
            assert_eq!(Side::Both.next_of_parity(number), number + 1);
            let recovered = Generation(number).after_recovery(Side::Even);
            assert!(recovered.0 >= number + RECOVERY_LEAP && recovered.0 % 2 == 0);
            let healed = Epoch(number).healed(Epoch(20), Side::Odd);
            assert!(healed > Epoch(number) && healed > Epoch(20) && healed.0 % 2 == 1);
        }
        assert_eq!((Side::of(NodeId(2), NodeId(5)), Side::of(NodeId(5), NodeId(2))), (Side::Odd, Side::Even));
    }

    fn lineage(generation: u64, common: u64) -> Lineage {
        Lineage {
            generation: Generation(generation),
            node: NodeId(1),
            cause: TakeoverCause::Takeover,
            side: Side::Odd,
            began: Index(common + 3),
            common: Index(common),
            at: UnixMs(0),
            healed: None,
        }
    }

    #[test]
    fn common_point_is_where_the_first_side_diverged() {
        let (one, two, other) = (lineage(1, 10), lineage(3, 30), lineage(4, 25));
        let point = |a: &[Lineage], b: &[Lineage]| {
            let there = common_point((a, Index(99)), (b, Index(90)));
            assert_eq!(there, common_point((b, Index(90)), (a, Index(99))));
            (there.0.0, there.1.0)
        };
        assert_eq!(point(&[], &[]), (0, 90));
        assert_eq!(point(std::slice::from_ref(&one), &[]), (0, 10));
        assert_eq!(point(&[one.clone(), two.clone()], std::slice::from_ref(&one)), (1, 30));
        assert_eq!(point(&[one.clone(), two], &[one, other.clone()]), (1, 25));
        assert_eq!(point(&[lineage(1, 10)], &[other]), (0, 10));
    }
}
