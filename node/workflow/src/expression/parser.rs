//! Parses an expression with MiniJinja, and refuses the parts of its language that workflows don't have.

use super::functions::{self, Function};
use super::{Expr, Operator, StepField, step_names};
use crate::names::unknown;
use minijinja::machinery::ast::{self, BinOpKind, CallArg, CompareOpKind, UnaryOpKind};
use relais_spec::json::Json;
use serde_json::Number;

/// The most characters of an expression, the most open brackets, and the most levels of its tree. Stored versions
/// are read with these limits, so they must never shrink.
const CHARS_MAX: usize = 1_000;
const BRACKETS_MAX: usize = 16;
const DEPTH_MAX: usize = 64;

/// Parses the text between `${{` and `}}`.
pub(crate) fn parse(text: &str) -> Result<Expr, String> {
    let open = text.chars().scan(0_usize, |open, c| {
        *open = (*open + usize::from("([{".contains(c))).saturating_sub(usize::from(")]}".contains(c)));
        Some(*open)
    });
    if text.len() > CHARS_MAX || open.max() > Some(BRACKETS_MAX) {
        return Err(TOO_LARGE.to_owned());
    }
    let text = step_names::with_brackets(text);
    let tree = minijinja::machinery::parse_expr(&text);
    convert(&tree.map_err(|error| format!("invalid expression: {}", error.detail().unwrap_or("syntax error")))?, 0)
}

const TOO_LARGE: &str = "the expression is too long or too deeply nested; compute the value in a step instead";

fn convert(tree: &ast::Expr<'_>, depth: usize) -> Result<Expr, String> {
    if depth > DEPTH_MAX {
        return Err(TOO_LARGE.to_owned());
    }
    let inner = |tree: &ast::Expr<'_>| convert(tree, depth + 1);
    let optional = |tree: &Option<ast::Expr<'_>>| tree.as_ref().map_or(Ok(Expr::Const(Json::default())), inner);
    Ok(match tree {
        ast::Expr::Var(name) if name.id == "null" => Expr::Const(Json::default()),
        ast::Expr::Var(name) => Expr::Name(name.id.to_owned()),
        ast::Expr::Const(constant) => Expr::Const(value_of(&constant.value)?),
        ast::Expr::GetAttr(get) => field(inner(&get.expr)?, Expr::Const(get.name.into())),
        ast::Expr::GetItem(get) => field(inner(&get.expr)?, inner(&get.subscript_expr)?),
        ast::Expr::Slice(slice) if slice.step.is_none() => {
            Expr::Call(&functions::SLICE, vec![inner(&slice.expr)?, optional(&slice.start)?, optional(&slice.stop)?])
        }
        ast::Expr::Slice(_) => return Err("slices with a step value, like `[::2]`, aren't supported".to_owned()),
        ast::Expr::UnaryOp(unary) => match unary.op {
            UnaryOpKind::Not => not(inner(&unary.expr)?),
            UnaryOpKind::Neg => binary(Operator::Subtract, Expr::Const(0_i64.into()), inner(&unary.expr)?),
        },
        ast::Expr::BinOp(both) => of_operator(&both.op, inner(&both.left)?, inner(&both.right)?)?,
        ast::Expr::Compare(chain) => match &chain.ops[..] {
            [only] => of_comparison(&only.op, inner(&chain.expr)?, inner(&only.expr)?),
            _ => return Err("comparisons can't be chained; join them with `and`".to_owned()),
        },
        ast::Expr::IfExpr(choice) => {
            let otherwise = choice.false_expr.as_ref().ok_or("`if` requires an `else`")?;
            Expr::If(Box::new([inner(&choice.test_expr)?, inner(&choice.true_expr)?, inner(otherwise)?]))
        }
        ast::Expr::Filter(filter) => match (filter.name, &filter.args[..]) {
            ("default", [CallArg::Pos(other)]) => Expr::Default(optional(&filter.expr)?.into(), inner(other)?.into()),
            ("default", _) => return Err("`default` takes exactly one argument".to_owned()),
            (name, given) => call(filter_named(name)?, optional(&filter.expr)?, given, depth)?,
        },
        ast::Expr::Test(test) => match test.name {
            "defined" => Expr::IsDefined(inner(&test.expr)?.into()),
            "undefined" => not(Expr::IsDefined(inner(&test.expr)?.into())),
            "none" | "null" => binary(Operator::Equal, inner(&test.expr)?, Expr::Const(Json::default())),
            other => return Err(unknown("test", other, ["defined", "undefined", "none"])),
        },
        ast::Expr::Call(called) => match (&called.expr, &called.args[..]) {
            (ast::Expr::Var(name), [CallArg::Pos(first), rest @ ..]) if name.id == "range" => {
                call(&functions::RANGE, inner(first)?, rest, depth)?
            }
            (ast::Expr::Var(name), []) if ["always", "failure", "success"].contains(&name.id) => {
                return Err("status functions aren't supported; write `needs: {STEP: failed}`, or `finished` for any \
                    outcome"
                    .to_owned());
            }
            _ => return Err("the only function is `range(n)`; use a filter, like `name | upper`".to_owned()),
        },
        ast::Expr::List(list) => Expr::List(list.items.iter().map(inner).collect::<Result<_, _>>()?),
        ast::Expr::Tuple(list) => Expr::List(list.items.iter().map(inner).collect::<Result<_, _>>()?),
        ast::Expr::Map(map) => {
            let entry = |(key, value)| match inner(key)?.as_string() {
                Some(key) => Ok((key, inner(value)?)),
                None => Err("map keys must be quoted strings".to_owned()),
            };
            Expr::Map(map.keys.iter().zip(&map.values).map(entry).collect::<Result<_, _>>()?)
        }
    })
}

fn value_of(constant: &minijinja::Value) -> Result<Json, String> {
    match constant.kind() {
        minijinja::value::ValueKind::String => Ok(constant.as_str().unwrap_or_default().into()),
        minijinja::value::ValueKind::Bool => Ok(constant.is_true().into()),
        minijinja::value::ValueKind::Number if constant.is_integer() => {
            constant.as_i64().map(Json::from).ok_or_else(|| "a number is too large".to_owned())
        }
        minijinja::value::ValueKind::Number => {
            Ok(f64::try_from(constant.clone()).ok().and_then(Number::from_f64).map(Json::from).unwrap_or_default())
        }
        _ => Ok(Json::default()),
    }
}

fn field(of: Expr, key: Expr) -> Expr {
    match (of.path().as_deref(), key.as_string()) {
        (Some([root, step]), Some(field)) if root == "steps" => Expr::Step(StepField { step: step.clone(), field }),
        _ => Expr::Field(of.into(), key.into()),
    }
}

fn binary(operator: Operator, left: Expr, right: Expr) -> Expr {
    Expr::Binary(operator, left.into(), right.into())
}

fn not(inner: Expr) -> Expr {
    Expr::If(Box::new([inner, Expr::Const(false.into()), Expr::Const(true.into())]))
}

fn of_operator(kind: &BinOpKind, left: Expr, right: Expr) -> Result<Expr, String> {
    let operator = match kind {
        BinOpKind::Ne => return Ok(not(binary(Operator::Equal, left, right))),
        BinOpKind::Pow => return Err("the `**` operator isn't supported".to_owned()),
        BinOpKind::Eq => Operator::Equal,
        BinOpKind::Lt => Operator::Less,
        BinOpKind::Lte => Operator::LessOrEqual,
        BinOpKind::Gt => Operator::Greater,
        BinOpKind::Gte => Operator::GreaterOrEqual,
        BinOpKind::ScAnd => Operator::And,
        BinOpKind::ScOr => Operator::Or,
        BinOpKind::Add => Operator::Add,
        BinOpKind::Sub => Operator::Subtract,
        BinOpKind::Mul => Operator::Multiply,
        BinOpKind::Div => Operator::Divide,
        BinOpKind::FloorDiv => Operator::FloorDivide,
        BinOpKind::Rem => Operator::Remainder,
        BinOpKind::Concat => Operator::Concat,
        BinOpKind::In => Operator::In,
    };
    Ok(binary(operator, left, right))
}

fn of_comparison(kind: &CompareOpKind, left: Expr, right: Expr) -> Expr {
    match kind {
        CompareOpKind::Eq => binary(Operator::Equal, left, right),
        CompareOpKind::Ne => not(binary(Operator::Equal, left, right)),
        CompareOpKind::Lt => binary(Operator::Less, left, right),
        CompareOpKind::Lte => binary(Operator::LessOrEqual, left, right),
        CompareOpKind::Gt => binary(Operator::Greater, left, right),
        CompareOpKind::Gte => binary(Operator::GreaterOrEqual, left, right),
        CompareOpKind::In => binary(Operator::In, left, right),
        CompareOpKind::NotIn => not(binary(Operator::In, left, right)),
    }
}

fn filter_named(name: &str) -> Result<&'static Function, String> {
    let names = || functions::FILTERS.iter().map(|filter| filter.name).chain(["default"]);
    functions::FILTERS.iter().find(|filter| filter.name == name).ok_or_else(|| unknown("filter", name, names()))
}

fn call(function: &'static Function, first: Expr, given: &[CallArg<'_>], depth: usize) -> Result<Expr, String> {
    let wrong = || {
        format!(
            "invalid arguments for `{}`; write \
        `{}({})`",
            function.name,
            function.name,
            function.arguments.join(", ")
        )
    };
    let mut arguments: Vec<Option<Expr>> = function.arguments.iter().map(|_| None).collect();
    for (position, argument) in given.iter().enumerate() {
        let (position, value) = match argument {
            CallArg::Pos(value) if function.name != "map" => (Some(position), value),
            CallArg::Kwarg(name, value) => (function.arguments.iter().position(|known| known == name), value),
            _ => return Err(wrong().replace("(attribute)", "(attribute='name')")),
        };
        *position.and_then(|position| arguments.get_mut(position)).ok_or_else(wrong)? =
            Some(convert(value, depth + 1)?);
    }
    if arguments[..function.required].iter().any(Option::is_none) {
        return Err(wrong());
    }
    let rest = arguments.into_iter().map(|argument| argument.unwrap_or(Expr::Const(Json::default())));
    Ok(Expr::Call(function, [first].into_iter().chain(rest).collect()))
}
