//! One row of the table: a route, its handler and its description.

use crate::Api;
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::http::route::{Permission, QueueAccess, Route, Waits};
use crate::routes::parameter::{self, Parameter};
use crate::type_schema::TypeSchema;
use futures::future::BoxFuture;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Answers the requests of a route.
pub(crate) type Handler = for<'a> fn(&'a Arc<Api>, &'a Request) -> BoxFuture<'a, HandlerResult>;

/// A route with its handler, parameters, request body and responses.
pub(crate) struct Operation {
    pub(crate) route: Route,
    pub(crate) handler: Handler,
    summary: &'static str,
    details: &'static str,
    pub(crate) query: Vec<Parameter>,
    headers: Vec<Parameter>,
    body: Option<RequestBody>,
    responses: Vec<ResponseSpec>,
    problem_statuses: BTreeSet<u16>,
}

struct RequestBody {
    content: Vec<(&'static str, Content)>,
    required: bool,
}

struct ResponseSpec {
    status: u16,
    details: &'static str,
    content: Vec<Content>,
    headers: Vec<&'static str>,
}

/// The content of a request or response body.
pub(crate) enum Content {
    /// A JSON value of this type.
    Json(TypeSchema),
    /// A JSON value of one of these types.
    AnyOf(Vec<TypeSchema>),
    /// A JSON array with items of this type.
    List(TypeSchema),
    AnyJson,
    Problem,
    Text,
    /// Lines of JSON.
    Lines,
    Html,
    /// Bytes without a format that others know.
    Binary,
    /// Server-sent events: their names and the types of their data.
    Events(Vec<(&'static str, TypeSchema)>),
}

impl Content {
    fn media_type(&self) -> &'static str {
        match self {
            Self::Json(_) | Self::AnyOf(_) | Self::List(_) | Self::AnyJson => "application/json",
            Self::Problem => "application/problem+json",
            Self::Text => "text/plain",
            Self::Lines => "application/x-ndjson",
            Self::Html => "text/html",
            Self::Binary => "application/octet-stream",
            Self::Events(_) => "text/event-stream",
        }
    }

    fn type_schemas(&self) -> Vec<TypeSchema> {
        match self {
            Self::Json(schema) | Self::List(schema) => vec![*schema],
            Self::AnyOf(schemas) => schemas.clone(),
            Self::Events(events) => events.iter().map(|(_, schema)| *schema).collect(),
            Self::AnyJson | Self::Problem | Self::Text | Self::Lines | Self::Html | Self::Binary => Vec::new(),
        }
    }

    fn schema(&self) -> Value {
        match self {
            Self::Json(schema) => schema.reference(),
            Self::AnyOf(schemas) => json!({"anyOf": schemas.iter().map(TypeSchema::reference).collect::<Vec<_>>()}),
            Self::List(schema) => json!({"type": "array", "items": schema.reference()}),
            Self::AnyJson | Self::Binary => json!({}),
            Self::Problem => json!({"$ref": "#/components/schemas/Problem"}),
            Self::Text | Self::Lines | Self::Html => json!({"type": "string"}),
            Self::Events(events) => {
                let events: Map<String, Value> =
                    events.iter().map(|(name, schema)| ((*name).to_owned(), schema.reference())).collect();
                json!({"type": "object", "description": "A server-sent event. `x-events` contains the data schema for \
                    each event name.",
                    "properties": {"id": {"type": "string"}, "event": {"type": "string"},
                        "data": {"type": "string", "contentMediaType": "application/json"}},
                    "x-events": events})
            }
        }
    }
}

/// The beginning of an operation. It becomes one when it is told who may call it.
pub(crate) struct Heading {
    method: &'static str,
    path: &'static str,
    id: &'static str,
    summary: &'static str,
}

/// Begins an operation with a one-line summary.
pub(crate) fn operation(method: &'static str, path: &'static str, id: &'static str, summary: &'static str) -> Heading {
    Heading { method, path, id, summary }
}

impl Heading {
    /// Sets who may call the operation, and its handler.
    pub(crate) fn served(self, permission: Permission, queue_access: QueueAccess, handler: Handler) -> Operation {
        let Self { method, path, id, summary } = self;
        let route = Route {
            row: 0,
            method,
            path,
            id,
            label: String::new(),
            permission,
            queue_access,
            is_audited: method != "GET",
            is_local: false,
            is_idempotent: method != "POST",
            is_submit: false,
            is_batch: false,
            waits: Waits::OnRequest,
            body_bytes_max: 64 << 10,
        };
        let (details, query, headers, responses) = ("", Vec::new(), Vec::new(), Vec::new());
        let (body, problem_statuses) = (None, BTreeSet::new());
        Operation { route, handler, summary, details, query, headers, body, responses, problem_statuses }
    }
}

impl Operation {
    /// Has the node that receives a request answer it, even without a ledger.
    pub(crate) fn local(mut self) -> Self {
        self.route.is_local = true;
        self
    }

    /// Says that a `POST` may be carried out twice.
    pub(crate) fn idempotent(mut self) -> Self {
        self.route.is_idempotent = true;
        self
    }

    /// Keeps its requests out of the audit trail.
    pub(crate) fn not_audited(mut self) -> Self {
        self.route.is_audited = false;
        self
    }

    /// Says that it submits one job. The job has its id before the request is forwarded, and shows who submitted it.
    pub(crate) fn submits(mut self) -> Self {
        self.route.is_submit = true;
        self.idempotent().not_audited()
    }

    /// Says when a request stays open for long.
    pub(crate) fn waits(mut self, waits: Waits) -> Self {
        self.route.waits = waits;
        self
    }

    /// Allows a body of more than 64 KiB.
    pub(crate) fn body_bytes_max(mut self, bytes: usize) -> Self {
        self.route.body_bytes_max = bytes;
        self
    }

    /// Adds a description.
    pub(crate) fn details(mut self, details: &'static str) -> Self {
        self.details = details;
        self
    }

    /// Adds query parameters.
    pub(crate) fn query(mut self, parameters: &[Parameter]) -> Self {
        self.query.extend(parameters);
        self
    }

    /// Adds request headers.
    pub(crate) fn header(mut self, parameters: &[Parameter]) -> Self {
        self.headers.extend(parameters);
        self
    }

    /// Adds a required JSON body.
    pub(crate) fn request_body(mut self, schema: TypeSchema) -> Self {
        self.body = Some(RequestBody { content: vec![("application/json", Content::Json(schema))], required: true });
        self
    }

    /// Adds an optional JSON body.
    pub(crate) fn optional_request_body(mut self, schema: TypeSchema) -> Self {
        self.body = Some(RequestBody { content: vec![("application/json", Content::Json(schema))], required: false });
        self
    }

    /// Says that the body has many jobs, and also allows it as NDJSON.
    pub(crate) fn or_ndjson(mut self) -> Self {
        self.route.is_batch = true;
        if let Some(body) = &mut self.body {
            body.content.push(("application/x-ndjson", Content::Text));
        }
        self
    }

    /// Adds a response, or another content type to a response with the same status.
    pub(crate) fn response(mut self, status: u16, content: Content, details: &'static str) -> Self {
        match self.responses.iter_mut().find(|response| response.status == status) {
            Some(response) => response.content.push(content),
            None => self.responses.push(ResponseSpec { status, details, content: vec![content], headers: Vec::new() }),
        }
        self
    }

    /// Adds a response without a body.
    pub(crate) fn no_content(mut self, details: &'static str) -> Self {
        self.responses.push(ResponseSpec { status: 204, details, content: Vec::new(), headers: Vec::new() });
        self
    }

    /// Adds headers to the last response.
    pub(crate) fn response_headers(mut self, headers: &[&'static str]) -> Self {
        if let Some(last) = self.responses.last_mut() {
            last.headers.extend(headers);
        }
        self
    }

    /// Adds statuses of problems that don't follow from the kind of operation.
    pub(crate) fn problems(mut self, statuses: &[u16]) -> Self {
        self.problem_statuses.extend(statuses);
        self
    }

    /// A valid path for this operation.
    #[cfg(test)]
    pub(crate) fn sample_path(&self) -> String {
        self.route.path.replace("{id}", "0196").replace("{name}", "a")
    }

    /// The types of all request and response bodies.
    pub(crate) fn type_schemas(&self) -> Vec<TypeSchema> {
        let taken = self.body.iter().flat_map(|body| body.content.iter().map(|(_, content)| content));
        let given = self.responses.iter().flat_map(|response| &response.content);
        taken.chain(given).flat_map(Content::type_schemas).collect()
    }

    /// The statuses of all problems that this operation may return.
    pub(crate) fn problem_statuses(&self) -> BTreeSet<u16> {
        let mut statuses = self.problem_statuses.clone();
        statuses.insert(403);
        let permission = self.route.permission;
        if permission != Permission::None {
            // Any route that needs a token can refuse the token or unknown parameters, or may have to ask another node.
            statuses.extend([400, 401, 429, 503]);
        }
        if self.route.method != "GET" {
            statuses.insert(507);
        }
        if self.route.path.contains('{') {
            statuses.insert(404);
        }
        if self.body.is_some() {
            statuses.extend([400, 408, 413, 415]);
        }
        statuses
    }

    /// The OpenAPI operation object.
    pub(crate) fn to_json(&self) -> Value {
        let mut parameters: Vec<Value> =
            parameter::in_path(self.route.path).iter().map(|one| one.to_json("path")).collect();
        parameters.extend(self.query.iter().map(|one| one.to_json("query")));
        let unchanged = self.may_be_unchanged().then_some(&parameter::IF_NONE_MATCH);
        let headers = self.headers.iter().chain(unchanged).chain([&parameter::REQUEST_ID]);
        parameters.extend(headers.map(|one| one.to_json("header")));
        let mut object = json!({
            "operationId": self.route.id,
            "summary": self.summary,
            "tags": [self.tag()],
            "responses": self.responses(),
        });
        let details = self.description();
        if !details.is_empty() {
            object["description"] = details.into();
        }
        if !parameters.is_empty() {
            object["parameters"] = parameters.into();
        }
        if let Some(body) = &self.body {
            let content: Map<String, Value> =
                body.content.iter().map(|(kind, content)| described(kind, content)).collect();
            object["requestBody"] = json!({"required": body.required, "content": content});
        }
        if self.route.permission != Permission::None {
            object["security"] = json!([{"token": []}, {}]);
            object["x-role"] = role(self.route.permission).into();
        }
        object
    }

    /// The first word of the path after `/v1/`.
    fn tag(&self) -> &'static str {
        let rest = self.route.path.strip_prefix("/v1/").unwrap_or("node");
        rest.split(['/', ':']).next().unwrap_or(rest)
    }

    fn description(&self) -> String {
        let permission = match self.route.permission {
            Permission::None => String::new(),
            Permission::Metrics => {
                "Requires a token with the `read` role, except for requests from the node's own machine.".to_owned()
            }
            Permission::AnyRole => "Requires a token with any role, if the cluster uses tokens.".to_owned(),
            permission => {
                format!("Requires a token with the `{}` role, if the cluster uses tokens.", role(permission))
            }
        };
        [self.details, permission.as_str()].into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(" ")
    }

    fn responses(&self) -> Value {
        let mut responses = Map::new();
        for spec in &self.responses {
            let content: Map<String, Value> =
                spec.content.iter().map(|content| described(content.media_type(), content)).collect();
            let mut response = json!({"description": spec.details, "headers": self.headers_of(spec)});
            if !content.is_empty() {
                response["content"] = content.into();
            }
            responses.insert(spec.status.to_string(), response);
        }
        if self.may_be_unchanged() {
            let headers = headers(parameter::ALWAYS.into_iter().chain(["ETag"]));
            let details = "The version in `If-None-Match` is still current. The response has no body.";
            responses.insert("304".to_owned(), json!({"description": details, "headers": headers}));
        }
        for status in self.problem_statuses() {
            let reference = json!({"$ref": format!("#/components/responses/Problem{status}")});
            responses.entry(status.to_string()).or_insert(reference);
        }
        responses.into()
    }

    fn headers_of(&self, response: &ResponseSpec) -> Map<String, Value> {
        let reads_ledger = self.query.iter().any(|one| one.name == "consistency");
        let stale = reads_ledger.then_some(["Relais-Staleness-Ms", "Relais-Outdated"]).into_iter().flatten();
        let tag = (response.status == 200 && self.may_be_unchanged()).then_some("ETag");
        headers(parameter::ALWAYS.into_iter().chain(stale).chain(tag).chain(response.headers.iter().copied()))
    }

    /// Returns whether the response can be 304: for complete responses to `GET`, but not for streams.
    fn may_be_unchanged(&self) -> bool {
        let mut good = self.responses.iter().filter(|response| response.status == 200);
        self.route.method == "GET" && good.any(|response| !matches!(response.content[..], [Content::Events(_)]))
    }
}

fn headers(names: impl Iterator<Item = &'static str>) -> Map<String, Value> {
    names.map(|name| (name.to_owned(), json!({"$ref": format!("#/components/headers/{name}")}))).collect()
}

fn described(media_type: &str, content: &Content) -> (String, Value) {
    (media_type.to_owned(), json!({"schema": content.schema()}))
}

fn role(permission: Permission) -> &'static str {
    match permission {
        Permission::None => "none",
        Permission::Metrics | Permission::Read | Permission::AnyRole => "read",
        Permission::Run => "run",
        Permission::Work => "work",
        Permission::Operate => "operate",
        Permission::Submit => "submit",
        Permission::Admin => "admin",
    }
}
