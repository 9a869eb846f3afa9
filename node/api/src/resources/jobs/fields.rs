//! The parameter `fields` of the list of jobs: the client gets only the fields that it names.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::query::Query;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::view::JobView;
use crate::schema;
use crate::type_schema::schema_of;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use utoipa::ToSchema;

static KNOWN: LazyLock<Vec<String>> = LazyLock::new(|| schema_of::<JobView<'_>>().field_names());

/// A page of jobs, with only the requested fields.
#[derive(Serialize, ToSchema)]
pub(crate) struct JobFieldsPage<'a> {
    #[schema(value_type = Vec<schema::Anything>)]
    jobs: Vec<BTreeMap<String, Box<RawValue>>>,
    next_cursor: Option<&'a str>,
}

/// The names of the wanted fields.
pub(crate) struct Fields(Vec<String>);

impl Fields {
    /// Reads the parameter, if it is there.
    pub(crate) fn of(query: &Query) -> Result<Option<Self>, Problem> {
        let names: Vec<&str> = query.all("fields").flat_map(|names| names.split(',')).map(str::trim).collect();
        if let Some(unknown) = names.iter().find(|name| !KNOWN.iter().any(|known| known == *name)) {
            let detail = format!("`fields` contains the unknown field `{unknown}`; valid fields: {}", KNOWN.join(", "));
            return Err(Problem::new(ProblemKind::InvalidRequest, detail));
        }
        Ok((!names.is_empty()).then(|| Self(names.into_iter().map(str::to_owned).collect())))
    }

    /// Returns whether a wanted field comes from the stored payload.
    pub(crate) fn need_payload(&self) -> bool {
        self.0.iter().any(|name| name == "payload" || name == "files")
    }

    /// Returns a page with the wanted fields, and the id of each job.
    pub(crate) fn page(&self, jobs: &[JobView<'_>], next_cursor: Option<&str>) -> HandlerResult {
        let select = |job| {
            let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(&serde_json::to_vec(job)?)?;
            fields.retain(|name, _| name == "id" || self.0.contains(name));
            Ok(fields)
        };
        let jobs = jobs.iter().map(select).collect::<serde_json::Result<_>>();
        let jobs = jobs.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
        Response::json(&JobFieldsPage { jobs, next_cursor })
    }
}
