//! The parameters and response headers of the API.

use serde_json::{Map, Value, json};

/// A parameter in the query, the path or a header.
#[derive(Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    description: &'static str,
    schema: fn() -> Value,
}

const fn parameter(name: &'static str, description: &'static str, schema: fn() -> Value) -> Parameter {
    Parameter { name, description, schema }
}

impl Parameter {
    /// The OpenAPI parameter object.
    pub(crate) fn to_json(self, location: &str) -> Value {
        let mut object =
            json!({"name": self.name, "in": location, "description": self.description, "schema": (self.schema)()});
        if location == "path" || [PATTERN.name, KEPT_PATH.name].contains(&self.name) {
            object["required"] = true.into();
        }
        object
    }
}

fn named(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn any_text() -> Value {
    json!({"type": "string"})
}

fn switch() -> Value {
    json!({"type": "string", "enum": ["true", "false", "1", "0", ""]})
}

fn time() -> Value {
    named("Time")
}

fn duration() -> Value {
    named("Duration")
}

fn number(minimum: u64, maximum: u64) -> Value {
    json!({"type": "integer", "minimum": minimum, "maximum": maximum})
}

fn one_of(values: &[&str]) -> Value {
    json!({"type": "string", "enum": values})
}

/// The filter for jobs, in the same order as in the handler.
pub(crate) const FILTER: [Parameter; 15] = [
    parameter(
        "state",
        "Jobs in any of these states. Repeat the parameter, or separate the states with commas.",
        || json!({"type": "array", "items": named("State")}),
    ),
    parameter("queue", "Jobs in this queue.", || named("QueueName")),
    parameter(
        "label",
        "Jobs with this label, as `KEY:VALUE` or `KEY=VALUE`. Repeat the parameter to require several labels.",
        || json!({"type": "array", "items": {"type": "string", "pattern": "[:=]"}}),
    ),
    parameter("name", "Jobs whose name contains this text.", any_text),
    parameter("name_is", "Jobs with exactly this name.", || json!({"type": "string", "minLength": 1})),
    parameter(
        "submitted_by",
        "Jobs submitted by the token with this name. Use `@me` for the token that makes this request.",
        any_text,
    ),
    parameter("node", "Jobs whose latest attempt was assigned to this node.", any_text),
    parameter(
        "since",
        "Jobs that were created at this time or later. An age such as `24h` counts back from now.",
        any_text,
    ),
    parameter(
        "until",
        "Jobs that were created before this time, or that are older than an age such as `7d`.",
        any_text,
    ),
    parameter("group", "Jobs in this group.", || named("Id")),
    parameter("schedule", "Jobs created by the schedule with this name.", || named("QueueName")),
    parameter("task", "Tasks with exactly this name.", any_text),
    parameter("namespace", "External jobs in this namespace.", any_text),
    parameter("unique_key", "Jobs that currently hold this unique key.", any_text),
    parameter(
        "search",
        "Jobs that contain this text in their name, command, URL, labels (`KEY=VALUE`), task, arguments or error. Also matches \
         the start of a job id (at least 4 digits). Case-insensitive.",
        any_text,
    ),
];
pub(crate) const CURSOR: Parameter = parameter(
    "cursor",
    "The `next_cursor` of the previous page, unchanged.",
    || json!({"type": "string", "pattern": "^c[0-9a-f]{32}$"}),
);
pub(crate) const LIMIT: Parameter = parameter(
    "limit",
    "The maximum number of jobs per page.",
    || json!({"type": "integer", "minimum": 1, "maximum": 500, "default": 50}),
);
pub(crate) const FIELDS: Parameter =
    parameter("fields", "Return only `id` and these fields of each job, such as `state,name`.", any_text);
pub(crate) const SCHEDULE_LIMIT: Parameter =
    parameter("limit", "The maximum number of schedules per page; all by default.", || number(1, 10_000));
pub(crate) const NEEDS_ATTENTION: Parameter =
    parameter("needs_attention", "Omit schedules whose status is `ok`, `new` or `paused`.", switch);
pub(crate) const SCHEDULE_CURSOR: Parameter = parameter("cursor", "The `next_cursor` of the previous page.", any_text);
pub(crate) const KEPT_BY: Parameter = parameter("step", "Only this step's artifacts.", any_text);
pub(crate) const KEPT_PATH: Parameter =
    parameter("path", "The artifact's path, as shown in the list of artifacts.", any_text);
pub(crate) const CURSORS_OF: Parameter =
    parameter("workflow", "Only the cursors of the workflow or schedule with this name.", || named("QueueName"));
pub(crate) const CURSOR_QUEUE: Parameter = parameter(
    "queue",
    "The queue that owns the cursor. Required if the token can access several cursors with this name.",
    || named("QueueName"),
);
pub(crate) const QUEUE_LIMIT: Parameter = parameter(
    "limit",
    "The maximum number of queues to return. Any queue with a job that no node can run is listed first. The rest are \
     sorted by job count, highest first.",
    || number(1, 10_000),
);
pub(crate) const QUEUE_NAME: Parameter = parameter("name", "Queues whose name contains this text.", any_text);
pub(crate) const RANGE: Parameter = parameter("range", "How far back to go, at most `2d`; `1h` by default.", duration);
pub(crate) const NODE: Parameter = parameter("node", "Also return the history of the node with this name.", any_text);
pub(crate) const CONSISTENCY: Parameter = parameter(
    "consistency",
    "`linearizable` waits until the node has received every change that was acknowledged before the request. `local` immediately \
     returns the node's own data, which may be stale.",
    || json!({"type": "string", "enum": ["linearizable", "local"], "default": "linearizable"}),
);
pub(crate) const WAIT: Parameter = parameter(
    "wait",
    "How long to wait for completion, at most 10m. If the wait times out, the response contains the current state.",
    duration,
);
pub(crate) const GROUP_BY: Parameter = parameter(
    "group_by",
    "The field to group the counts by.",
    || json!({"type": "string", "enum": ["state", "queue"], "default": "state"}),
);
pub(crate) const DRY_RUN: Parameter = parameter("dry_run", "Count the matching jobs, but change nothing.", switch);
pub(crate) const WITH_IDS: Parameter = parameter("with_ids", "List the matching jobs in `ids`.", switch);
pub(crate) const ONLY_CHECK: Parameter =
    parameter("dry_run", "Validate the request without submitting anything.", switch);
pub(crate) const RUN_FILTER: [Parameter; 7] = [
    parameter("workflow", "Only the runs of this workflow.", any_text),
    parameter("state", "Only runs in these states, separated by commas.", any_text),
    parameter(
        "since",
        "Only runs whose `time` is at or after this date or timestamp. A date means the start of that day in the workflow's time \
         zone.",
        any_text,
    ),
    parameter("until", "Only runs whose `time` is before this date or timestamp.", any_text),
    parameter(
        "param",
        "Only runs with this parameter, as `NAME=VALUE`. Repeat it to require several parameters.",
        || json!({"type": "array", "items": {"type": "string", "pattern": "="}}),
    ),
    parameter("parent", "Only child runs of the run with this id.", any_text),
    parameter("parent_step", "Only child runs started by the step with this name.", any_text),
];
pub(crate) const RUN_PAGE: [Parameter; 2] =
    [parameter("limit", "The maximum number of runs per page; 50 by default.", || number(1, 200)), SCHEDULE_CURSOR];
pub(crate) const HISTORY_PAGE: [Parameter; 4] = [
    parameter("limit", "The maximum number of runs per page; 50 by default.", || number(1, 1_000)),
    SCHEDULE_CURSOR,
    parameter("without_steps", "Omit the steps.", switch),
    parameter("with_trials", "Include trial runs.", switch),
];
pub(crate) const WITHOUT_RESULTS: Parameter = parameter("without_results", "Omit the steps' results.", switch);
pub(crate) const VERSION: Parameter =
    parameter("version", "The version, as shown in a run. Defaults to the latest version.", any_text);
pub(crate) const FAILURE: Parameter = parameter(
    "failure",
    "Jobs in this failure group, as returned by `GET /v1/jobs:failures`.",
    || json!({"type": "string", "pattern": "^[0-9a-f]{16}$"}),
);
pub(crate) const FAILURE_LIMIT: Parameter =
    parameter("limit", "The maximum number of groups; 50 by default.", || number(1, 500));
pub(crate) const EXPORT: [Parameter; 2] = [
    parameter("project", "Only the objects in this project.", any_text),
    parameter("contents", "Include file contents.", switch),
];
pub(crate) const SIGNATURE: [Parameter; 3] = [
    parameter(
        "webhook-id",
        "The delivery id. If the same id is sent again within 24 hours, no new run is started.",
        any_text,
    ),
    parameter("webhook-timestamp", "When the request was signed, in Unix seconds.", any_text),
    parameter(
        "webhook-signature",
        "`v1,` followed by the base64-encoded HMAC-SHA256 of `ID.TIMESTAMP.BODY`.",
        any_text,
    ),
];
pub(crate) const ALL: Parameter =
    parameter("all", "Confirms that you want to change all jobs. Required if no filter is given.", switch);
pub(crate) const REMOVE: [Parameter; 3] = [
    parameter(
        "force",
        "Remove the node even if it is online and not drained. Its running jobs are then treated as lost.",
        switch,
    ),
    parameter("purge", "Delete the node's data. The request must be sent to that node.", switch),
    parameter("dry_run", "Check whether the node can be removed, but change nothing.", switch),
];
pub(crate) const ATOMIC: Parameter =
    parameter("atomic", "Submit either all of the jobs or none. Limited to 1,000 jobs and 1 MiB.", switch);
pub(crate) const VERBOSE: Parameter = parameter("verbose", "Show the state of each component, as JSON.", switch);
pub(crate) const STREAM: Parameter = parameter(
    "stream",
    "The output stream. `merged` contains both streams, in the order that the node received them.",
    || json!({"type": "string", "enum": ["stdout", "stderr", "merged"], "default": "merged"}),
);
pub(crate) const ATTEMPT: Parameter =
    parameter("attempt", "The attempt number. Defaults to the latest attempt.", || number(1, u64::from(u16::MAX)));
pub(crate) const OFFSET: Parameter = parameter(
    "offset",
    "The first byte to return. For `merged` output, the offset counts bytes from both streams. Can't be combined with `tail`.",
    || json!({"type": "integer", "minimum": 0}),
);
pub(crate) const TAIL: Parameter = parameter(
    "tail",
    "The number of bytes to return from the end. Can't be combined with `offset`.",
    || json!({"type": "integer", "minimum": 0}),
);
pub(crate) const TIMESTAMPS: Parameter = parameter(
    "timestamps",
    "Prefix each line of text with the time it was received. Events get a `time` field instead.",
    switch,
);
const PATTERN: Parameter =
    parameter("pattern", "The regular expression to search for, at most 1,000 bytes long.", any_text);
pub(crate) const LOG_SEARCH: [Parameter; 7] = [
    PATTERN,
    parameter("fixed", "Treat the pattern as literal text.", switch),
    parameter("ignore_case", "Match case-insensitively.", switch),
    parameter("run", "Only the steps of this run.", || named("Id")),
    parameter("workflow", "Only the steps of this workflow's runs.", any_text),
    parameter("limit", "The maximum number of lines per page; 100 by default.", || number(1, 1_000)),
    SCHEDULE_CURSOR,
];
pub(crate) const FOLLOW_LOGS: Parameter =
    parameter("follow", "Stream the output as server-sent events until the job finishes.", switch);
pub(crate) const FORMAT: Parameter = parameter(
    "format",
    "With `events`, the existing output is returned as server-sent events, which distinguish stdout from stderr. This is the \
     default with `follow`.",
    || json!({"type": "string", "enum": ["text", "events"], "default": "text"}),
);
pub(crate) const FOLLOW: Parameter = parameter(
    "follow",
    "With `false`, the stream closes once the stored events have been sent. By default, it stays open for new events.",
    switch,
);
pub(crate) const TYPES: Parameter = parameter(
    "types",
    "A comma-separated list of event types. Defaults to all types.",
    || json!({"type": "string", "pattern": "^(job|node|cluster|schedule|service)?(,(job|node|cluster|schedule|service)?)*$"}),
);
pub(crate) const JOB: Parameter = parameter("job", "Only events for this job.", || named("Id"));

pub(crate) const ALERT_FILTER: [Parameter; 3] = [
    parameter(
        "target",
        "Only alerts for this workflow, schedule, service, queue or node, such as `queue/etl`.",
        || named("AlertTarget"),
    ),
    parameter("dismissed", "List dismissed alerts instead of open ones.", switch),
    parameter("limit", "The maximum length of each list.", || number(1, crate::resources::alerts::LISTED_MAX as u64)),
];

/// The filter for entries of the audit trail.
pub(crate) const AUDIT_FILTER: [Parameter; 6] = [
    parameter("action", "Entries whose action contains this text. Case-insensitive.", any_text),
    parameter("target", "Entries whose target contains this text.", any_text),
    parameter("token", "Entries for tokens with exactly this name.", any_text),
    parameter("result", "Entries with this result.", || named("AuditResult")),
    parameter("since", "Entries at or after this time.", time),
    parameter("until", "Entries before this time.", time),
];
pub(crate) const AUDIT_CURSOR: Parameter = parameter(
    "cursor",
    "The `next_cursor` of the previous page, unchanged.",
    || json!({"type": "string", "pattern": "^a[0-9a-f]{32}$"}),
);
pub(crate) const AUDIT_LIMIT: Parameter =
    parameter("limit", "The maximum number of entries: by default 50, or all with `format=ndjson`.", || number(1, 500));
pub(crate) const AUDIT_FORMAT: Parameter = parameter(
    "format",
    "`ndjson` returns each entry as a line of JSON, without a cursor.",
    || json!({"type": "string", "enum": ["json", "ndjson"], "default": "json"}),
);

pub(crate) const IDEMPOTENCY_KEY: Parameter = parameter(
    "Idempotency-Key",
    "A key of your choice, valid for 24 hours. Requests with the same key take effect only once. For a batch, the key is \
     limited to 250 characters, and item *i* gets the key `KEY/i`.",
    || json!({"type": "string", "minLength": 1, "maxLength": 256}),
);
pub(crate) const LEASE_KEY: Parameter = parameter(
    "Idempotency-Key",
    "Use a new random key for each new request. If you don't receive a response, retry with the same key to get the \
     same leases.",
    || json!({"type": "string", "minLength": 1, "maxLength": 256}),
);
pub(crate) const PREFER: Parameter = parameter(
    "Prefer",
    "`return=minimal` returns only the job's id and state. For a single job or array, `alert=delayed` delays any failure alert \
     by ten seconds. This gives the client time to dismiss the alert if the user has already seen the failure.",
    || one_of(&["return=minimal", "alert=delayed"]),
);
pub(crate) const TRACEPARENT: Parameter = parameter(
    "traceparent",
    "W3C trace context. It is stored in each job's `metadata.traceparent`, unless the job already has that field, and is passed \
     to attempts as `TRACEPARENT`. An invalid value is ignored.",
    any_text,
);
pub(crate) const TRACESTATE: Parameter =
    parameter("tracestate", "Vendor-specific trace data, at most 512 characters.", any_text);
pub(crate) const LAST_EVENT_ID: Parameter = parameter(
    "Last-Event-ID",
    "The id of the last event that the client has seen. The stream continues after it.",
    any_text,
);

pub(crate) const IF_NONE_MATCH: Parameter = parameter(
    "If-None-Match",
    "The `ETag` of a previous response. Returns status 304 if the response hasn't changed.",
    any_text,
);
pub(crate) const REQUEST_ID: Parameter = parameter(
    "X-Request-Id",
    "A request id of your choice: 1 to 128 printable ASCII characters. It is returned in the response. An invalid id is \
     replaced with a generated one.",
    any_text,
);

/// The parameters in a path.
pub(crate) fn in_path(path: &str) -> Vec<Parameter> {
    let one = match path {
        _ if !path.contains('{') => return Vec::new(),
        _ if path.starts_with("/v1/jobs/") => {
            parameter("id", "The id of a job, or its first 4 or more hex digits if they match only one job.", any_text)
        }
        _ if path.starts_with("/v1/runs/") => {
            parameter("id", "The id of a run, or its first 4 or more hex digits if they match only one run.", any_text)
        }
        _ if path.starts_with("/v1/workflows/") || path.starts_with("/v1/hooks/") => {
            parameter("name", "The name of a workflow.", || named("QueueName"))
        }
        _ if path.starts_with("/v1/services/") => parameter("name", "The name of a service.", || named("QueueName")),
        _ if path.starts_with("/v1/cursors/") => parameter("name", "The name or label of a cursor.", any_text),
        _ if path.starts_with("/v1/alerts/") => parameter("id", "The id of an alert.", any_text),
        _ if path.starts_with("/v1/groups/") => parameter("id", "The id of a group.", || named("Id")),
        _ if path.starts_with("/v1/tokens/") => {
            parameter("id", "The id of a token.", || json!({"type": "string", "pattern": "^[0-9a-f]{16}$"}))
        }
        _ if path.starts_with("/v1/logins/") => parameter("name", "The name of a person.", any_text),
        _ if path.starts_with("/v1/leases/") => parameter("id", "The `lease_id` of the lease.", any_text),
        _ if path.starts_with("/v1/queues/") => parameter("name", "The name of a queue.", || named("QueueName")),
        _ if path.starts_with("/v1/nodes/") => parameter("name", "The name of a node.", || named("NodeName")),
        _ if path.starts_with("/v1/secrets/") => parameter("name", "The name of a secret.", || named("DefinitionName")),
        _ if path.starts_with("/v1/connections/") => {
            parameter("name", "The name of a connection.", || named("DefinitionName"))
        }
        _ if path.starts_with("/v1/channels/") => {
            parameter("name", "The name of a channel.", || named("DefinitionName"))
        }
        // The name of a schedule has the same format as the name of a queue.
        _ => parameter("name", "The name of a schedule.", || named("QueueName")),
    };
    vec![one]
}

/// The headers of all responses.
pub(crate) const ALWAYS: [&str; 5] =
    ["Relais-Generation", "Relais-Epoch", "Relais-Node", "Relais-Dispatcher", "X-Request-Id"];

/// The definitions of all response headers.
pub(crate) fn headers() -> Map<String, Value> {
    let header = |description: &str, schema: Value| json!({"description": description, "schema": schema});
    let count = || json!({"type": "integer", "minimum": 0});
    let rows = [
        ("Relais-Generation", header("The cluster's current generation.", count())),
        ("Relais-Epoch", header("The highest epoch that the node has seen.", count())),
        ("Relais-Node", header("The node that sent the response.", any_text())),
        ("Relais-Dispatcher", header("The current dispatcher, or `none` if the node doesn't know of one.", any_text())),
        (
            "Relais-Staleness-Ms",
            header(
                "The maximum age of the data in ms. Only present if the node did not confirm with the dispatcher that \
                 its data is current.",
                count(),
            ),
        ),
        (
            "Relais-Outdated",
            header(
                "Present if the node can't reach a dispatcher, so its data is stale. Jobs shown as running may have finished.",
                json!({"type": "boolean"}),
            ),
        ),
        ("Relais-Attempt", header("The attempt number that the output belongs to.", count())),
        ("Relais-Output-Total", header("The total length of the output in bytes.", count())),
        (
            "Relais-Output-Dropped",
            header("The number of requested bytes that are no longer stored. Omitted if unknown.", count()),
        ),
        (
            "Relais-Output-Truncated",
            header("`true` if part of the output was dropped because it was too long.", one_of(&["true", "false"])),
        ),
        (
            "Relais-Output-Copy",
            header(
                "The node that supplied a copy of the output. Only present if the node that ran the attempt is unreachable or \
                 has deleted the output.",
                any_text(),
            ),
        ),
        ("X-Request-Id", header("The request id, either supplied by the client or generated.", any_text())),
        ("ETag", header("The version of the response, for `If-None-Match`.", any_text())),
        ("Location", header("The URL of the created object.", json!({"type": "string", "format": "uri-reference"}))),
        ("Retry-After", header("The number of seconds to wait before trying again.", count())),
        ("WWW-Authenticate", header("How to authenticate.", any_text())),
    ];
    rows.into_iter().map(|(name, header)| (name.to_owned(), header)).collect()
}
