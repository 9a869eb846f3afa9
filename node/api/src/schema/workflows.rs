//! The schemas of a workflow's definition. `relais schema` gives them to editors.

use relais_spec::schema::one_of;
use relais_spec::schemas;
use serde_json::{Value, json};

fn named(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn described(kind: &str, description: &str) -> Value {
    json!({"type": kind, "description": description})
}

fn closed(description: &str, properties: Value) -> Value {
    json!({"type": "object", "description": description, "additionalProperties": false, "properties": properties})
}

fn by_name(schema: &str) -> Value {
    json!({"type": "object", "propertyNames": {"type": "string", "pattern": "^[a-z][a-z0-9_]{0,63}$"}, "additionalProperties": named(schema)})
}

/// The fields that a step and the defaults have.
fn of_job() -> Value {
    let text = json!({"type": "string"});
    let mut fields = json!({
        "share": text, "name": text, "cwd": text, "user": text, "umask": text,
        "env": described("object", "Variables: texts, or `{secret: NAME}`."),
        "shell": one_of("The program for `run`. Only `bash` notices a failure before a pipe.", &["bash", "sh", "python"]),
        "stdin": named("TextOrSecret"),
        "background": {"type": "string", "enum": ["kill", "keep"]},
        "files": {"type": "array", "description": "In a file, also the paths of files and folders beside it.",
            "items": {"anyOf": [text, named("FileSpec")]}},
    });
    let schemas = [
        ("image", "Image"),
        ("mounts", "Mounts"),
        ("shm_size", "Size"),
        ("queue", "QueueName"),
        ("labels", "Labels"),
        ("metadata", "Anything"),
        ("priority", "Priority"),
        ("delay", "Duration"),
        ("run_at", "Time"),
        ("expires_at", "Time"),
        ("timeout", "Duration"),
        ("grace", "Duration"),
        ("retry", "RetrySpec"),
        ("on_disconnect", "OnDisconnect"),
        ("unique", "UniqueSpec"),
        ("concurrency", "ConcurrencySpec"),
        ("requires", "RequiresSpec"),
        ("placement", "Placement"),
        ("notify", "NotifySpec"),
        ("array", "ArraySpec"),
    ];
    schemas.into_iter().for_each(|(field, schema)| fields[field] = named(schema));
    fields
}

fn sql() -> Value {
    let fields = json!({
        "connection": described("string", "The database."),
        "query": described("string", "The statements. `:name` stands for a value of `params`."),
        "file": described("string", "In place of `query`: a file beside the YAML file."),
        "params": described("object", "The values to bind."),
        "expect": named("AnyValue"),
        "max_rows": described("integer", "More rows are an error."),
        "transaction": described("boolean", "Whether all statements run in one transaction; by default they do."),
    });
    closed("SQL for PostgreSQL, MySQL or SQLite.", fields)
}

fn message() -> Value {
    let names = json!([{"type": "string"}, {"type": "array", "items": {"type": "string"}}]);
    let fields = json!({
        "to": {"description": "The channels.", "anyOf": names},
        "text": described("string", "Plain text."),
        "subject": described("string", "The headline."),
        "attach": {"description": "Kept files, folders or patterns. Only mail carries them.", "anyOf": names},
    });
    closed("A message to channels.", fields)
}

fn wait() -> Value {
    let file = json!({"connection": {"type": "string"}, "path": described("string", "A path, or a pattern.")});
    let fields = json!({
        "file": closed("The file to wait for.", file),
        "workflow": described("string", "The workflow whose success to wait for."),
        "time": described("string", "The time or the date of that run; by default `run.time`."),
        "shift": described("string", "Moves that time, like `-1d`."),
        "duration": {"type": ["string", "number"], "description": "How long to wait."},
        "until": described("string", "The time to wait for."),
        "every": named("Duration"),
        "quiet": named("Duration"),
        "timeout": named("Duration"),
    });
    json!({"anyOf": [{"type": ["string", "number"]}, closed("Waits without a slot.", fields)]})
}

fn child() -> Value {
    let fields =
        json!({"name": {"type": "string"}, "params": {"type": ["object", "string"]}, "timeout": named("Duration")});
    json!({"anyOf": [{"type": "string"}, closed("Starts a run of a stored workflow, and waits for it.", fields)]})
}

fn after() -> Value {
    let names = json!({"type": "array", "items": {"type": "string"}});
    let whole =
        closed("Starts it when all of these have succeeded.", json!({"workflows": names, "params": named("Anything")}));
    json!({"anyOf": [{"type": "string"}, names, whole]})
}

fn step() -> Value {
    let (text, mut fields) = (json!({"type": "string"}), of_job());
    let texts = json!({"type": "array", "items": text});
    let need = one_of("How the step must end.", &["succeeded", "failed", "finished", "not_failed", "ran"]);
    let own = json!({
        "description": text,
        "run": described("string", "A script for its `shell`, or for the program after `#!`; by default for `sh -eu`. Values reach it through `env`."),
        "command": {"type": "array", "description": "A program and its arguments.", "items": {"type": ["string", "number", "boolean"]}},
        "http": described("object", "The payload of an `http` job."),
        "copy": described("object", "The payload of a `copy` job."),
        "sql": sql(),
        "message": message(),
        "wait": wait(),
        "workflow": child(),
        "task": {"type": ["string", "object"], "description": "The name of a task; or `name`, `args` and `kwargs`; or any other payload for an external worker."},
        "approval": closed("A question that a person answers.", json!({"text": text, "by": texts, "exclude_starter": {"type": "boolean"}, "timeout": named("Duration")})),
        "needs": {"description": "The steps that come before it.", "anyOf": [text, texts, {"type": "object", "additionalProperties": need}]},
        "if": {"type": ["string", "boolean"], "description": "An expression. If it is false, the step is skipped."},
        "for_each": {"description": "A list. The step has a job for each `item`.", "anyOf": [text, {"type": "array", "items": named("AnyValue")}]},
        "parallel": {"type": "integer", "minimum": 1, "description": "How many items run at a time."},
        "max_failures": {"type": "integer", "minimum": 0, "description": "How many items may fail."},
        "without_approval": described("boolean", "The step is meant to start also if an approval before it is not given."),
        "allow_failure": described("boolean", "The run can succeed although this step fails."),
        "alert": named("AlertSpec"),
        "keep": {"type": "array", "items": text, "description": "The files and folders that later steps find in their folders."},
    });
    own.as_object().into_iter().flatten().for_each(|(field, schema)| fields[field] = schema.clone());
    closed(
        "A step. It has exactly one of `run`, `command`, `http`, `copy`, `sql`, `task`, `approval`, `message`, `wait` and `workflow`.",
        fields,
    )
}

fn workflow() -> Value {
    let duration = named("Duration");
    let schedule = closed(
        "Its times, as those of a schedule.",
        json!({
            "cron": named("Cron"), "every": duration, "time_zone": named("TimeZone"), "missed": named("Missed"), "overlap": named("Overlap"),
            "skip_dates": {"type": "array", "items": named("SkipDate")}, "start_deadline": duration, "random_delay": duration,
            "params": named("Anything"),
        }),
    );
    let webhook = closed(
        "Signed requests to `/v1/hooks/NAME` start it.",
        json!({
            "secret": named("TextOrSecret"), "params": named("Anything"),
            "if": {"type": ["string", "boolean"], "description": "An expression on `body` and `headers`. If it is false, no run starts."},
        }),
    );
    let (text, texts) = (json!({"type": "string"}), json!({"type": "array", "items": {"type": "string"}}));
    let expect = closed(
        "Alerts if no new file has come `by` each time of a cron expression, or `within` a duration.",
        json!({
            "by": named("Cron"), "within": duration, "time_zone": named("TimeZone"),
            "skip_dates": {"type": "array", "items": named("SkipDate")},
        }),
    );
    let files = closed(
        "Each new file in this folder starts a run.",
        json!({
            "connection": text, "path": text, "include": texts, "exclude": texts,
            "modified": closed("Leaves out older files.", json!({"since": named("Time")})),
            "recursive": described("boolean", "Whether the folders in it count, too; by default they do."),
            "every": duration, "quiet": duration, "expect": expect,
            "param": described("string", "The parameter that gets the path of the file; `file` by default."),
            "params": named("Anything"),
        }),
    );
    let mut schema = closed(
        "A workflow: see the manual.",
        json!({
            "workflow": named("QueueName"),
            "description": {"type": "string"},
            "params": by_name("ParamSpec"),
            "vars": described("object", "The values of `vars.NAME`. `relais apply` adds those of relais.yaml."),
            "keep_in": {"type": ["string", "object"], "description": "The connection, and the path in it, for large kept files."},
            "on": closed("What starts it without a person.", json!({"schedule": {"anyOf": [named("Cron"), schedule]}, "webhook": webhook, "files": files, "after": after()})),
            "overlap": named("Overlap"),
            "alert": named("AlertSpec"),
            "timeout": duration,
            "result": named("AnyValue"),
            "defaults": closed("Fields for all steps that can have them.", of_job()),
            "steps": by_name("StepSpec"),
        }),
    );
    schema["required"] = json!(["steps"]);
    schema["example"] = json!({"steps": {"hello": {"run": "echo hello"}}});
    schema
}

schemas! {
    pub(crate) enum:
    WorkflowSpec = workflow();
    StepSpec = step();
    AnyValue = json!({"type": ["string", "number", "boolean", "object", "array", "null"], "description": "Any JSON value."});
    ParamSpec = closed("A parameter. Without a default, each run must give its value.", json!({
        "type": one_of("`string` by default.", &["string", "integer", "number", "boolean", "date"]),
        "description": {"type": "string"},
        "choices": {"type": "array", "items": {"type": ["string", "number", "boolean"]}},
        "default": {"type": ["string", "number", "boolean"]},
    }));
    StepState = one_of("The state of a step. An approval is `waiting`. The last four are final.",
        &["pending", "queued", "running", "retrying", "waiting", "succeeded", "failed", "cancelled", "skipped"]);
    ApplyAction = one_of("What `apply` does with an object.", &["create", "update", "delete", "unchanged"]);
}
