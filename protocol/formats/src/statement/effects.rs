//! Finds what a script visibly does to tables.
//!
//! A procedure, a trigger or a view can hide any of this. So callers may add a wait or a hint because of what they find here,
//! but must never drop a protection because something is absent.

use super::Dialect;
use super::tokens::{self, Kind, Token};
use std::collections::BTreeSet;

/// The visible effects of a script. A table's name is in lower case and unquoted, with a dot after its schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The tables named by `DELETE`, `TRUNCATE`, `DROP TABLE` or `CREATE OR REPLACE TABLE`.
    pub deletes_from: BTreeSet<String>,
    /// Those of them whose statement has no `WHERE`.
    pub empties: BTreeSet<String>,
    /// The tables of the `INSERT` statements that neither filter their rows nor handle conflicts.
    pub appends_to: BTreeSet<String>,
    /// Whether a statement begins with anything but `SELECT`.
    pub may_write: bool,
}

impl Effects {
    /// Reads a script in every dialect that can tokenize it, since a definition doesn't say which database it runs on.
    #[must_use]
    pub fn of(sql: &str) -> Self {
        let mut effects = Self::default();
        for dialect in [Dialect::Postgres, Dialect::Mysql, Dialect::Mssql, Dialect::Sqlite] {
            let tokens = code_of(sql, dialect);
            for statement in tokens.split(|token| token.is(";")) {
                effects.may_write |= statement.first().is_some_and(|first| !first.is("select"));
                effects.add_statement(statement);
            }

            // `DO $$ … $$` and `EXEC('…')` run the code in their string.
            for body in tokens.iter().filter_map(string_body) {
                code_of(body, dialect).split(|token| token.is(";")).for_each(|inner| effects.add_statement(inner));
            }
        }
        effects
    }

    /// T-SQL needs no semicolons, so a verb can appear anywhere in `statement`.
    fn add_statement(&mut self, statement: &[Token<'_>]) {
        let last_where = statement.iter().rposition(|token| token.is("where"));
        let last_guard =
            statement.iter().rposition(|token| is_any(token, &["where", "conflict", "duplicate", "except"]));

        for (at, verb) in statement.iter().enumerate() {
            let rest = &statement[at + 1..];
            let next_is = |word: &str| rest.first().is_some_and(|next| next.is(word));

            let deleted = if verb.is("delete") {
                // In `DELETE s FROM stage s`, the table follows `FROM` rather than the verb.
                let from = rest.iter().take(CLAUSE_TOKENS_MAX).position(|token| token.is("from"));
                names_at(&rest[from.map_or(0, |from| from + 1)..])
            } else if verb.is("truncate") || is_any(verb, &["drop", "replace"]) && next_is("table") {
                names_at(rest)
            } else {
                Vec::new()
            };
            if !verb.is("delete") || last_where < Some(at) {
                self.empties.extend(deleted.iter().cloned());
            }
            self.deletes_from.extend(deleted);

            if verb.is("insert") && next_is("into") && last_guard < Some(at) {
                self.appends_to.extend(names_at(&rest[1..]));
            }
        }
    }
}

/// How far `FROM` can be from its `DELETE`, as in `DELETE TOP (100) s FROM`.
const CLAUSE_TOKENS_MAX: usize = 7;

fn code_of(sql: &str, dialect: Dialect) -> Vec<Token<'_>> {
    // A script that this dialect can't tokenize is written in another one, or fails before it runs.
    let mut tokens = tokens::all(sql, dialect).unwrap_or_default();
    tokens.retain(|token| token.kind != Kind::Space);
    tokens
}

fn string_body<'a>(token: &Token<'a>) -> Option<&'a str> {
    let quote = token.text.chars().next().filter(|first| token.kind == Kind::Quoted && "'$".contains(*first))?;
    let opening = if quote == '$' { token.text[1..].find('$')? + 2 } else { 1 };
    token.text.get(opening..token.text.len() - opening)
}

fn is_any(token: &Token<'_>, words: &[&str]) -> bool {
    words.iter().any(|word| token.is(word))
}

/// Reads a comma-separated list of table names.
fn names_at(tokens: &[Token<'_>]) -> Vec<String> {
    let mut names = Vec::new();
    let mut name = String::new();

    for token in tokens {
        let expects_part = name.is_empty() || name.ends_with('.');
        match token.kind {
            Kind::Word if name.is_empty() && is_any(token, &["table", "if", "exists", "only"]) => {}
            Kind::Word | Kind::Quoted if expects_part => name += token.text.trim_matches(['"', '`', '[', ']']),
            Kind::Sign if token.is(".") && !name.is_empty() => name.push('.'),
            Kind::Sign if token.is(",") && !name.is_empty() => names.push(std::mem::take(&mut name)),
            _ => break,
        }
    }
    names.push(name);
    names.into_iter().filter(|name| !name.is_empty()).map(|name| name.to_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(names: &BTreeSet<String>) -> String {
        Vec::from_iter(names.iter().cloned()).join(" ")
    }

    #[test]
    fn a_delete_is_found_whatever_surrounds_it() {
        for (sql, deletes_from, empties) in [
            ("-- the rows are archived elsewhere\ndelete from stage", "stage", "stage"),
            ("DELETE FROM \"Etl\".\"Stage\" WHERE 1 = 1", "etl.stage", ""),
            ("TRUNCATE TABLE [dbo].[stage]\nINSERT INTO log SELECT 1 WHERE 1 = 1", "dbo.stage", "dbo.stage"),
            ("truncate only a, b restart identity", "a b", "a b"),
            ("drop table if exists `stage`; create or replace table other (id int)", "other stage", "other stage"),
            ("DELETE TOP (100) s FROM stage s WHERE s.id < 5", "stage", ""),
            ("DELETE stage", "stage", "stage"),
            ("do $body$ begin truncate stage; end $body$", "stage", "stage"),
            ("EXEC('TRUNCATE TABLE stage')", "stage", "stage"),
            ("/* delete from stage */ select truncate(amount, 2), replace(a, b, c) from stage", "", ""),
        ] {
            let effects = Effects::of(sql);
            assert_eq!([joined(&effects.deletes_from), joined(&effects.empties)], [deletes_from, empties], "{sql}");
        }
    }

    #[test]
    fn a_join_does_not_make_an_insert_an_upsert() {
        for (sql, appends_to) in [
            ("insert into facts (id) select s.id from stage s left join customers c on c.id = s.customer", "facts"),
            ("insert into facts select * from stage on conflict do nothing", ""),
            ("insert or replace into facts select * from stage", ""),
            ("insert into facts select * from stage where id not in (select id from facts)", ""),
        ] {
            assert_eq!(joined(&Effects::of(sql).appends_to), appends_to, "{sql}");
        }
    }
}
