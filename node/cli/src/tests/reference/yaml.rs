//! The page of all YAML fields, from their JSON schemas.

use super::{api_schemas, table};
use relais_formats::channel::ChannelFields;
use relais_formats::{ConnectionFields, Record};
use serde_json::{Map, Value};

/// One table of the page.
struct Section {
    title: &'static str,
    /// Its record: the name of a schema, and then the names of the fields that lead to it.
    path: &'static [&'static str],
    introduction: &'static str,
}

const SECTIONS: [Section; 19] = [
    Section {
        title: "Workflow",
        path: &["WorkflowSpec"],
        introduction: "A document that begins with `workflow: NAME`. See [Workflows](workflows.md).",
    },
    Section { title: "Triggers", path: &["WorkflowSpec", "on"], introduction: "See [Triggers](triggers.md)." },
    Section {
        title: "Step",
        path: &["StepSpec"],
        introduction: "A step also takes the fields of a [job](#job), except `kind`, `payload`, `depends_on`, `ref`, `on_complete`, \
                       `idempotency_key` and `debounce`. With `run` or `command`, it takes those of a [program](#program), too.",
    },
    Section {
        title: "Job",
        path: &["JobSpec"],
        introduction: "The `job` of a schedule, a file for `relais submit -f`, or the body of `POST /v1/jobs`. See [Jobs](jobs.md).",
    },
    Section {
        title: "Program",
        path: &["ExecPayload"],
        introduction: "The payload of the kind `exec`. See [Processes](processes.md) and [Containers](containers.md).",
    },
    Section {
        title: "HTTP request",
        path: &["HttpPayload"],
        introduction: "The field `http` of a step, and the payload of that kind. See [HTTP jobs](jobs.md#http-jobs).",
    },
    Section {
        title: "SQL",
        path: &["SqlPayload"],
        introduction: "The field `sql` of a step, and the payload of that kind. See [SQL](sql.md).",
    },
    Section {
        title: "Copy",
        path: &["CopyPayload"],
        introduction: "The field `copy` of a step, and the payload of that kind. See [Copies](copies.md) and [Tables](tables.md).",
    },
    Section { title: "Source of a copy", path: &["CopyPayload", "from"], introduction: "The field `from`." },
    Section { title: "Target of a copy", path: &["CopyPayload", "to"], introduction: "The field `to`." },
    Section { title: "Retry", path: &["RetrySpec"], introduction: "See [Retries](jobs.md#retries)." },
    Section { title: "Requirements", path: &["RequiresSpec"], introduction: "See [Placement](queues.md#placement)." },
    Section { title: "Alert rule", path: &["AlertSpec"], introduction: "See [Rules](alerts.md#rules)." },
    Section {
        title: "Schedule",
        path: &["ScheduleSpec"],
        introduction: "A document that begins with `schedule: NAME`. It has either `cron` or `every`. See [Schedules](schedules.md).",
    },
    Section {
        title: "Service",
        path: &["ServiceSpec"],
        introduction: "A document that begins with `service: NAME`. See [Services](services.md).",
    },
    Section {
        title: "Queue",
        path: &["QueueSpec"],
        introduction: "A document that begins with `queue: NAME`. See [Queues](queues.md).",
    },
    Section {
        title: "Connection",
        path: &["Connection"],
        introduction: "A document that begins with `connection: NAME`. [Connections](connections.md) says which fields each type takes.",
    },
    Section {
        title: "Channel",
        path: &["Channel"],
        introduction: "A document that begins with `channel: NAME`. [Channels](channels.md) says which fields each type takes.",
    },
    Section {
        title: "Project",
        path: &["Project"],
        introduction: "The file `relais.yaml`. See [Projects](projects.md).",
    },
];

/// The schemas whose name says more than their form.
const PLAIN_NAMES: [(&str, &str); 7] = [
    ("Duration", "duration"),
    ("Time", "time"),
    ("Size", "size"),
    ("Cron", "cron expression"),
    ("TextOrSecret", "text or secret"),
    ("Payload", "JSON"),
    ("FileSpec", "[path](project-files.md#choose-the-files); in JSON a [map](processes.md#files)"),
];

pub(super) fn page() -> String {
    let schemas = Schemas::load();
    let mut text = String::new();

    for section in &SECTIONS {
        let mut rows = Vec::new();
        for (name, field) in schemas.own_fields(section) {
            let is_required = is_required(schemas.record_of(section), name);
            schemas.add_rows(name, field, is_required, &mut rows);
        }
        text += &format!("\n## {}\n\n{}\n", section.title, section.introduction);
        text += &table(["field", "value", "meaning"], &rows);
    }
    text
}

struct Schemas(Value);

impl Schemas {
    fn load() -> Self {
        let mut schemas = api_schemas();
        schemas["Project"] = crate::automation::project::schema::project_file();
        // The API describes only the fields that all types share.
        schemas["Connection"] = ConnectionFields::describe().definition(&mut Map::new());
        schemas["Channel"] = ChannelFields::describe().definition(&mut Map::new());
        Self(schemas)
    }

    fn record_of(&self, section: &Section) -> &Value {
        section.path[1..].iter().fold(&self.0[section.path[0]], |record, name| &record["properties"][name])
    }

    /// Returns the fields of a section. A step leaves out those that it shares with jobs and programs.
    fn own_fields(&self, section: &Section) -> impl Iterator<Item = (&String, &Value)> {
        let is_step = section.path == ["StepSpec"];
        let is_shared = |name: &str, field: &Value| {
            name != "command"
                && ["JobSpec", "ExecPayload"].iter().any(|other| self.0[other]["properties"][name] == *field)
        };
        fields(self.record_of(section)).filter(move |(name, field)| !(is_step && is_shared(name, field)))
    }

    /// Adds the row of a field, and those of its members unless another table has them.
    fn add_rows(&self, path: &str, field: &Value, is_required: bool, rows: &mut Vec<[String; 3]>) {
        let mut meaning = self.description(field).unwrap_or_else(|| panic!("`{path}` has no description")).to_owned();
        if let Some(default) = field.get("default") {
            meaning += &format!(" The default is `{}`.", unquoted(default));
        }
        if is_required {
            meaning += " Required.";
        }

        // Two forms of a value can have the same member, such as `wait.timeout`.
        if !rows.iter().any(|[known, ..]| known.trim_matches('`') == path) {
            rows.push([format!("`{path}`"), self.form(field), meaning]);
        }
        // The members of `defaults` are those of a step.
        if path != "defaults" {
            self.add_members(path, field, rows);
        }
    }

    fn add_members(&self, path: &str, field: &Value, rows: &mut Vec<[String; 3]>) {
        let choices = self.choices(field);
        let has_one_record = choices.iter().filter(|choice| choice.get("properties").is_some()).count() == 1;

        for choice in choices {
            if self.section_with(choice).is_some() || self.plain_name(choice).is_some() {
                continue;
            }
            for (name, member) in fields(choice) {
                self.add_rows(&format!("{path}.{name}"), member, has_one_record && is_required(choice, name), rows);
            }
            if let Some(item) = choice.get("items") {
                self.add_members(&format!("{path}[]"), item, rows);
            }
            if let Some(value) = choice.get("additionalProperties") {
                self.add_members(&format!("{path}.NAME"), value, rows);
            }
        }
    }

    /// Returns the forms that a value can have, with references resolved, and without `null`.
    fn choices<'a>(&'a self, schema: &'a Value) -> Vec<&'a Value> {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.choices(self.referenced(reference));
        }
        match schema.get("anyOf").or(schema.get("oneOf")) {
            Some(Value::Array(choices)) if self.plain_name(schema).is_none() => {
                choices.iter().flat_map(|choice| self.choices(choice)).collect()
            }
            _ if schema["type"] == "null" => Vec::new(),
            _ => vec![schema],
        }
    }

    fn referenced(&self, reference: &str) -> &Value {
        &self.0[reference.rsplit('/').next().expect("a name")]
    }

    fn section_with(&self, record: &Value) -> Option<&'static Section> {
        SECTIONS.iter().find(|section| std::ptr::eq(self.record_of(section), record))
    }

    fn plain_name(&self, schema: &Value) -> Option<&'static str> {
        PLAIN_NAMES.iter().find(|(name, _)| std::ptr::eq(&self.0[name], schema)).map(|(_, plain)| *plain)
    }

    /// Returns the sentence of a field, or else that of its type.
    fn description<'a>(&'a self, field: &'a Value) -> Option<&'a str> {
        let of_type = || self.description(self.referenced(field["$ref"].as_str()?));
        let of_choice = || field["oneOf"].as_array()?.iter().find_map(|choice| self.description(choice));
        field["description"].as_str().or_else(of_type).or_else(of_choice)
    }

    /// Says in a few words what a value looks like.
    fn form(&self, schema: &Value) -> String {
        let mut forms: Vec<String> = Vec::new();
        for form in self.choices(schema).into_iter().flat_map(|choice| self.forms_of_choice(choice)) {
            if !forms.contains(&form) {
                forms.push(form);
            }
        }
        if forms.is_empty() { "JSON".to_owned() } else { forms.join(", ") }
    }

    fn forms_of_choice(&self, choice: &Value) -> Vec<String> {
        if let Some(section) = self.section_with(choice) {
            return vec![format!("[{}](#{})", section.title, section.title.to_lowercase().replace(' ', "-"))];
        }
        if let Some(name) = self.plain_name(choice) {
            return vec![name.to_owned()];
        }
        if let Some(words) = choice["enum"].as_array() {
            return words.iter().filter(|word| !word.is_null()).map(|word| format!("`{}`", unquoted(word))).collect();
        }

        let types = choice["type"].as_array().map_or(std::slice::from_ref(&choice["type"]), Vec::as_slice);
        if types.iter().any(|name| name == "object") && types.iter().any(|name| name == "array") {
            return vec!["JSON".to_owned()];
        }
        types.iter().filter_map(|name| self.form_of_type(name.as_str()?, choice)).collect()
    }

    fn form_of_type(&self, name: &str, schema: &Value) -> Option<String> {
        let range = schema.get("minimum").zip(schema.get("maximum"));
        let values = schema.get("additionalProperties").filter(|values| values.get("$ref").is_some());

        Some(match (name, range, values) {
            ("null", ..) => return None,
            ("string", ..) => "text".to_owned(),
            ("integer" | "number", Some((least, most)), _) => format!("{least} to {most}"),
            ("array", ..) => format!("list ({})", self.form(&schema["items"])),
            ("object", _, Some(values)) if self.form(values) != "map" => format!("map ({})", self.form(values)),
            ("object", ..) => "map".to_owned(),
            (other, ..) => other.to_owned(),
        })
    }
}

fn fields(record: &Value) -> impl Iterator<Item = (&String, &Value)> {
    record["properties"].as_object().into_iter().flatten()
}

fn is_required(record: &Value, name: &str) -> bool {
    record["required"].as_array().is_some_and(|names| names.iter().any(|required| required == name))
}

fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
