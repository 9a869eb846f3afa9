//! Lets an expression name a step that has a hyphen. Jinja would read `steps.load-orders.result` as a subtraction.

const ROOT: &str = "steps.";

/// Rewrites `steps.load-orders` as `steps['load-orders']`, except inside strings.
///
/// This changes no valid expression, because a step's name must be followed by one of its fields.
pub(super) fn with_brackets(expression: &str) -> String {
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut rewritten = String::new();
    let mut quote = None;

    let mut rest = expression;
    while let Some(c) = rest.chars().next() {
        let may_start_path = quote.is_none() && !rewritten.ends_with(|c: char| is_in_word(c) || c == '.');
        if let Some(from_name) = rest.strip_prefix(ROOT).filter(|_| may_start_path) {
            let after = from_name.trim_start_matches(|c: char| is_in_word(c) || c == '-');
            let name = &from_name[..from_name.len() - after.len()];
            if name.contains('-') {
                rewritten += &format!("steps['{name}']");
                rest = after;
                continue;
            }
        }

        let escaped = rest[c.len_utf8()..].chars().next().filter(|_| c == '\\' && quote.is_some());
        let (taken, after) = rest.split_at(c.len_utf8() + escaped.map_or(0, char::len_utf8));
        quote = match (quote, c) {
            (None, '\'' | '"') => Some(c),
            (open, _) => open.filter(|open| *open != c),
        };
        rewritten += taken;
        rest = after;
    }
    rewritten
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_step_names_with_a_hyphen_are_rewritten() {
        assert_eq!(with_brackets("1 + steps.load-all.result.n-1"), "1 + steps['load-all'].result.n-1");
        for unchanged in ["steps.a.result-1", r"'it\'s steps.a-b'", "item.steps.a-b", "my_steps.a-1", "'é\\"] {
            assert_eq!(with_brackets(unchanged), unchanged);
        }
    }
}
