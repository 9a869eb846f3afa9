//! Deploys in responses.

use crate::schema::{self, Id, Time};
use relais_protocol::services::deploy::{Deploy, DeployCause, DeployState};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

/// A change to a service that replaces its instances.
#[derive(Serialize, ToSchema)]
#[schema(as = Deploy)]
pub(crate) struct DeployView {
    number: u32,
    #[schema(value_type = schema::DeployState)]
    state: &'static str,
    #[schema(value_type = schema::DeployCause)]
    cause: &'static str,
    /// For a rollback: the deploy whose definition is restored.
    restores: Option<u32>,
    started_at: Time,
    /// Why the deploy failed.
    error: Option<String>,
    /// The last output from the instance that failed.
    output: Option<String>,
    /// The job of the instance that failed.
    job: Option<Id>,
    /// The deploy's `ServiceSpec`, with `(left out)` for hidden values. Only included in the deploy history.
    #[schema(nullable = false, value_type = Option<Object>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    definition: Option<Value>,
}

impl DeployView {
    pub(super) fn of(deploy: &Deploy) -> Self {
        let (state, failure) = match &deploy.state {
            DeployState::Running => ("running", None),
            DeployState::Superseded => ("superseded", None),
            DeployState::Succeeded => ("succeeded", None),
            DeployState::Failed(failure) => ("failed", Some(failure)),
        };
        let (cause, restores) = match deploy.cause {
            DeployCause::Existing => ("existing", None),
            DeployCause::Create => ("create", None),
            DeployCause::Change => ("change", None),
            DeployCause::Restart => ("restart", None),
            DeployCause::Rollback(number) => ("rollback", Some(number)),
            DeployCause::AutomaticRollback(number) => ("automatic_rollback", Some(number)),
        };

        Self {
            number: deploy.number,
            state,
            cause,
            restores,
            started_at: Time(deploy.started_at),
            error: failure.map(|failure| failure.error.to_string()),
            output: failure.map(|failure| failure.output.clone()),
            job: failure.and_then(|failure| failure.job).map(Id),
            definition: None,
        }
    }

    pub(super) fn with_definition(self, definition: Value) -> Self {
        Self { definition: Some(definition), ..self }
    }
}
