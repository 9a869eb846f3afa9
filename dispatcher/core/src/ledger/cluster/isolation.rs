//! Decides the [confinement](relais_protocol::queues::confinement) of each queue's jobs.
//!
//! Whoever can start work in a queue can also change, clone and retry the work of others there. So the rule is about queues, and
//! not about who has submitted a job. A schedule outlives its token, so the ledger remembers the queues of revoked tokens, too.

use crate::ledger::Ledger;
use relais_protocol::access::token::{Grant, Token, TokenRole};
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{JobSpec, QueueName, Requires};
use relais_protocol::queues::confinement::{Confinement, UserRule};
use relais_protocol::queues::queue::{QueuePattern, QueueRow};
use relais_protocol::record::Record;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Each pattern of a limited token is a row among the settings, under this prefix. So a merge keeps those of both sides.
const LIMITED_PREFIX: &str = "limited_queue ";

/// An index of the rows of queues and settings.
#[derive(Default)]
pub(in crate::ledger) struct Isolation {
    ties: BTreeMap<QueueName, String>,
    /// The number of queues that are tied to each user.
    tied_users: BTreeMap<String, usize>,
    trusted: BTreeSet<QueueName>,
    /// The queues that limited tokens name in full.
    limited_names: BTreeSet<QueueName>,
    /// Their patterns with a star.
    limited_patterns: Vec<QueuePattern>,
}

impl Isolation {
    /// Follows a change of a queue's configuration.
    pub(in crate::ledger) fn set_queue(&mut self, row: &QueueRow) {
        if let Some(before) = self.ties.remove(&row.name) {
            self.tied_users.entry(before).and_modify(|queues| *queues -= 1);
            self.tied_users.retain(|_, queues| *queues > 0);
        }
        if let Some(user) = row.config.fields.user() {
            self.ties.insert(row.name.clone(), user.clone());
            *self.tied_users.entry(user.clone()).or_default() += 1;
        }

        if row.config.fields.trusted().is_some() {
            self.trusted.insert(row.name.clone());
        } else {
            self.trusted.remove(&row.name);
        }
    }

    fn is_untrusted(&self, queue: &QueueName) -> bool {
        let is_of_team = self.ties.contains_key(queue)
            || self.limited_names.contains(queue)
            || self.limited_patterns.iter().any(|pattern| pattern.matches(queue.as_str()));
        is_of_team && !self.trusted.contains(queue)
    }
}

/// Returns the queues in which a token that is not the cluster's admin can make nodes do something. The pattern `*` stands for all.
#[must_use]
pub fn queues_to_isolate(token: &Token) -> BTreeSet<QueuePattern> {
    if token.is_cluster_admin() {
        return BTreeSet::new();
    }
    queues_of(token.grants().iter())
}

fn queues_of<'a>(grants: impl Iterator<Item = &'a Grant>) -> BTreeSet<QueuePattern> {
    let mut patterns = BTreeSet::new();
    for grant in grants.filter(|grant| reaches_nodes(grant)) {
        if grant.queues.is_empty() {
            patterns.extend(QueuePattern::parse("*"));
        }
        patterns.extend(grant.queues.iter().cloned());
    }
    patterns
}

fn reaches_nodes(grant: &Grant) -> bool {
    let is_harmless = !grant.kinds.is_empty() && grant.kinds.iter().all(|kind| !JobKind::named(kind).reaches_node());
    grant.is_queue_admin()
        || matches!(grant.role, TokenRole::Submit | TokenRole::Operate | TokenRole::Run) && !is_harmless
}

impl Ledger {
    /// Returns the user that a queue is tied to.
    #[must_use]
    pub fn user_of_queue(&self, queue: &QueueName) -> Option<&String> {
        self.isolation.ties.get(queue)
    }

    /// Returns the queues that need no isolated node.
    pub fn trusted_queues(&self) -> impl Iterator<Item = &QueueName> {
        self.isolation.trusted.iter()
    }

    /// Returns the queues of all teams: those to which a token or a sign-on rule that can start work is or was limited.
    #[must_use]
    pub fn team_queues(&self) -> Vec<QueuePattern> {
        let mut queues: BTreeSet<QueuePattern> = self.isolation.limited_names.iter().cloned().map(Into::into).collect();
        // Among the remembered patterns, a star also stands for tokens without any limit.
        queues.extend(self.isolation.limited_patterns.iter().filter(|pattern| pattern.as_str() != "*").cloned());

        let starts_work = |grant: &&Grant| {
            matches!(grant.role, TokenRole::Admin | TokenRole::Submit | TokenRole::Operate | TokenRole::Run)
        };
        for token in self.tokens() {
            queues.extend(token.grants().iter().filter(starts_work).flat_map(|grant| grant.queues.clone()));
        }
        queues.into_iter().collect()
    }

    /// Returns the users that the jobs of a queue may run as.
    #[must_use]
    pub fn users_of_queue(&self, queue: &QueueName) -> UserRule {
        match self.user_of_queue(queue) {
            Some(user) => UserRule::Only(user.clone()),
            None => UserRule::AllBut(self.isolation.tied_users.keys().cloned().collect()),
        }
    }

    /// Returns the conditions under which the jobs of a queue run, if there are any.
    #[must_use]
    pub fn confinement(&self, queue: &QueueName) -> Option<field::Confined> {
        let needs_isolation = self.settings().requires_isolation && self.isolation.is_untrusted(queue);
        if !needs_isolation && self.isolation.ties.is_empty() {
            return None;
        }
        Some(field::Confined(Box::new(Confinement { needs_isolation, users: self.users_of_queue(queue) })))
    }

    /// Adds what a queue demands of a node to the requirements of one of its jobs.
    #[must_use]
    pub fn confined<'a>(&self, queue: &QueueName, requires: &'a Requires) -> Cow<'a, Requires> {
        let mut requires = Cow::Borrowed(requires);
        if let Some(confinement) = self.confinement(queue) {
            requires.to_mut().fields.set(confinement);
        }
        if let Some(closed) = self.nodes_closed_to(queue) {
            requires.to_mut().fields.set(closed);
        }
        requires
    }

    /// Returns all that a job needs of its node.
    #[must_use]
    pub fn needs_of<'a>(&self, spec: &'a JobSpec) -> Cow<'a, Requires> {
        self.confined(&spec.queue, &spec.options().requires)
    }

    /// Stores that limited tokens can have left work in these queues.
    pub(in crate::ledger) fn remember_limited_queues(&mut self, patterns: BTreeSet<QueuePattern>) {
        if !self.entry_has(Feature::Teams) {
            return;
        }

        for key in self.missing_keys(&patterns) {
            self.set_setting(key, String::new());
        }
    }

    /// Returns the records that store the same for grants that belong to no token, such as those of the rules of sign-on.
    pub fn note_limited_queues<'a>(&self, grants: impl Iterator<Item = &'a Grant>) -> Vec<Record> {
        let keys = self.missing_keys(&queues_of(grants));
        keys.into_iter().map(|key| Record::Setting { key, value: String::new() }).collect()
    }

    fn missing_keys(&self, patterns: &BTreeSet<QueuePattern>) -> Vec<String> {
        let keys = patterns.iter().map(|pattern| format!("{LIMITED_PREFIX}{}", pattern.as_str()));
        keys.filter(|key| self.setting_row(key).is_none()).collect()
    }

    pub(in crate::ledger) fn index_limited_queues(&mut self) {
        let texts = self.setting_rows().filter_map(|row| row.key.strip_prefix(LIMITED_PREFIX));
        let mut patterns: Vec<QueuePattern> = texts.filter_map(|text| QueuePattern::parse(text).ok()).collect();

        self.isolation.limited_names = patterns.iter().filter_map(QueuePattern::queue).collect();
        patterns.retain(|pattern| pattern.queue().is_none());
        self.isolation.limited_patterns = patterns;
    }
}
