//! What a job does. Its [role](crate::jobs::role) says what it belongs to.
//!
//! A job stores its kind as a name, and the name alone does not always tell the kind. So code asks
//! [`JobSpec::kind()`](crate::jobs::spec::JobSpec::kind()), and then matches on the [`JobKind`] or asks one of its rules.
//!
//! Every match here names every kind. So a new kind does not compile until each rule has an answer for it. The ledger follows
//! these rules when it applies entries: to change an answer for a kind that a release has stored, add a
//! [`Feature`](crate::feature::Feature).

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use crate::json_text::{fields_of, may_have_key};

/// The kind of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobKind {
    /// Runs a program.
    Exec,
    /// Sends a request.
    Http,
    /// Does nothing.
    Noop,
    /// Copies files or rows. Scans of folders and tests of connections are copies, too.
    Copy,
    /// Looks for a file, once in each attempt. It is stored as a copy whose payload has `wait`.
    FileWait,
    /// Runs statements in a database. A custom handler may have the same name, so a stored field tells the two apart.
    Sql,
    /// Sends a message to channels.
    Message,
    /// Is leased by a worker outside of the cluster.
    External,
    /// Has any other name, and a payload that means nothing to a node's own executors. These are the jobs of custom handlers,
    /// and the runs, approvals and waits, which need no worker.
    Custom,
}

impl JobKind {
    /// All kinds. Of two kinds with the same name, the usual one is first.
    pub const ALL: [Self; 9] = [
        Self::Exec,
        Self::Http,
        Self::Noop,
        Self::Copy,
        Self::FileWait,
        Self::Sql,
        Self::Message,
        Self::External,
        Self::Custom,
    ];

    /// Returns the value of `kind` in its jobs. It is empty for custom kinds, which have their own names.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Exec => "exec",
            Self::Http => "http",
            Self::Noop => "noop",
            Self::Copy | Self::FileWait => "copy",
            Self::Sql => "sql",
            // A custom handler may have the plain word.
            Self::Message => "relais.message",
            Self::External => "external",
            Self::Custom => "",
        }
    }

    /// Returns the kind that users usually mean by a name.
    #[must_use]
    pub fn meant_by(name: &str) -> Self {
        Self::ALL.into_iter().find(|kind| kind.name() == name).unwrap_or(Self::Custom)
    }

    /// Returns the kind that a name has in every cluster. That is also the kind of an order with this name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let kind = Self::meant_by(name);
        if kind.has_reserved_name() { kind } else { Self::Custom }
    }

    pub(crate) fn of_stored(name: &str, payload: &str, is_marked_as_sql: bool) -> Self {
        let has_wait = || fields_of(payload).into_iter().flatten().any(|(field, _)| field == "wait");
        let named = Self::named(name);

        if is_marked_as_sql {
            Self::Sql
        } else if named == Self::Copy && may_have_key(payload, "wait") && has_wait() {
            Self::FileWait
        } else {
            named
        }
    }

    /// Returns whether no custom handler can have its name.
    #[must_use]
    pub fn has_reserved_name(self) -> bool {
        match self {
            Self::Exec | Self::Http | Self::Noop | Self::Copy | Self::FileWait | Self::Message | Self::External => true,
            // Handlers had the name `sql` before Relais had.
            Self::Sql | Self::Custom => false,
        }
    }

    /// Returns the kind in its orders, if each node has an executor for it.
    #[must_use]
    pub fn executor(self) -> Option<Self> {
        match self {
            Self::Exec | Self::Http | Self::Noop | Self::Message => Some(self),
            // The engine of copies has the drivers of all stores and databases.
            Self::Copy | Self::FileWait | Self::Sql => Some(Self::Copy),
            Self::External | Self::Custom => None,
        }
    }

    /// Returns whether each node can run it.
    #[must_use]
    pub fn is_built_in(self) -> bool {
        self.executor().is_some()
    }

    /// Returns whether it runs a program of its user's choice. Only such a job has files, a user and an image.
    #[must_use]
    pub fn runs_program(self) -> bool {
        match self {
            Self::Exec => true,
            Self::Http | Self::Noop | Self::Copy | Self::FileWait | Self::Sql | Self::Message => false,
            Self::External | Self::Custom => false,
        }
    }

    /// Returns whether each attempt is a process, whose memory and CPU a node can limit.
    #[must_use]
    pub fn has_process(self) -> bool {
        match self {
            Self::Exec | Self::Copy | Self::FileWait | Self::Sql => true,
            Self::Http | Self::Noop | Self::Message | Self::External | Self::Custom => false,
        }
    }

    /// Returns whether it can have the field `grace`.
    #[must_use]
    pub fn takes_grace(self) -> bool {
        match self {
            Self::Exec | Self::Copy => true,
            // These processes have nothing to finish.
            Self::FileWait | Self::Sql => false,
            Self::Http | Self::Noop | Self::Message | Self::External | Self::Custom => false,
        }
    }

    /// Returns whether its payload names connections or channels. The dispatcher gives their settings to each attempt.
    #[must_use]
    pub fn names_documents(self) -> bool {
        match self {
            Self::Copy | Self::FileWait | Self::Sql | Self::Message => true,
            Self::Exec | Self::Http | Self::Noop | Self::External | Self::Custom => false,
        }
    }

    /// Returns whether a running attempt can say how far it has come.
    #[must_use]
    pub fn reports_progress(self) -> bool {
        match self {
            Self::Exec | Self::Copy | Self::FileWait | Self::Sql | Self::External | Self::Custom => true,
            Self::Http | Self::Noop | Self::Message => false,
        }
    }

    /// Returns whether an attempt can leave a checkpoint for the next one.
    #[must_use]
    pub fn has_checkpoints(self) -> bool {
        match self {
            Self::Exec | Self::Copy | Self::FileWait | Self::Sql | Self::Message => true,
            Self::External | Self::Custom => true,
            Self::Http | Self::Noop => false,
        }
    }

    /// Returns whether it prefers nodes that don't vote, because it would compete with the journal for disk and network.
    #[must_use]
    pub fn spares_voters(self) -> bool {
        match self {
            Self::Copy | Self::FileWait => true,
            Self::Exec | Self::Http | Self::Noop | Self::Sql | Self::Message | Self::External | Self::Custom => false,
        }
    }

    /// Returns whether it can use the files or the network of a node. Limited tokens need isolated nodes for such jobs.
    #[must_use]
    pub fn reaches_node(self) -> bool {
        match self {
            Self::Exec | Self::Http | Self::Copy | Self::FileWait | Self::Sql | Self::Message | Self::Custom => true,
            Self::Noop | Self::External => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_fields_tell_kinds_with_the_same_name_apart() {
        for (name, payload, is_marked_as_sql, kind) in [
            ("copy", r#"{"from": {"path": "/wait"}}"#, false, JobKind::Copy),
            ("copy", r#"{"wait": {}}"#, false, JobKind::FileWait),
            ("copy", r#"{"\u0077ait": {}}"#, false, JobKind::FileWait),
            ("external", r#"{"wait": {}}"#, false, JobKind::External),
            ("sql", "{}", true, JobKind::Sql),
            ("sql", "{}", false, JobKind::Custom),
            ("message", "{}", false, JobKind::Custom),
        ] {
            assert_eq!(JobKind::of_stored(name, payload, is_marked_as_sql), kind, "{name} {payload}");
        }
    }
}
