//! Values in a document that change when they are read as numbers, such as the version `3.10` or an id of 20 digits.
//!
//! An item that is only put into text stays as it is written. Elsewhere a number may be meant, so the author has to choose.

use super::kinds;
use super::mistake::Mistake;
use crate::work::submit::input::tree::Node;
use relais_spec::description::{Form, Type};
use relais_spec::json::escaped;
use serde_json::Number;
use std::rc::Rc;

/// Returns what an unquoted number becomes, unless that is how it is written.
fn changed(node: &Node) -> Option<String> {
    let Node::Plain { written, json } = node else { return None };
    let read = serde_json::from_str::<Number>(json).ok()?.to_string();
    (read != *written).then_some(read)
}

/// Returns a value in which all such numbers are text.
pub(super) fn all_as_written(node: &Rc<Node>) -> Rc<Node> {
    as_text_if(node, |scalar| changed(scalar).is_some())
}

fn as_text_if(node: &Rc<Node>, is_text: fn(&Node) -> bool) -> Rc<Node> {
    Rc::new(match &**node {
        Node::List(items) => Node::List(items.iter().map(|item| as_text_if(item, is_text)).collect()),
        Node::Map(entries) => {
            Node::Map(entries.iter().map(|(key, value)| (key.clone(), as_text_if(value, is_text))).collect())
        }
        scalar if is_text(scalar) => Node::Text(scalar.as_text().to_owned()),
        _ => return node.clone(),
    })
}

/// Returns a document in which such items are text.
pub(super) fn with_items_as_written(document: &Rc<Node>) -> Rc<Node> {
    let Some(Node::Map(steps)) = document.get("steps").map(|steps| &**steps) else { return document.clone() };
    if document.get("defaults").is_some_and(|defaults| computes_with_item(defaults)) {
        return document.clone();
    }
    let steps = steps.iter().map(|(name, step)| (name.clone(), step_with_items_as_written(step)));
    with_field(document, "steps", Node::Map(steps.collect()))
}

fn step_with_items_as_written(step: &Rc<Node>) -> Rc<Node> {
    let Some(Node::List(items)) = step.get("for_each").map(|items| &**items) else { return step.clone() };
    let sends_json = step.get("task").is_some() || step.get("http").is_some_and(|http| http.get("body").is_some());
    if sends_json || computes_with_item(step) {
        return step.clone();
    }

    let as_written = |item: &Rc<Node>| match changed(item) {
        Some(_) => Rc::new(Node::Text(item.as_text().to_owned())),
        None => item.clone(),
    };
    with_field(step, "for_each", Node::List(items.iter().map(as_written).collect()))
}

/// Returns a document in which the default and the choices of each parameter with `type: string` are text.
pub(super) fn with_string_params_as_written(document: &Rc<Node>) -> Rc<Node> {
    let Some(Node::Map(params)) = document.get("params").map(|params| &**params) else { return document.clone() };

    let params = params.iter().map(|(name, param)| {
        let is_string = param.get("type").is_some_and(|kind| kind.as_text() == "string");
        (name.clone(), if is_string { as_text_if(param, is_unquoted_value) } else { param.clone() })
    });
    with_field(document, "params", Node::Map(params.collect()))
}

fn is_unquoted_value(node: &Node) -> bool {
    matches!(node, Node::Plain { json, .. } if json != "null")
}

pub(super) fn with_field(map: &Rc<Node>, field: &str, value: Node) -> Rc<Node> {
    let Node::Map(entries) = &**map else { return map.clone() };
    let mut entries = entries.clone();
    if let Some((_, old)) = entries.iter_mut().find(|(key, _)| key == field) {
        *old = Rc::new(value);
    }
    Rc::new(Node::Map(entries))
}

/// Returns whether an expression may do more with the item than to put it in.
fn computes_with_item(node: &Node) -> bool {
    match node {
        Node::List(items) => items.iter().any(|item| computes_with_item(item)),
        Node::Map(entries) => entries.iter().any(|(_, value)| computes_with_item(value)),
        scalar => {
            let mut expressions = scalar.as_text().split("${{").skip(1).filter_map(|rest| rest.rsplit_once("}}"));
            expressions.any(|(expression, _)| expression.contains("item") && expression.trim() != "item")
        }
    }
}

/// Rejects a number that changes in a field without a fixed type.
pub(super) fn check(document: &Node) -> Result<(), Mistake> {
    check_value(document, kinds::type_of(document), "")
}

fn check_value(node: &Node, described: Option<&Type>, pointer: &str) -> Result<(), Mistake> {
    if let Some(read) = changed(node)
        && described.is_some_and(|described| matches!(described.form, Form::Json))
    {
        let written = node.as_text();
        let mut detail = format!(
            "`{written}` would be read as the number {read}; write \"{written}\" if you mean a string, or {read} if you \
                mean the number"
        );
        if pointer.contains("/from/params") || pointer.contains("/from/since") {
            detail += ". If you switch to a string, any existing incremental copy will start again from the beginning";
        }
        return Err((pointer.to_owned(), detail));
    }

    match node {
        Node::List(items) => items
            .iter()
            .enumerate()
            .try_for_each(|(at, item)| check_value(item, described.and_then(Type::item), &format!("{pointer}/{at}"))),
        Node::Map(entries) => entries.iter().try_for_each(|(key, value)| {
            check_value(value, node.type_of(key, described), &format!("{pointer}/{}", escaped(key)))
        }),
        Node::Text(_) | Node::Plain { .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::submit::input::yaml;

    #[test]
    fn the_values_of_a_string_parameter_stay_text() {
        let text = "params: {a: {type: string, default: 3.10, choices: [3.10, 7]}, b: {type: integer, default: 7}}";
        let json = with_string_params_as_written(&yaml::read(text).unwrap()[0]).to_json(None).unwrap();
        assert!(json.contains(r#""3.10","choices":["3.10","7"]"#) && json.contains(r#""default":7"#), "{json}");
    }

    #[test]
    fn a_number_that_would_change_stays_text_or_is_rejected() {
        let text = "workflow: w\nsteps:
          text: {for_each: [1.20, 7, 12e3], command: [echo, 'go${{ item }}'], requires: {cpu: 0.50}}
          sum: {for_each: [0.50, 1.5], command: [echo, '${{ item * 2 }}']}
          call: {task: {name: pay, kwargs: {account: 123456789012345678901234}}}";
        let document = with_items_as_written(&yaml::read(text).unwrap()[0]);
        let json = document.to_json(None).unwrap();
        assert!(json.contains(r#"["1.20",7,"12e3"]"#) && json.contains("[0.50,1.5]"), "{json}");

        assert_eq!(check(&document).unwrap_err().0, "/steps/sum/for_each/0");
        let corrected = yaml::read(&text.replace("[0.50, 1.5]", "[0.5, 1.5]")).unwrap();
        assert_eq!(check(&with_items_as_written(&corrected[0])).unwrap_err().0, "/steps/call/task/kwargs/account");
    }
}
