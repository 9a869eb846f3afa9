//! The response to an `apply`.

use super::differences::{self, Difference};
use super::objects::Object;
use super::other_objects::OtherObject;
use crate::resources::project_deploys::ProjectDeploy;
use crate::schema;
use relais_spec::Warning;
use serde::Serialize;
use utoipa::ToSchema;

/// What happened to each object or, in a dry run, what would happen.
#[derive(Serialize, ToSchema)]
pub(crate) struct Applied {
    pub(super) objects: Vec<AppliedObject>,
    /// The project's existing objects that aren't in the request. Only reported if `prune` is not set.
    pub(super) other_objects: Vec<OtherObject>,
    /// Warnings about possible mistakes.
    pub(super) warnings: Vec<Warning>,
    pub(super) dry_run: bool,
    /// Identifies the state of the project before this request. Send it back to apply exactly what a dry run has shown.
    pub(super) revision: String,
    /// The project's last deploy before this request.
    pub(super) project_deploy: Option<ProjectDeploy>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct AppliedObject {
    kind: &'static str,
    name: String,
    /// For an update: the object's previous name, if it is renamed.
    renamed_from: Option<String>,
    #[schema(value_type = schema::ApplyAction)]
    action: &'static str,
    /// For an update: the values that changed.
    differences: Vec<Difference>,
    /// For an update: the `files` lists that changed. Each list is shown in full.
    file_lists: Vec<Difference>,
}

impl AppliedObject {
    pub(super) fn of(object: &Object) -> Self {
        let (action, differences) = match (&object.before, &object.after) {
            _ if object.record.is_none() => ("unchanged", Vec::new()),
            (Some(before), Some(after)) => ("update", differences::between(before, after)),
            (None, _) => ("create", Vec::new()),
            (_, None) => ("delete", Vec::new()),
        };
        let file_lists = match (&object.record, &object.before, &object.after) {
            (Some(_), Some(before), Some(after)) => differences::of_file_lists(before, after),
            _ => Vec::new(),
        };
        let renamed_from = object.renamed_from.as_ref().map(ToString::to_string);
        Self { kind: object.kind.as_str(), name: object.name.clone(), renamed_from, action, differences, file_lists }
    }
}
