//! The variables of a project: `${{ vars.NAME }}`.
//!
//! They come from the author of the definition. So an expression that reads nothing else is replaced by its value before any
//! check, and may stand in any field. Only an expression that also reads something of a run is left for that run.

use crate::expression::template::{self, OPEN, Place, Text};
use crate::expression::{Expr, Fuel, Scope, StepField};
use crate::names::unknown;
use relais_spec::json::Json;
use std::collections::{BTreeMap, BTreeSet};

/// Their name in expressions and in a definition.
pub(crate) const VARS: &str = "vars";

/// Puts the values of variables into the strings of one document.
pub struct Filler {
    names: [(&'static str, Json); 1],
    fuel: Fuel,
}

impl Filler {
    /// Takes the map of all variables.
    #[must_use]
    pub fn new(vars: Json) -> Self {
        Self { names: [(VARS, vars)], fuel: Fuel::default() }
    }

    fn scope(&self) -> Scope<'_> {
        static NO_STEPS: BTreeMap<StepField, Json> = BTreeMap::new();
        Scope { names: &self.names, steps: &NO_STEPS, item: None, fuel: &self.fuel }
    }

    /// Returns a string with the values in it, or `None` if it reads no variable. An expression that is the whole string keeps
    /// the type of its value.
    ///
    /// # Errors
    /// If a variable is missing, or does not fit its expression.
    pub fn fill(&self, string: &str) -> Result<Option<Json>, String> {
        if !string.contains(OPEN) || !string.contains(VARS) {
            return Ok(None);
        }
        let text = Text::parse(string, Place::Json)?;
        if !text.expressions().any(|(expression, _)| reads_vars(expression)) {
            return Ok(None);
        }

        for (expression, source) in text.expressions() {
            self.check(expression).map_err(|why| template::named(source, &why))?;
        }
        text.with_known(is_known, self.scope()).map(Some)
    }

    /// Returns the values that [`Filler::fill`] puts into a string.
    pub(crate) fn values_in(&self, string: &str) -> Vec<Json> {
        let Ok(text) = Text::parse(string, Place::Json) else { return Vec::new() };
        let known = text.expressions().filter(|(expression, _)| is_known(expression));
        known.filter_map(|(expression, _)| expression.value(self.scope()).ok()).collect()
    }

    /// Finds wrong variables also in an expression that is left for the run.
    fn check(&self, expression: &Expr) -> Result<(), String> {
        let mut optional = BTreeSet::new();
        expression.walk(&mut |inner| {
            if let Expr::Default(guarded, _) | Expr::IsDefined(guarded) = inner {
                guarded.walk(&mut |part| optional.extend(part.path()));
            }
        });

        let mut outcome = Ok(());
        expression.walk(&mut |inner| {
            if outcome.is_ok() {
                outcome = match inner.path() {
                    Some(path) if path[0] == VARS && !optional.contains(&path) => self.require(&path[1..]),
                    _ => inner.try_date_filter(&self.names, &self.fuel),
                };
            }
        });
        outcome
    }

    fn require(&self, path: &[String]) -> Result<(), String> {
        let mut value = self.names[0].1.clone();
        for name in path {
            let missing = || {
                let known: Vec<_> = value.members().take(1_000).map(|(known, _)| known).collect();
                let cause = unknown("variable", name, known.iter().map(|known| &**known));
                format!("{cause} (see `vars` in relais.yaml, and --env)")
            };
            value = value.member(name).ok_or_else(missing)?;
        }
        Ok(())
    }
}

fn reads_vars(expression: &Expr) -> bool {
    expression.has(|inner| inner.is_name(VARS))
}

fn is_known(expression: &Expr) -> bool {
    reads_vars(expression) && expression.reads_only(&[VARS])
}

/// Returns the map of the variables that the expressions in a value read. With `vars[…]`, those can be all.
#[must_use]
pub fn read_by(value: &Json, vars: &Json) -> Json {
    let mut uses = 0;
    let mut names = Vec::new();
    template::each_expression(value, &mut |expression| {
        expression.walk(&mut |inner| match inner {
            Expr::Field(of, key) if of.is_name(VARS) => names.extend(key.as_string()),
            _ => uses += usize::from(inner.is_name(VARS)),
        });
    });

    if names.len() < uses {
        return Json::map(vars.members());
    }
    Json::map(names.iter().filter_map(|name| Some((name, vars.member(name)?))))
}
