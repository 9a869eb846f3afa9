//! Finds the tokens that a revoked person or token has created. They go on working, since a team's CI may depend on them.

use super::grants::limits_of;
use crate::shared::failure::one_line;
use relais_client::types::Token;

/// Includes the tokens that those tokens have created in turn.
pub(super) fn made_by<'a>(tokens: &'a [Token], names: &[String]) -> Vec<&'a Token> {
    let mut creators: Vec<&str> = names.iter().map(String::as_str).collect();
    let (mut found, mut rest) = (Vec::new(), tokens.iter().collect::<Vec<_>>());

    while let Some(creator) = creators.pop() {
        let is_made = |token: &mut &Token| token.created_by.as_ref().is_some_and(|by| by.eq_ignore_ascii_case(creator));
        for token in rest.extract_if(.., is_made) {
            creators.push(token.name.as_deref().unwrap_or(&token.id));
            found.push(token);
        }
    }
    found
}

pub(super) fn report(tokens: &[Token], names: &[String]) {
    let left = made_by(tokens, names);
    if left.is_empty() {
        return;
    }

    tell!("relais: warning: these tokens are still valid, and {} may know their secrets:", one_line(&names.join(", ")));
    for token in &left {
        let (name, role) = (token.name.as_deref().unwrap_or("-"), token.role.as_deref().unwrap_or(&token.kind));
        let creator = token.created_by.as_deref().unwrap_or_default();
        tell!("  {}", one_line(&format!("{}  {name}  {role}  {}  created by {creator}", token.id, limits_of(token))));
    }
    let ids: Vec<&str> = left.iter().map(|token| token.id.as_str()).collect();
    tell!("replace any that you still need, then run: relais token revoke {}", one_line(&ids.join(" ")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_was_made_with_a_persons_token_is_found_too() {
        let token =
            |name: &str, by: &str| Token { name: Some(name.into()), created_by: Some(by.into()), ..Token::default() };
        let tokens = [token("worker", "ci"), token("ci", "ada@example.com"), token("other", "bo@example.com")];

        let found = made_by(&tokens, &["Ada@example.com".to_owned()]);
        assert_eq!(found.iter().map(|token| token.name.as_deref().unwrap()).collect::<Vec<_>>(), ["ci", "worker"]);
    }
}
