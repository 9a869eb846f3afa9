//! The operations on secrets and connections.

use crate::definitions::DefinitionView;
use crate::definitions::connections::ConnectionPage;
use crate::definitions::secrets::{KeyRotation, RawSecret, SecretPage};
use crate::http::json::EmptyBody;
use crate::openapi::operation::Content::Json;
use crate::openapi::operation::{Operation, operation};
use crate::openapi::parameter::CONSISTENCY;
use crate::openapi::type_schema::schema_of;
use crate::schema::{Connection, ConnectionSpec};

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/secrets", "listSecrets", "List all secrets").query(&[CONSISTENCY]).response(
            200,
            Json(schema_of::<SecretPage>()),
            "The secrets, without their values.",
        ),
        operation("PUT", "/v1/secrets/{name}", "setSecret", "Create a secret, or change its value")
            .request_body(schema_of::<RawSecret>())
            .response(201, Json(schema_of::<DefinitionView>()), "The secret is created.")
            .response(200, Json(schema_of::<DefinitionView>()), "Attempts that start from now on get the new value.")
            .problems(&[409]),
        operation("DELETE", "/v1/secrets/{name}", "deleteSecret", "Delete a secret")
            .no_content("The secret is deleted. Attempts that need it fail.")
            .problems(&[409]),
        operation("POST", "/v1/secrets:rotate-key", "rotateSecretKey", "Seal all secrets with a new key")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, Json(schema_of::<KeyRotation>()), "The new key is in use.")
            .problems(&[409]),
        operation("GET", "/v1/connections", "listConnections", "List all connections").query(&[CONSISTENCY]).response(
            200,
            Json(schema_of::<ConnectionPage>()),
            "The connections.",
        ),
        operation("GET", "/v1/connections/{name}", "showConnection", "Show a connection")
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<Connection>()), "The connection."),
        operation("PUT", "/v1/connections/{name}", "setConnection", "Create or replace a connection")
            .details("If `queues` or `nodes` is omitted, the connection keeps them. `[]` and `{}` open it to all.")
            .request_body(schema_of::<ConnectionSpec>())
            .response(201, Json(schema_of::<Connection>()), "The connection is created.")
            .response(200, Json(schema_of::<Connection>()), "The connection is replaced.")
            .problems(&[409]),
        operation("DELETE", "/v1/connections/{name}", "deleteConnection", "Delete a connection")
            .no_content("The connection is deleted. Attempts that need it fail.")
            .problems(&[409]),
    ]
}
