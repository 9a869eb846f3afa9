//! Lets an expression name a table or a column only if the author has listed its values, or has given `allowed_names`.

use super::fields::member_pointer;
use crate::definition::allowed_names::FIELD;
use crate::definition::{Step, Workflow};
use crate::expression::template::{self, OPEN, Place, paths_in};
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::Json;

const FREE_TABLE: &str = "can't use an unrestricted value, because it could refer to any table; add a list \
    like `allowed_names: [sales.*]` to the step, or take the value from `vars` or a parameter with `choices`";
const VALUE_IN_SQL: &str = "a value inserted here would run as SQL; write `:name` in the query and put the expression \
    in `params`";
/// A value follows these, and no name.
const BEFORE_VALUES: [&str; 8] = ["=", "<", ">", " like", " limit", " top", " between", " in ("];

pub(super) fn check(workflow: &Workflow, step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let patterns = step.own.allowed_names.given_json();
    let mut chooses_names = false;

    template::walk(&step.written_job().payload, &["payload"], &mut |path, part| {
        let place = step.kind().expressions(path).place();
        let (Place::Table | Place::Sql, Some(text)) = (place, part.as_str()) else { return };
        chooses_names = true;

        let why = match place {
            Place::Sql if stands_for_value(&text) => VALUE_IN_SQL.to_owned(),
            _ if patterns.is_some() || is_listed(workflow, step, part) => return,
            Place::Sql => {
                format!("{VALUE_IN_SQL}. If the value is a table or column name, add `{FIELD}: [sales.*]` to the step")
            }
            _ => FREE_TABLE.to_owned(),
        };
        let in_job = path.iter().fold(String::new(), |parent, name| member_pointer(&parent, name));
        push(errors, &step.pointer(&in_job), &why);
    });

    let Some(patterns) = patterns else { return };
    let are_texts = patterns.item(0).is_some() && patterns.items().all(|pattern| pattern.is_string());
    if !are_texts || patterns.text().contains(OPEN) {
        push(errors, &member_pointer(pointer, FIELD), "must be a list of names or patterns, like [sales.*, stage_*]");
    } else if !chooses_names {
        push(errors, &member_pointer(pointer, FIELD), "only applies to expressions in `table` and `query`; remove it");
    }
}

fn stands_for_value(sql: &str) -> bool {
    let pieces: Vec<&str> = sql.split(OPEN).collect();
    pieces.windows(2).any(|pair| {
        let before = pair[0].trim_end().to_lowercase();
        let has_column = pair[1].split_once("}}").is_some_and(|(_, after)| after.starts_with('.'));
        !has_column && BEFORE_VALUES.iter().any(|sign| before.ends_with(sign))
    })
}

/// Returns whether the expressions in a value read only what the author has written.
fn is_listed(workflow: &Workflow, step: &Step, value: &Json) -> bool {
    let is_written = |path: &[String]| match path[0].as_str() {
        "params" => workflow.params.iter().any(|param| Some(&param.name) == path.get(1) && param.is_listed()),
        root => root == "vars",
    };
    let has_listed_items = reads_only(step.own.for_each.json(), &is_written);
    reads_only(value, &|path| is_written(path) || has_listed_items && ["item", "index"].contains(&path[0].as_str()))
}

fn reads_only(value: &Json, is_allowed: &dyn Fn(&[String]) -> bool) -> bool {
    // `params[…]` can read any parameter, and `paths_in` hides it behind a longer path.
    let mut uses = 0;
    let mut named = 0;
    template::each_expression(value, &mut |expression| {
        expression.walk(&mut |inner| {
            uses += usize::from(inner.is_name("params"));
            named += usize::from(inner.path().is_some_and(|path| path.len() == 2 && path[0] == "params"));
        });
    });
    uses == named && paths_in(value).iter().all(|path| is_allowed(path))
}
