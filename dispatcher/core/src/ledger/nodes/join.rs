//! Admits nodes that show a join token. A token can admit only worker-only or ephemeral nodes, and limit their work.

use crate::ledger::Ledger;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::record::{Join, Outcome, Refusal};

impl Ledger {
    pub(in crate::ledger) fn join(&mut self, join: Join) -> Outcome {
        match self.valid_join_token(&join) {
            Some(token) if token.fields.ephemeral().is_some() => Outcome::Refused(Refusal::EphemeralToken),
            Some(token) if token.fields.worker_only().is_some() => Outcome::Refused(Refusal::WorkerOnlyToken),
            _ => {
                let outcome = self.admit_with_token(join);
                if let Outcome::Joined { node } = outcome {
                    self.inherit_overrides(node);
                }
                outcome
            }
        }
    }

    pub(in crate::ledger) fn join_worker_only(&mut self, join: Join) -> Outcome {
        if self.valid_join_token(&join).is_some_and(|token| token.fields.ephemeral().is_some()) {
            return Outcome::Refused(Refusal::EphemeralToken);
        }
        self.admit_and_mark(join, |row| row.fields.set(field::WorkerOnly(())))
    }

    pub(in crate::ledger) fn join_ephemeral(&mut self, join: Join) -> Outcome {
        self.admit_and_mark(join, |row| {
            row.fields.set(field::WorkerOnly(()));
            row.fields.set(field::Ephemeral(()));
        })
    }

    fn admit_and_mark(&mut self, join: Join, mark: impl FnOnce(&mut NodeRow)) -> Outcome {
        let limits = self.valid_join_token(&join).and_then(|token| token.fields.worker_limits()).cloned();
        // Public keys are no secret, so a repeated join must not change a node that exists already.
        let is_settled = self.entry_has(Feature::UntrustedWorkers) && self.nodes().any(|row| row.name == join.name);
        let outcome = self.admit_with_token(join);

        let stamp = self.stamp();
        if let Outcome::Joined { node } = outcome
            && !is_settled
            && let Some(row) = self.nodes.change(node, stamp)
        {
            mark(row);
            row.fields.extend(limits.map(field::WorkerLimits));
            self.inherit_overrides(node);
        }
        outcome
    }

    fn valid_join_token(&self, join: &Join) -> Option<&Token> {
        let token = self.tokens().find(|token| token.role == TokenRole::Join && token.hash == join.secret_hash);
        token.filter(|token| token.expires_at.is_none_or(|end| end > self.now()))
    }

    fn admit_with_token(&mut self, join: Join) -> Outcome {
        if self.cluster().is_none() {
            return Outcome::Refused(Refusal::NotBootstrapped);
        }
        let Some(token) = self.valid_join_token(&join).map(|token| token.id) else {
            return Outcome::Refused(Refusal::TokenUnknown);
        };
        if self.removed_nodes().values().any(|row| row.key_hash == join.key_hash) {
            return Outcome::Refused(Refusal::KeyRemoved);
        }
        let namesake = self.nodes.rows().find(|row| row.name == join.name).map(|row| (row.id, row.key_hash));
        match namesake {
            Some((node, key_hash)) if key_hash == join.key_hash => Outcome::Joined { node },
            Some(_) => Outcome::Refused(Refusal::NameTaken),
            None => {
                // The two sides of a split use odd and even ids, so they never give the same id to two machines.
                let node = self.take_node_id();
                self.admit(node, join.name, join.key_hash);
                let (stamp, remembers_token) = (self.stamp(), self.entry_has(Feature::ClosedAccess));
                if remembers_token && let Some(row) = self.nodes.change(node, stamp) {
                    row.fields.set(field::JoinToken(token));
                }
                Outcome::Joined { node }
            }
        }
    }
}
