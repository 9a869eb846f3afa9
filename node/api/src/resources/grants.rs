//! Grants as clients write them and see them.

use crate::Api;
use crate::commit::check_feature;
use crate::http::problem::Problem;
use crate::schema;
use relais_protocol::access::token::{Grant, TokenRole};
use relais_protocol::feature::Feature;
use relais_protocol::queues::queue::QueuePattern;
use relais_spec::job::is_valid_kind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most grants in a list, and the most queues or kinds in one grant.
const ITEMS_MAX: usize = 64;

/// A role that applies to certain queues.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct GrantSpec {
    #[schema(value_type = schema::TokenRole)]
    pub(crate) role: String,
    /// The queues that the role applies to. Defaults to all queues.
    #[schema(value_type = Option<Vec<schema::QueuePattern>>, min_items = 1, max_items = 64)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) queues: Option<Vec<String>>,
    /// The job kinds that the grant is limited to. Defaults to all kinds.
    #[schema(min_items = 1, max_items = 64)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kinds: Option<Vec<String>>,
}

/// Reads a limit. An empty list is refused, since it could be taken for no limit.
pub(super) fn items<T>(
    list: Option<&[String]>,
    pointer: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, Problem> {
    let Some(list) = list else { return Ok(Vec::new()) };
    if list.is_empty() || list.len() > ITEMS_MAX {
        let detail = format!("must have 1 to {ITEMS_MAX} items; omit it for an unrestricted token");
        return Err(Problem::invalid_field(pointer, detail));
    }

    let item = |(at, text): (usize, &String)| {
        parse(text).map_err(|why| Problem::invalid_field(format!("{pointer}/{at}"), why))
    };
    list.iter().enumerate().map(item).collect()
}

fn parse_kind(text: &str) -> Result<String, String> {
    if is_valid_kind(text) { Ok(text.to_owned()) } else { Err("must be a job kind, such as `external`".to_owned()) }
}

impl GrantSpec {
    pub(crate) fn of(grant: &Grant) -> Self {
        let queues: Vec<String> = grant.queues.iter().map(|queue| queue.as_str().to_owned()).collect();
        Self {
            role: grant.role.as_str().to_owned(),
            queues: (!queues.is_empty()).then_some(queues),
            kinds: (!grant.kinds.is_empty()).then(|| grant.kinds.clone()),
        }
    }

    pub(crate) fn check(&self) -> Result<Grant, Problem> {
        let role = TokenRole::OF_API.into_iter().find(|role| role.as_str() == self.role);
        let role =
            role.ok_or_else(|| Problem::invalid_field("/role", "must be admin, submit, operate, run, read or work"))?;
        if !matches!(role, TokenRole::Submit | TokenRole::Work) && self.kinds.is_some() {
            return Err(Problem::invalid_field("/kinds", "only applies to the submit and work roles; remove it"));
        }

        let queues = items(self.queues.as_deref(), "/queues", QueuePattern::parse)?;
        Ok(Grant { role, queues, kinds: items(self.kinds.as_deref(), "/kinds", parse_kind)? })
    }
}

/// Rejects a role that the previous release can't read, until the upgrade is finished.
pub(crate) fn check_roles_are_known<'a>(
    api: &Api,
    mut grants: impl Iterator<Item = &'a Grant>,
    pointer: &str,
) -> Result<(), Problem> {
    check_feature(api, grants.any(|grant| grant.role == TokenRole::Operate).then_some(Feature::OperateRole), pointer)
}

/// Checks the list of grants at this place of a request.
pub(crate) fn read(all: &[GrantSpec], pointer: &str) -> Result<Vec<Grant>, Problem> {
    if all.is_empty() || all.len() > ITEMS_MAX {
        return Err(Problem::invalid_field(pointer, format!("must have 1 to {ITEMS_MAX} grants")));
    }

    let check = |(at, grant): (usize, &GrantSpec)| {
        grant.check().map_err(|problem| problem.with_pointer_prefix(&format!("{pointer}/{at}")))
    };
    all.iter().enumerate().map(check).collect()
}
