//! Finds text in a payload that looks like a placeholder, but that nothing will expand.
//!
//! The job still succeeds with such text. With `{{ run.date }}` in a path, every night overwrites the same file, and with `$HOME` in
//! `env`, a backup is deleted along with the job's temporary directory.

use super::code::code_positions;
use crate::FieldError;
use crate::json::{Json, escaped};
use relais_protocol::access::document::SecretRef;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;

/// The names that an expression of a workflow can start with.
const EXPRESSION_ROOTS: [&str; 6] = ["run", "params", "steps", "vars", "item", "index"];
/// Only a copy expands these.
const COPY_PLACEHOLDERS: [&str; 5] = ["{date}", "{year}", "{month}", "{day}", "{time}"];
/// These fields contain code or patterns, in which `$` and braces have other meanings.
const CODE_FIELDS: [&str; 4] = ["stdin", "query", "include", "exclude"];
const ERRORS_MAX: usize = 20;

/// Where a payload is defined, which decides the right spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A step of a workflow, which has expressions.
    Step,
    /// A schedule or a service.
    Definition,
}

enum Placeholder<'a> {
    /// `{{ run.date }}`, without its braces.
    Template(&'a str),
    /// `${{ run.date }}` outside a workflow.
    Expression,
    /// `$HOME` or `${HOME}`, with only its name.
    Variable(&'a str),
    /// `{date}` outside a copy.
    OfCopy(&'static str),
}

/// Returns an error for each such string. `without_expressions` removes the parts of a string that will be expanded. The
/// pointers start with `/payload`.
pub fn errors(
    kind: Option<JobKind>,
    payload: &Json,
    origin: Origin,
    without_expressions: &dyn Fn(&str) -> String,
) -> Vec<FieldError> {
    let mut search = Search { is_copy: kind == Some(JobKind::Copy), origin, without_expressions, found: Vec::new() };
    // A task's arguments are the application's data. Like code, they may contain templates for other programs.
    let is_opaque = origin == Origin::Definition && kind == Some(JobKind::External);
    search.visit(payload, "/payload", is_opaque);

    let body = (kind == Some(JobKind::Http)).then(|| payload.get("body"));
    search.found.extend(body.and_then(secret_in_body));
    search.found
}

/// Checks the job of a schedule or a service.
pub(crate) fn check_definition(job: &JobSpec) -> Vec<FieldError> {
    // A payload that passed its checks can be parsed.
    let payload = Json::parse(&job.payload).unwrap_or_default();
    errors(Some(job.kind()), &payload, Origin::Definition, &str::to_owned)
}

/// Returns whether a value in a schedule's `env` would be rejected.
#[must_use]
pub fn is_placeholder(value: &str) -> bool {
    let without_expressions = &str::to_owned;
    let search = Search { is_copy: false, origin: Origin::Definition, without_expressions, found: Vec::new() };
    search.find(value, false).is_some()
}

/// A request's body is sent as it is written.
pub(super) fn secret_in_body(body: Json) -> Option<FieldError> {
    fn has_reference(value: Json) -> bool {
        SecretRef::parse(value.text()).is_some()
            || value.items().any(has_reference)
            || value.members().any(|(_, member)| has_reference(member))
    }

    let detail = "contains {\"secret\": …}, which would be sent as literal text, because secrets only work in `headers` and \
        `url`. If the server expects this text, write the body as a string";
    has_reference(body).then(|| FieldError { pointer: "/payload/body".to_owned(), detail: detail.to_owned() })
}

struct Search<'a> {
    is_copy: bool,
    origin: Origin,
    without_expressions: &'a dyn Fn(&str) -> String,
    found: Vec<FieldError>,
}

impl Search<'_> {
    fn visit(&mut self, value: &Json, pointer: &str, is_code: bool) {
        if self.found.len() == ERRORS_MAX || !value.text().contains(['$', '{']) {
            return;
        }
        if let Some(text) = value.as_str() {
            let text = (self.without_expressions)(&text);
            let detail = self.find(&text, is_code).map(|found| self.explain(&found, is_code));
            self.found.extend(detail.map(|detail| FieldError { pointer: pointer.to_owned(), detail }));
        }

        let code_arguments = if pointer == "/payload/command" { code_arguments(value) } else { Vec::new() };
        for (position, item) in value.items().enumerate() {
            self.visit(&item, &format!("{pointer}/{position}"), is_code || code_arguments.get(position) == Some(&true));
        }
        for (name, member) in value.members() {
            let pointer = format!("{pointer}/{}", escaped(&format!("{name:.300}")));
            self.visit(&member, &pointer, is_code || CODE_FIELDS.contains(&&*name));
        }
    }

    fn find<'t>(&self, text: &'t str, is_code: bool) -> Option<Placeholder<'t>> {
        let has_expression = !is_code || templates(text).any(is_expression);
        if self.origin == Origin::Definition && text.contains("${{") && has_expression {
            return Some(Placeholder::Expression);
        }

        // Code may contain templates for other programs, so only Relais's own names are suspicious there.
        let template = templates(text).find(|inner| !is_code || is_expression(inner));
        if template.is_some() || is_code {
            return template.map(Placeholder::Template);
        }

        let of_copy = COPY_PLACEHOLDERS.into_iter().find(|name| !self.is_copy && text.contains(name));
        variable(text).map(Placeholder::Variable).or(of_copy.map(Placeholder::OfCopy))
    }

    fn explain(&self, placeholder: &Placeholder<'_>, is_code: bool) -> String {
        let date = match self.origin {
            _ if is_code && !self.is_copy => "`$RELAIS_DATE` in a shell script",
            Origin::Step => "`${{ run.date }}`",
            Origin::Definition if self.is_copy => "`{date}`",
            Origin::Definition => "`$RELAIS_DATE` in a shell script",
        };
        let (text, advice) = match (placeholder, self.origin) {
            (Placeholder::Template(inner), Origin::Step) => {
                let expression = if is_expression(inner) { inner } else { "params.NAME" };
                let place = if is_code { " in `env` or `params`, and use that value here" } else { "" };
                (format!("{{{{ {inner:.60} }}}}"), format!("write `${{{{ {expression:.60} }}}}`{place}"))
            }
            (Placeholder::Template(inner), Origin::Definition) => (
                format!("{{{{ {inner:.60} }}}}"),
                format!("only workflows support expressions; for the date, use {date}"),
            ),
            (Placeholder::Expression, _) => {
                ("${{ … }}".to_owned(), format!("only workflows support expressions; for the date, use {date}"))
            }
            (Placeholder::Variable("RELAIS_DATE"), _) => ("$RELAIS_DATE".to_owned(), format!("use {date}")),
            (Placeholder::Variable(name), _) => (
                format!("${name:.60}"),
                "variables are only expanded by a shell, so use the literal value or move the variable into a script"
                    .to_owned(),
            ),
            (Placeholder::OfCopy(name), _) => {
                ((*name).to_owned(), format!("this placeholder only works in a copy's paths; for the date, use {date}"))
            }
        };

        let way_out = match self.origin {
            Origin::Step if !is_code => format!(". To keep the text as it is, write `${{{{ '{text}' }}}}`"),
            Origin::Definition if !is_code => {
                ". To keep the text as it is, quote it in a script, or use a workflow, which can escape it".to_owned()
            }
            Origin::Step | Origin::Definition => String::new(),
        };
        format!("`{text}` won't be expanded; {advice}{way_out}")
    }
}

/// Returns for each argument whether it is a script. The program's own name isn't one.
fn code_arguments(command: &Json) -> Vec<bool> {
    let words: Vec<String> = command.items().map(|word| word.as_str().unwrap_or_default().into_owned()).collect();
    let mut is_code = code_positions(&words);
    is_code[0] = false;
    is_code
}

/// Returns the text between each `{{` and `}}` that starts with a name. Docker's and Helm's `{{.Id}}` are left alone.
fn templates(text: &str) -> impl Iterator<Item = &str> {
    let inner_texts = text.split("{{").skip(1).filter_map(|rest| Some(rest.split_once("}}")?.0.trim()));
    let is_go_template = inner_texts.clone().any(|inner| inner.starts_with('.') || inner.contains(" ."));
    inner_texts.filter(move |inner| !is_go_template && inner.starts_with(|c: char| c.is_ascii_alphabetic()))
}

fn is_expression(inner: &str) -> bool {
    let root = inner.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default();
    EXPRESSION_ROOTS.contains(&root)
}

/// Returns the name of the first variable. A `$` in the middle of a word is more likely to be part of a password.
fn variable(text: &str) -> Option<&str> {
    text.match_indices('$').find_map(|(at, _)| {
        let after = &text[at + 1..];
        let is_braced = after.starts_with('{');
        let from_name = after.trim_start_matches('{');
        let rest = from_name.trim_start_matches(|c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
        let name = &from_name[..from_name.len() - rest.len()];

        let starts_word = !text[..at].ends_with(char::is_alphanumeric);
        let ends_word = !rest.starts_with(|c: char| c.is_alphanumeric() || c == '$');
        let is_name = name.len() > 1 && name.starts_with(|c: char| c.is_ascii_uppercase());
        (is_name && ends_word && (is_braced || starts_word)).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn found(kind: JobKind, payload: &Value) -> Vec<String> {
        let all = errors(Some(kind), &Json::of(payload), Origin::Definition, &str::to_owned);
        all.into_iter().map(|warning| format!("{} {}", warning.pointer, warning.detail)).collect()
    }

    #[test]
    fn placeholders_outside_scripts_get_the_right_spelling() {
        for (kind, payload, expected) in [
            (JobKind::Exec, json!({"env": {"TO": "$HOME/backups"}}), "/payload/env/TO `$HOME` won't be expanded"),
            (JobKind::Exec, json!({"command": ["sh", "dump.sh", "x${DB}"]}), "/payload/command/2 `$DB`"),
            (JobKind::Exec, json!({"command": ["tar", "cf", "{date}.tar"]}), "use `$RELAIS_DATE` in a shell script"),
            (
                JobKind::Exec,
                json!({"command": ["sh", "-c", "echo ${{ run.date }}"]}),
                "only workflows support expressions",
            ),
            (JobKind::Copy, json!({"to": {"path": "day-$RELAIS_DATE/"}}), "use `{date}`"),
            (JobKind::Http, json!({"body": {"key": {"secret": "api"}}}), "/payload/body contains"),
            (JobKind::External, json!({"args": ["{{ run.date }}"]}), "/payload/args/0"),
            (JobKind::Http, json!({"url": "http://a/{{ day }}"}), "/payload/url `{{ day }}`"),
        ] {
            let warnings = found(kind, &payload);
            assert!(warnings.len() == 1 && warnings[0].contains(expected), "{payload}: {warnings:?}");
        }
    }

    #[test]
    fn text_that_another_program_expands_is_left_alone() {
        for (kind, payload) in [
            (JobKind::Exec, json!({"command": ["sh", "-c", "cp a $HOME/{date} # {{ name }}"], "stdin": "$HOME"})),
            (JobKind::Exec, json!({"command": ["docker", "ps", "--format", "{{range .Ports}}{{.IP}}{{end}}"]})),
            (
                JobKind::Exec,
                json!({"command": ["ssh", "db", "ls", "$HOME"], "env": {"A": "pa$SWORD", "B": "$5 or $x"}}),
            ),
            (
                JobKind::Copy,
                json!({"from": {"exclude": ["$RECYCLE.BIN"], "range": "$AB$1"}, "to": {"path": "{date}/"}}),
            ),
            (JobKind::External, json!({"args": ["Dear {{ name }}, you owe $USD 5"]})),
            (JobKind::Http, json!({"url": "http://a/items?$filter=x", "body": {"a": {"b": {}}}})),
        ] {
            assert_eq!(found(kind, &payload), [""; 0], "{payload}");
        }
    }
}
