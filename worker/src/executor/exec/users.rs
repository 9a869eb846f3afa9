//! The users that jobs run as.

use crate::spawner::RunAs;
use nix::unistd::{Uid, User, getegid, geteuid};
use relais_protocol::queues::confinement::{ForbiddenUser, UserRule};

/// Which users jobs may run as on this node. By default, any: without a user, a job has the rights of the node, and only
/// root can change to another one.
#[derive(Clone, Debug, Default)]
pub struct JobUsers {
    /// The names; jobs that name none run as the first.
    allowed: Vec<String>,
}

/// The user of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobUser {
    pub(super) run_as: RunAs,
    /// The home folder.
    pub(super) home: String,
}

/// The reasons why a job can't run as a user here.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// There is no such user.
    #[error("there is no user `{0}` on this machine; create the user, or specify a different one")]
    Unknown(String),
    /// Only root can run jobs as another user.
    #[error("jobs can run as user `{0}` only if the node runs as root")]
    NotRoot(String),
    /// The node does not allow it.
    #[error("this node runs jobs only as {allowed}, not as `{name}`; see `relais start --job-users`")]
    NotAllowed {
        /// The name of the user.
        name: String,
        /// The allowed names.
        allowed: String,
    },
    /// The queue of the job does not allow it.
    #[error(transparent)]
    Forbidden(#[from] ForbiddenUser),
    /// The users of the machine can't be read.
    #[error("can't look up user `{name}`: {reason}")]
    LookupFailed {
        /// The name of the user.
        name: String,
        /// The error of the system.
        reason: String,
    },
}

impl JobUsers {
    /// Allows only these users. Jobs that name none run as the first. An empty list allows all. This call blocks.
    ///
    /// # Errors
    /// If jobs can't run as one of them.
    pub fn only(allowed: Vec<String>) -> Result<Self, UserError> {
        allowed.iter().try_for_each(|name| find(name).map(drop))?;
        Ok(Self { allowed })
    }

    /// Returns the names of the allowed users; none if all are allowed.
    pub(super) fn listed(&self) -> impl Iterator<Item = &str> {
        self.allowed.iter().map(String::as_str)
    }

    /// Like [`JobUsers::of_job`], within the rule of the job's queue.
    pub(super) fn of_confined_job(&self, name: Option<&str>, rule: &UserRule) -> Result<Option<JobUser>, UserError> {
        let name = name.or_else(|| rule.default_among(self.listed())).or_else(|| self.listed().next());
        if let Some(name) = name {
            rule.check(name)?;
        }

        // A user can have a second name, and a job that names none may get the user of the node.
        let user = self.of_job(name)?;
        let uid = user.as_ref().map_or_else(geteuid, |user| Uid::from_raw(user.run_as.uid));
        if matches!(rule, UserRule::AllBut(_))
            && let Ok(Some(known)) = User::from_uid(uid)
        {
            rule.check(&known.name)?;
        }
        Ok(user)
    }

    /// Returns the user for a job that asks for `name`, or `None` for the user of the node. This call blocks.
    ///
    /// # Errors
    /// If the job can't run here as that user.
    pub(super) fn of_job(&self, name: Option<&str>) -> Result<Option<JobUser>, UserError> {
        let Some(name) = name.or(self.allowed.first().map(String::as_str)) else { return Ok(None) };
        if !self.allowed.is_empty() && !self.allowed.iter().any(|allowed| allowed == name) {
            return Err(UserError::NotAllowed { name: name.to_owned(), allowed: self.allowed.join(", ") });
        }
        find(name)
    }
}

impl JobUser {
    /// Returns the user of this process, without a name and a home folder.
    pub(super) fn of_node() -> Self {
        let run_as = RunAs { name: String::new(), uid: geteuid().as_raw(), gid: getegid().as_raw() };
        Self { run_as, home: String::new() }
    }
}

/// Returns the user of this name, or `None` if this process runs as that user.
fn find(name: &str) -> Result<Option<JobUser>, UserError> {
    let failed = |error: nix::Error| UserError::LookupFailed { name: name.to_owned(), reason: error.to_string() };
    let user = User::from_name(name).map_err(failed)?.ok_or_else(|| UserError::Unknown(name.to_owned()))?;
    match geteuid() {
        own if own == user.uid => Ok(None),
        own if !own.is_root() => Err(UserError::NotRoot(name.to_owned())),
        _ => Ok(Some(JobUser {
            run_as: RunAs { name: user.name, uid: user.uid.as_raw(), gid: user.gid.as_raw() },
            home: user.dir.to_string_lossy().into_owned(),
        })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_of_another_queue_is_neither_named_nor_the_default() {
        let own = User::from_uid(geteuid()).unwrap().expect("a user").name;
        let taken = UserRule::AllBut(vec![own.clone()]);
        for users in [JobUsers::default(), JobUsers::only(vec![own.clone()]).unwrap()] {
            for name in [None, Some(own.as_str())] {
                assert_eq!(users.of_confined_job(name, &taken), Err(ForbiddenUser::OfOtherQueue(own.clone()).into()));
                assert_eq!(users.of_confined_job(name, &UserRule::Only(own.clone())), Ok(None));
            }
        }
    }

    #[test]
    fn a_job_gets_the_user_that_it_names_if_that_is_allowed() {
        let own = User::from_uid(geteuid()).unwrap().expect("a user").name;
        let any = JobUsers::default();
        assert_eq!(any.of_job(None), Ok(None));
        assert_eq!(any.of_job(Some(&own)), Ok(None));
        assert_eq!(any.of_job(Some("no such user")), Err(UserError::Unknown("no such user".to_owned())));
        let limited = JobUsers::only(vec![own.clone()]).expect("the own user is always possible");
        assert_eq!(limited.of_job(None), Ok(None));
        let refused = limited.of_job(Some("daemon")).unwrap_err().to_string();
        assert!(refused.starts_with(&format!("this node runs jobs only as {own}, not as `daemon`")), "{refused}");
    }
}
