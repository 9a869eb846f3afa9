//! Checks the field `params`.

use super::fields::{ERRORS_MAX, check_fields, check_name, member_pointer};
use crate::definition::params::{Param, TYPES};
use crate::names::{Ordered, unknown};
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::Json;

const PARAMS_MAX: usize = 100;

pub(super) fn check_all(written: &Ordered, errors: &mut FieldErrors) {
    if written.0.len() > PARAMS_MAX {
        push(errors, "/params", &format!("has more than {PARAMS_MAX} parameters"));
    }
    for (name, fields) in written.0.iter().take(PARAMS_MAX) {
        check(name, fields, errors);
    }
}

fn check(name: &str, fields: &Json, errors: &mut FieldErrors) {
    let pointer = member_pointer("/params", name);
    check_name(name, &pointer, errors);
    check_fields(fields, &pointer, &["type", "description", "choices", "default"], errors);

    let param = Param::read(name, fields);
    let wrong_type = fields.given("type").filter(|given| *given != param.kind.into());
    if let Some(given) = &wrong_type {
        push(errors, &format!("{pointer}/type"), &unknown("type", &given.as_str().unwrap_or_default(), TYPES));
    }

    if param.choices.is_none() && param.item_choices.is_none() && fields.given("choices").is_some() {
        push(errors, &format!("{pointer}/choices"), "must be a list of values");
    }
    let choices = param.choices.iter().flat_map(Json::items).enumerate();
    let wrong_choices = choices.filter_map(|(at, choice)| Some((at, param.require_type(&choice).err()?)));
    for (at, why) in wrong_choices.take(ERRORS_MAX) {
        push(errors, &format!("{pointer}/choices/{at}"), &why);
    }

    if wrong_type.is_none()
        && let Some(Err(why)) = param.default.as_ref().map(|default| param.require(default))
    {
        push(errors, &format!("{pointer}/default"), &why);
    }
}
