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
        "The request body is empty, incomplete, not valid JSON, nested deeper than 128 levels, or has data after its \
         end.",
        "Read `detail`; it says where parsing stopped. Send a JSON object. `/v1/jobs:batch` takes an array or one \
         object per line.";
    /// A field of the body is invalid.
    InvalidBody: "invalid-body", "invalid request body", 400,
        "The body is valid JSON, but a field is missing, unknown or has an invalid value. `errors` lists the fields \
         with their JSON pointers. Some errors may appear only after you have fixed others.",
        "Correct the fields in `errors`. The API documentation lists the valid values of each field.";
    /// A query parameter, a header or the path is invalid.
    InvalidRequest: "invalid-request", "invalid request", 400,
        "A query parameter is unknown, repeated or has an invalid value; or a header or a name in the path is invalid.",
        "Read `detail`; it names the parameter and its valid values.";
    /// The token is missing or invalid.
    Unauthorized: "unauthorized", "valid API token required", 401,
        "The request has no API token, but the cluster has tokens or the request comes from another machine; or the \
         token is unknown, revoked or expired.",
        "Send `Authorization: Bearer TOKEN`. To create a token, run `relais token create --role admin|submit|run|read` on \
         the machine of the node.";
    /// The role is too low, or `Host` or `Origin` is not allowed.
    Forbidden: "forbidden", "not allowed", 403,
        "The role of the token does not allow this request, or the token is limited to other queues; or the `Host` \
         header is not a name of this node; or the `Origin` header shows that a page of another site sent the request.",
        "Use a token with the role or for the queue that `detail` names. Behind a proxy, forward the original `Host` \
         header, or add the proxy's name to the node with `--advertise-http`.";
    /// No route has this path.
    NoSuchRoute: "no-such-route", "no such route", 404,
        "The API has no route with this path.",
        "Check the path against the API documentation. API paths begin with `/v1`. Actions follow a colon: \
         `/v1/jobs/ID:cancel`.";
    /// The requested object does not exist.
    NotFound: "not-found", "not found", 404,
        "The job, group, queue, node, schedule, token or output in the path does not exist. Ended jobs are deleted \
         after the retention time.",
        "List the existing objects, for example with `GET /v1/jobs`. A job id may be shortened to its first 4 or more \
         hex digits.";
    /// The route does not support this method.
    MethodNotAllowed: "method-not-allowed", "method not allowed", 405,
        "The path exists, but does not support this method.",
        "Use one of the methods in the `Allow` header.";
    /// The client sent the request too slowly.
    TooSlow: "too-slow", "request sent too slowly", 408,
        "The request body arrived too slowly: it may take 10 s, and 1 s more for every 64 kB.",
        "Send the request again. With an `Idempotency-Key`, a submit never creates a second job.";
    /// The current state does not allow the request.
    Conflict: "conflict", "conflict with the current state", 409,
        "The current state does not allow the request. For example: the job has already ended, or has not ended yet; a \
         lease has expired; another job has the unique key; a short id matches several jobs (see `candidates`); or the \
         dispatcher role can't be moved.",
        "Read the current state and decide again. If a lease has ended, stop working on the job: its result will not \
         be accepted.";
    /// The request is too large.
    TooLarge: "too-large", "request too large", 413,
        "The body, a payload or the number of jobs in a batch exceeds the limit in `detail`.",
        "Store large data elsewhere and put its location into the job, or split the batch.";
    /// The content type is not supported.
    UnsupportedMediaType: "unsupported-media-type", "unsupported media type", 415,
        "The `Content-Type` is not JSON, or it is NDJSON on a route that takes a single object.",
        "Send `Content-Type: application/json`, for example with `curl --json`. `/v1/jobs:batch` also takes \
         `application/x-ndjson`.";
    /// The job depends on an unknown job.
    NoSuchParent: "no-such-parent", "dependency on an unknown job", 422,
        "`depends_on` names a job that does not exist.",
        "Submit that job first, or submit both in one batch and refer to it by its `ref`.";
    /// The idempotency key was used with another body.
    KeyReused: "key-reused", "idempotency key reused with a different body", 422,
        "This idempotency key was used for a different job within the last 24 hours.",
        "Use a new key for a new job. To get the existing job, send exactly the same body again.";
    /// An unencrypted request from another machine, which the cluster does not want.
    HttpsRequired: "https-required", "HTTPS required", 426,
        "The request is unencrypted and comes from another machine, and the setting `plain_http` of the cluster is \
         `refuse`.",
        "Use HTTPS at the same address. The node's certificate is signed by the cluster's certificate authority, \
         which `relais cluster ca` prints, or by the one that the operator has chosen.";
    /// Too many requests with invalid tokens.
    TooManyGuesses: "too-many-guesses", "too many invalid tokens", 429,
        "Too many requests from this address had an invalid token. Requests with a valid token still work.",
        "Correct the token, then wait for the number of seconds in `Retry-After`.";
    /// The node protects the provider of sign-on.
    TooManyLogins: "too-many-logins", "too many logins", 429,
        "The node limits the requests that it sends to the provider of sign-on. Tokens and open logins still work.",
        "Wait for the number of seconds in `Retry-After`, then sign in again.";
    /// A bug or an unexpected condition in the node.
    Internal: "internal", "internal error", 500,
        "The node found an unexpected internal error.",
        "Check the log of the node, and report the error with the log and `detail`.";
    /// There is no dispatcher.
    NoDispatcher: "no-dispatcher", "no dispatcher", 503,
        "There is no dispatcher, or this node can't reach it. A failover takes less than a second, but without a \
         majority of voters there is no dispatcher. A change may or may not have been carried out.",
        "Send the request again after `Retry-After`, and a submit with the same `Idempotency-Key`. To read this node's \
         own data, add `?consistency=local`. If the problem persists, run `relais cluster status`.";
    /// The node can't serve the request at the moment.
    NotReady: "not-ready", "not ready", 503,
        "This node is starting, is behind the rest of the cluster, or is receiving too many large requests; or the \
         request needs a journal, which this node does not have.",
        "Try again in a moment, or use another node. `/readyz?verbose` shows the state of each component.";
    /// The requested output is on an unreachable node.
    OutOfReach: "out-of-reach", "node unreachable", 503,
        "The output is stored on a node that can't be reached.",
        "Try again when that node is back. The last 4 KiB of the output are in `attempts` of the job.";
    /// The provider of sign-on can't be used.
    ProviderFailed: "provider-failed", "sign-on is not available", 503,
        "The OpenID Connect provider does not answer, or does not match the settings. Tokens and open logins still work.",
        "Try again later. If the problem persists, an admin should compare `relais sign-on show` with the provider.";
    /// Too many voters are low on disk space.
    DiskFull: "disk-full", "disk full", 507,
        "Too many voters are low on disk space, so the cluster accepts no new work. If they have almost none left, it \
         accepts no changes at all.",
        "Free disk space or delete ended jobs; `GET /v1/nodes` shows the affected nodes. Then send the request again: \
         it may or may not have been carried out.";
}
