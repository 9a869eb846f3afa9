//! The routes of secrets, connections and channels.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::definitions::DefinitionView;
use crate::resources::definitions::channels::{ChannelPage, ChannelTest};
use crate::resources::definitions::connections::ConnectionPage;
use crate::resources::definitions::secrets::{KeyRotation, RawSecret, SecretPage, SecretScope};
use crate::resources::definitions::{self, channels, connections, secrets};
use crate::routes::operation::Content::Json;
use crate::routes::operation::{Operation, operation};
use crate::routes::parameter::CONSISTENCY;
use crate::schema::{Channel, ChannelSpec, Connection, ConnectionSpec};
use crate::type_schema::schema_of;
use futures::FutureExt;
use relais_protocol::access::document::DocumentKind;
use relais_spec::json::EmptyBody;

pub(crate) fn operations() -> Vec<Operation> {
    [for_jobs(), for_alerts()].into_iter().flatten().collect()
}

fn for_jobs() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/secrets", "listSecrets", "List all secrets")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| secrets::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<SecretPage>()), "The secrets, without their values."),
        operation("PUT", "/v1/secrets/{name}", "setSecret", "Create a secret, or change its value")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                secrets::set(api, request, &request.object).boxed()
            })
            // A value of 64 KiB, with every character escaped.
            .body_bytes_max(512 << 10)
            .request_body(schema_of::<RawSecret>())
            .response(201, Json(schema_of::<DefinitionView>()), "The secret was created.")
            .response(200, Json(schema_of::<DefinitionView>()), "The secret was updated. New attempts receive the new value.")
            .problems(&[409]),
        operation("PATCH", "/v1/secrets/{name}", "limitSecret", "Change which queues can use a secret")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| secrets::limit(api, request).boxed())
            .request_body(schema_of::<SecretScope>())
            .response(
                200,
                Json(schema_of::<DefinitionView>()),
                "The secret was updated. From now on, only jobs in these queues can use it.",
            )
            .problems(&[409]),
        operation("DELETE", "/v1/secrets/{name}", "deleteSecret", "Delete a secret")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                definitions::delete(api, request, DocumentKind::Secret).boxed()
            })
            .no_content("The secret was deleted. Jobs that need it will fail.")
            .problems(&[409]),
        operation("POST", "/v1/secrets:rotate-key", "rotateSecretKey", "Re-encrypt all secrets with a new key")
            .served(Permission::Admin, QueueAccess::Refused, |api, request| secrets::rotate_key(api, request).boxed())
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, Json(schema_of::<KeyRotation>()), "The new key is in use.")
            .problems(&[409]),
        operation("GET", "/v1/connections", "listConnections", "List all connections")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| connections::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<ConnectionPage>()), "The connections."),
        operation("GET", "/v1/connections/{name}", "showConnection", "Show a connection")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| {
                definitions::show(api, request, DocumentKind::Connection).boxed()
            })
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<Connection>()), "The connection."),
        operation("PUT", "/v1/connections/{name}", "setConnection", "Create or replace a connection")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                connections::set(api, request, &request.object).boxed()
            })
            .details("If `queues` or `nodes` is omitted, an existing connection keeps its current value. Use `[]` or `{}` to \
                remove the restriction.")
            .request_body(schema_of::<ConnectionSpec>())
            .response(201, Json(schema_of::<Connection>()), "The connection was created.")
            .response(200, Json(schema_of::<Connection>()), "The connection was replaced.")
            .problems(&[409]),
        operation("DELETE", "/v1/connections/{name}", "deleteConnection", "Delete a connection")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                definitions::delete(api, request, DocumentKind::Connection).boxed()
            })
            .no_content("The connection was deleted. Jobs that need it will fail.")
            .problems(&[409]),
    ]
}

fn for_alerts() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/channels", "listChannels", "List all channels")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| channels::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<ChannelPage>()), "The channels."),
        operation("GET", "/v1/channels/{name}", "showChannel", "Show a channel")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| {
                definitions::show(api, request, DocumentKind::Channel).boxed()
            })
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<Channel>()), "The channel."),
        operation("PUT", "/v1/channels/{name}", "setChannel", "Create or replace a channel")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                channels::set(api, request, &request.object).boxed()
            })
            .details(
                "The channel can only be used from the queues listed in `queues`. If `queues` is omitted, an existing channel \
                 keeps its current value. Use `[]` to allow all queues.",
            )
            .request_body(schema_of::<ChannelSpec>())
            .response(201, Json(schema_of::<Channel>()), "The channel was created.")
            .response(200, Json(schema_of::<Channel>()), "The channel was replaced.")
            .problems(&[409]),
        operation("DELETE", "/v1/channels/{name}", "deleteChannel", "Delete an unused channel")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                definitions::delete(api, request, DocumentKind::Channel).boxed()
            })
            .no_content("The channel was deleted.")
            .problems(&[409]),
        operation("POST", "/v1/channels/{name}:test", "testChannel", "Send a test message to a channel")
            .served(Permission::Admin, QueueAccess::Filtered, |api, request| {
                channels::test(api, request, &request.object).boxed()
            })
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, Json(schema_of::<ChannelTest>()), "Whether the message was delivered."),
    ]
}
