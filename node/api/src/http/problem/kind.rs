//! All kinds of problems in one table, with their status, cause and remedy. The page `/v1/problems` is generated from
//! it.

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident: $slug:literal, $title:literal, $status:literal, $cause:literal, $remedy:literal;)*) => {
        /// The kind of a problem. It determines `type`, `title` and status.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum ProblemKind {
            $($(#[$doc])* $kind,)*
        }

        impl ProblemKind {
            /// All kinds, ordered by status.
            pub(crate) const ALL: &[Self] = &[$(Self::$kind),*];

            /// The last part of `type`, after `urn:relais:problem:`. It never changes.
            pub(crate) fn slug(self) -> &'static str {
                match self { $(Self::$kind => $slug,)* }
            }

            /// The `title`.
            pub(crate) fn title(self) -> &'static str {
                match self { $(Self::$kind => $title,)* }
            }

            /// The HTTP status.
            pub(crate) fn status(self) -> u16 {
                match self { $(Self::$kind => $status,)* }
            }

            /// Possible causes, for the documentation.
            pub(crate) fn cause(self) -> &'static str {
                match self { $(Self::$kind => $cause,)* }
            }

            /// The remedy, for the documentation.
            pub(crate) fn remedy(self) -> &'static str {
                match self { $(Self::$kind => $remedy,)* }
            }
        }
    };
}

kinds! {
    /// The body is not valid JSON or not complete.
    Malformed: "malformed", "malformed request body", 400,
        "The request body is empty, incomplete or not valid JSON, is nested more than 128 levels deep, or has trailing data.",
        "`detail` shows where parsing stopped. Send a JSON object. `/v1/jobs:batch` accepts an array, or one object per line.";
    /// A field of the body is invalid.
    InvalidBody: "invalid-body", "invalid request body", 400,
        "The body is valid JSON, but a field is missing, unknown or has an invalid value. `errors` lists the fields \
         with their JSON pointers. Some errors may appear only after you have fixed others.",
        "Fix the fields listed in `errors`. The API documentation lists the valid values for each field.";
    /// A query parameter, a header or the path is invalid.
    InvalidRequest: "invalid-request", "invalid request", 400,
        "A query parameter is unknown, repeated or invalid, or a header or a name in the path is invalid.",
        "See `detail` for the parameter and its valid values.";
    /// The token is missing or invalid.
    Unauthorized: "unauthorized", "valid API token required", 401,
        "The token is unknown, revoked or expired, or the request has no token. Requests from other machines always require a \
         token. Once the cluster has a token, local requests require one too.",
        "Send `Authorization: Bearer TOKEN`. To create a token, run `relais token create --role admin|submit|run|read` on the \
         machine that runs the node.";
    /// The role is too low, or `Host` or `Origin` is not allowed.
    Forbidden: "forbidden", "not allowed", 403,
        "The token's role doesn't allow this request, or the token is limited to other queues. This error also occurs if the \
         `Host` header doesn't match this node's address, or if the `Origin` header shows that the request came from another \
         site.",
        "Use a token with the role or queue access described in `detail`. Behind a proxy, forward the original `Host` header, or \
         pass the proxy's name to the node with `--advertise-http`.";
    /// No route has this path.
    NoSuchRoute: "no-such-route", "no such route", 404,
        "The API has no route with this path.",
        "Check the path against the API documentation. API paths begin with `/v1`. Put a colon before an action name, as in \
         `/v1/jobs/ID:cancel`.";
    /// The requested object does not exist.
    NotFound: "not-found", "not found", 404,
        "The job, group, queue, node, schedule, token or output in the path does not exist. Finished jobs are deleted when \
         their retention period ends.",
        "List the existing objects, for example with `GET /v1/jobs`. A job id may be shortened to its first 4 or more \
         hex digits.";
    /// The route does not support this method.
    MethodNotAllowed: "method-not-allowed", "method not allowed", 405,
        "The path exists, but does not support this method.",
        "Use one of the methods in the `Allow` header.";
    /// The client sent the request too slowly.
    TooSlow: "too-slow", "request sent too slowly", 408,
        "The request body arrived too slowly. The time limit is 10 seconds, plus 1 second for every 64 kB.",
        "Send the request again. With an `Idempotency-Key`, resubmitting never creates a duplicate job.";
    /// The current state does not allow the request.
    Conflict: "conflict", "conflict with the current state", 409,
        "The request conflicts with the current state. For example, the job is in the wrong state, a lease has expired, \
         another job has the same unique key, or the dispatcher role can't be moved. This error also occurs if a short id \
         matches several jobs (see `candidates`).",
        "Check the current state before trying again. If a lease has ended, stop working on the job: its result will not \
         be accepted.";
    /// The request is too large.
    TooLarge: "too-large", "request too large", 413,
        "The request body or a payload is too large, or a batch contains too many jobs. See `detail` for the limit.",
        "Store large data elsewhere and pass its location to the job, or split the batch.";
    /// The content type is not supported.
    UnsupportedMediaType: "unsupported-media-type", "unsupported media type", 415,
        "The `Content-Type` is not JSON, or it is NDJSON on a route that only accepts a single object.",
        "Send `Content-Type: application/json`, for example with `curl --json`. `/v1/jobs:batch` also accepts \
         `application/x-ndjson`.";
    /// The job depends on an unknown job.
    NoSuchParent: "no-such-parent", "dependency on an unknown job", 422,
        "`depends_on` refers to a job that does not exist.",
        "Submit the dependency first, or submit both jobs in one batch and refer to the dependency by its `ref`.";
    /// The idempotency key was used with another body.
    KeyReused: "key-reused", "idempotency key reused with a different body", 422,
        "This idempotency key was used for a different job within the last 24 hours.",
        "Use a new key for a new job. To get the existing job, send exactly the same body again.";
    /// An unencrypted request from another machine, which the cluster does not want.
    HttpsRequired: "https-required", "HTTPS required", 426,
        "The request is unencrypted and comes from another machine, and the cluster's `plain_http` setting is `refuse`.",
        "Use HTTPS at the same address. The node's certificate is signed either by the cluster's CA, which `relais cluster ca` \
         prints, or by another CA that an admin configured.";
    /// Too many requests with invalid tokens.
    TooManyGuesses: "too-many-guesses", "too many invalid tokens", 429,
        "Too many requests from this address had an invalid token. Requests with a valid token still work.",
        "Fix the token, then wait for the number of seconds in `Retry-After`.";
    /// The node protects the provider of sign-on.
    TooManyLogins: "too-many-logins", "too many logins", 429,
        "There were too many sign-in attempts in a short time. The node limits how often it contacts the identity provider. \
         Tokens and existing logins still work.",
        "Wait for the number of seconds in `Retry-After`, then sign in again.";
    /// A bug or an unexpected condition in the node.
    Internal: "internal", "internal error", 500,
        "The node encountered an unexpected internal error.",
        "Check the node's log, and include both the log and `detail` when you report the error.";
    /// There is no dispatcher.
    NoDispatcher: "no-dispatcher", "no dispatcher", 503,
        "There is no dispatcher, or this node can't reach it. A failover takes less than a second, provided that a \
         majority of voters are available. If you requested a change, it may or may not have taken effect.",
        "Wait for the number of seconds in `Retry-After`, then send the request again, using the same `Idempotency-Key` if you \
         are submitting a job. To read this node's local data, add `?consistency=local`. If the problem persists, run `relais \
         cluster status`.";
    /// The node can't serve the request at the moment.
    NotReady: "not-ready", "not ready", 503,
        "This node is starting, is lagging behind the rest of the cluster, or is receiving too many large requests. This error \
         also occurs if the request requires a journal and this node doesn't have one.",
        "Try again in a moment, or use another node. `/readyz?verbose` shows the state of each component.";
    /// The requested output is on an unreachable node.
    OutOfReach: "out-of-reach", "node unreachable", 503,
        "The output is stored on a node that can't be reached.",
        "Try again when that node is back online. The last 4 KiB of output are available in the job's `attempts`.";
    /// The provider of sign-on can't be used.
    ProviderFailed: "provider-failed", "sign-on is not available", 503,
        "The OpenID Connect provider isn't responding, or doesn't match the sign-on settings. Tokens and existing \
         logins still work.",
        "Try again later. If the problem persists, ask an admin to compare `relais sign-on show` with the provider's \
         configuration.";
    /// Too many voters are low on disk space.
    DiskFull: "disk-full", "disk full", 507,
        "Too many voters are low on disk space, so the cluster isn't accepting new work. If their disks are almost full, the \
         cluster rejects all changes.",
        "Find the affected nodes with `GET /v1/nodes`. Free up disk space or delete finished jobs, then send the request \
         again. The original request may or may not have taken effect.";
}
