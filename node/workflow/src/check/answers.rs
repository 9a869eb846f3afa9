//! Gives an `http` step its answer as the result if an expression reads that result.
//!
//! The field is written into the stored text, so that a version that is stored already keeps its meaning.

use crate::definition::StepKind;
use crate::expression::Expr;
use crate::expression::template::each_expression;
use relais_formats::{Record, RequestFields};
use relais_spec::json::Json;
use std::collections::BTreeMap;

pub(super) fn ask_for_those_read(steps: &mut [(String, Json)], result: &Json) {
    let mut reads = BTreeMap::<String, i64>::new();
    let mut count = |inner: &Expr| match inner {
        Expr::Step(of) if of.field != "state" => *reads.entry(of.step.clone()).or_default() += 1,
        // The number of items needs no answers.
        Expr::Call(function, arguments) if function.name == "length" => {
            if let Expr::Step(of) = &arguments[0]
                && of.field == "results"
            {
                *reads.entry(of.step.clone()).or_default() -= 1;
            }
        }
        _ => {}
    };
    for value in steps.iter().map(|(_, step)| step).chain([result]) {
        each_expression(value, &mut |expression| expression.walk(&mut count));
    }

    for (name, step) in steps {
        let request = RequestFields::of(step.get(StepKind::Http.name()));
        if request.json().is_map() && !request.result.is_given() && reads.get(name).is_some_and(|count| *count > 0) {
            *step = step.with(StepKind::Http.name(), request.result.replaced_in(request.json(), true.into()));
        }
    }
}
