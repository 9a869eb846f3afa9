//! Cuts SQL into its statements, and finds the places of values like `:day` in them.

pub mod names;

mod batches;
mod effects;
mod tokens;

pub use batches::{cast_text_literals, split_with_clause};
pub use effects::Effects;

use crate::connection::database::Database;
use serde_json::{Map, Value};
use tokens::{Kind, Token};

/// A value counts each time that its name stands in the SQL.
const VALUES_BYTES_MAX: usize = 4 << 20;

/// The rules by which a database reads SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL or MariaDB.
    Mysql,
    /// SQL Server.
    Mssql,
    /// SQLite.
    Sqlite,
}

impl Dialect {
    /// Returns that of a database.
    #[must_use]
    pub fn of(database: &Database) -> Self {
        match database {
            Database::Postgres(_) => Self::Postgres,
            Database::Mysql(_) => Self::Mysql,
            Database::Mssql(_) => Self::Mssql,
            Database::Sqlite(_) => Self::Sqlite,
        }
    }

    /// Returns a value as a constant, for a statement that takes no parameters, like `COPY`. A text is written as hex digits,
    /// so no setting of the server can make code of it. SQL Server has no such setting.
    #[must_use]
    pub fn literal(self, value: &Value) -> String {
        let hex = |prefix: &str| text_of(value).bytes().map(|byte| format!("{prefix}{byte:02x}")).collect::<String>();
        match (value, self) {
            (Value::Bool(flag), Self::Mssql) => format!(" {} ", u8::from(*flag)),
            // The space keeps two minus signs from becoming a comment.
            (Value::Null | Value::Bool(_) | Value::Number(_), _) => format!(" {value} "),
            (_, Self::Postgres) => format!("E'{}'", hex("\\x")),
            (_, Self::Mysql) => format!("_utf8mb4 X'{}'", hex("")),
            (_, Self::Mssql) => batches::text_literal(&text_of(value)),
            (_, Self::Sqlite) => format!("(X'{}' || '')", hex("")),
        }
    }
}

/// Returns a string without its quotes, and any other value as JSON.
#[must_use]
pub fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns whether a value is a string, or a list or a map that becomes JSON.
#[must_use]
pub fn is_sent_as_text(value: &Value) -> bool {
    !matches!(value, Value::Null | Value::Bool(_) | Value::Number(_))
}

/// One statement, without its semicolon. In SQL Server it is a batch, without its `GO`.
#[derive(Clone, Debug)]
pub struct Statement {
    /// The line in which it begins, from 1.
    pub line: usize,
    /// The line in which its text begins, with the comments and empty lines before it.
    pub line_of_text: usize,
    /// Its values, in the order of their places.
    pub values: Vec<Value>,
    /// Whether it has `RETURNING` outside of all brackets, so that the rows which it returns are changed ones.
    pub changes_at_top: bool,
    /// Where each value goes in `sql`.
    places: Vec<usize>,
    sql: String,
    /// Its words outside of strings and comments, in lower case, each with a space on both sides.
    words: String,
}

impl Statement {
    /// Returns its text, with what `place` returns for each value.
    pub fn text(&self, mut place: impl FnMut(&Value) -> String) -> String {
        let mut text = String::new();
        let mut done = 0;
        for (at, value) in self.places.iter().zip(&self.values) {
            text += &self.sql[done..*at];
            text += &place(value);
            done = *at;
        }
        text + &self.sql[done..]
    }

    /// Returns whether it begins with one of these keywords, or sequences of them.
    #[must_use]
    pub fn begins_with(&self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.words.starts_with(&format!(" {words} ")))
    }

    /// Returns whether it has one of them.
    #[must_use]
    pub fn has(&self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.words.contains(&format!(" {words} ")))
    }

    /// Returns whether it has no other words than one of them.
    #[must_use]
    pub fn is(&self, choices: &[&str]) -> bool {
        choices.contains(&self.words.trim())
    }

    fn push_value(&mut self, value: &Value) {
        self.places.push(self.sql.len());
        self.values.push(value.clone());
    }

    fn push_list(&mut self, is_negated: bool, items: &[Value], dialect: Dialect) {
        if items.is_empty() && dialect == Dialect::Postgres {
            self.sql += if is_negated { " <> ALL('{}')" } else { " = ANY('{}')" };
            return;
        }

        self.sql += if is_negated { "NOT IN (" } else { "IN (" };
        self.sql += match (items, dialect) {
            ([], Dialect::Mysql) => "SELECT NULL FROM DUAL WHERE FALSE",
            // A text can be compared with each type. A bare NULL would be an integer.
            ([], Dialect::Mssql) => "SELECT CAST(NULL AS varchar) WHERE 1 = 0",
            _ => "",
        };
        for (index, item) in items.iter().enumerate() {
            self.sql += if index == 0 { "" } else { ", " };
            self.push_value(item);
        }
        self.sql.push(')');
    }

    /// Returns `None` if there are only comments.
    fn of(mut tokens: &[Token<'_>], dialect: Dialect, params: &Map<String, Value>) -> Option<Self> {
        let line = tokens.iter().find(|token| token.kind != Kind::Space)?.line;
        let words = tokens.iter().filter(|token| token.kind == Kind::Word);
        let words = words.fold(" ".to_owned(), |all, word| all + &word.text.to_ascii_lowercase() + " ");

        let mut depth = 0;
        let changes_at_top = tokens.iter().any(|token| {
            depth += i32::from(token.is("(")) - i32::from(token.is(")"));
            depth == 0 && token.is("returning")
        });
        let mut statement = Self {
            line,
            line_of_text: tokens[0].line,
            changes_at_top,
            values: Vec::new(),
            places: Vec::new(),
            sql: String::new(),
            words,
        };

        while let Some(token) = tokens.first() {
            let mut length = 1;
            if let Some((items, taken)) = list_at(tokens, params) {
                statement.push_list(token.is("not"), items, dialect);
                // The server's place of an error must still lead to the right line.
                statement.sql += &"\n".repeat(tokens[taken - 1].line - token.line);
                length = taken;
            } else if token.kind == Kind::Param {
                statement.push_value(&params[&token.text[1..]]);
            } else if token.kind == Kind::Name {
                statement.sql += &names::quoted(token.text, dialect);
            } else {
                statement.sql += token.text;
            }
            tokens = &tokens[length..];
        }
        Some(statement)
    }
}

/// Reads `[NOT] IN (:list)` or `[NOT] IN :list`. Returns the items, and the number of tokens.
fn list_at<'a>(tokens: &[Token<'_>], params: &'a Map<String, Value>) -> Option<(&'a [Value], usize)> {
    if tokens[0].kind != Kind::Word {
        return None;
    }

    let mut code = tokens.iter().zip(1..).filter(|(token, _)| token.kind != Kind::Space).peekable();
    code.next_if(|(token, _)| token.is("not"));
    code.next_if(|(token, _)| token.is("in"))?;
    let has_brackets = code.next_if(|(token, _)| token.is("(")).is_some();
    let (name, mut length) = code.next_if(|(token, _)| token.kind == Kind::Param)?;
    if has_brackets {
        length = code.next_if(|(token, _)| token.is(")"))?.1;
    }
    Some((params.get(&name.text[1..])?.as_array()?.as_slice(), length))
}

/// Returns the number of tokens in the first statement. The body of a trigger or a routine has semicolons of its own.
fn length_of_first(tokens: &[Token<'_>]) -> usize {
    let is_any = |token: &Token<'_>, words: &[&str]| words.iter().any(|word| token.is(word));
    let mut code = tokens.iter().enumerate().filter(|(_, token)| token.kind != Kind::Space).peekable();

    let creates = code.peek().is_some_and(|(_, token)| token.is("create"));
    let mut head = code.clone().take_while(|(_, token)| !is_any(token, &[";", "(", "table", "view", "index"]));
    let has_body = creates && head.any(|(_, token)| is_any(token, &["trigger", "procedure", "function", "event"]));

    let mut depth = 0_usize;
    while let Some((at, token)) = code.next() {
        if token.is(";") && depth == 0 {
            return at;
        }

        if token.is(".") {
            // A column may have the name `end`.
            code.next_if(|(_, next)| next.kind == Kind::Word);
        } else if token.is("(") || has_body && is_any(token, &["begin", "case"]) {
            depth += 1;
        } else if token.is(")") {
            depth = depth.saturating_sub(1);
        } else if has_body && token.is("end") {
            let closed = code.next_if(|(_, next)| is_any(next, &["if", "loop", "while", "repeat", "for", "case"]));
            if closed.is_none_or(|(_, block)| block.is("case")) {
                depth = depth.saturating_sub(1);
            }
        }
    }
    tokens.len()
}

fn check_params(tokens: &[Token<'_>], params: &Map<String, Value>, dialect: Dialect) -> Result<(), String> {
    let mut used = std::collections::BTreeSet::new();
    let mut bytes = 0;
    for Token { kind, text, line } in tokens {
        if *text == "$" && dialect == Dialect::Postgres && !params.is_empty() {
            return Err(format!("line {line} uses a numbered parameter; use a named one, like :name"));
        }
        if *kind != Kind::Param {
            continue;
        }

        let value = params
            .get(&text[1..])
            .ok_or_else(|| format!("`{text:.80}` on line {line} has no value; add it to `params`"))?;
        used.insert(&text[1..]);
        bytes += value.to_string().len() + size_of::<Value>() * value.as_array().map_or(1, Vec::len);
        if bytes > VALUES_BYTES_MAX {
            return Err("the combined parameter values are too large; use a copy to load them into a table".to_owned());
        }
    }

    // `day = ':day'` would match no row, and succeed.
    for Token { text, line, .. } in tokens.iter().filter(|token| token.kind == Kind::Quoted) {
        if text.contains(names::OPEN) {
            return Err(format!(
                "the expression on line {line} is inside quotes; remove the quotes if it is a table or column name, or use \
                 `params` if it is a value"
            ));
        }

        let mut names =
            text.split(':').skip(1).filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next());
        if let Some(name) = names.find(|name| params.contains_key(*name) && !used.contains(name)) {
            return Err(format!(
                "`:{name:.80}` on line {line} is inside quotes, so its value won't be bound; move it outside the quotes"
            ));
        }
    }
    Ok(())
}

/// Refuses a list or a map that would be one item of `IN`. As JSON text it would match nothing, so `NOT IN` would match all.
fn check_lists(tokens: &[Token<'_>], params: &Map<String, Value>) -> Result<(), String> {
    let code: Vec<&Token<'_>> = tokens.iter().filter(|token| token.kind != Kind::Space).collect();
    let is_nested = |value: &Value| value.is_array() || value.is_object();
    // For each open bracket, whether it has the items of an `IN`.
    let mut brackets: Vec<bool> = Vec::new();

    for (at, token) in code.iter().enumerate() {
        let follows = |text: &str| at > 0 && code[at - 1].is(text);
        let precedes = |text: &str| code.get(at + 1).is_some_and(|next| next.is(text));
        let begins_item = follows("in") || brackets.last() == Some(&true) && (follows("(") || follows(","));

        if token.is("(") {
            brackets.push(begins_item && !precedes("select") && !precedes("with"));
        } else if token.is(")") {
            brackets.pop();
        } else if token.kind == Kind::Param && begins_item && !precedes("::") {
            let value = &params[&token.text[1..]];
            let is_alone = follows("in") || follows("(") && code[at - 2].is("in") && precedes(")");
            let is_expanded = is_alone && value.as_array().is_some_and(|items| !items.iter().any(is_nested));
            if is_nested(value) && !is_expanded {
                let Token { text, line, .. } = token;
                return Err(format!(
                    "`{text:.80}` on line {line} must be a list of plain values, and must be the only item inside IN \
                     (…); move any other items into the list"
                ));
            }
        }
    }
    Ok(())
}

/// Returns the statements of a text.
///
/// # Errors
/// If a quote is not closed, or a value is missing.
pub fn parse(sql: &str, dialect: Dialect, params: &Map<String, Value>) -> Result<Vec<Statement>, String> {
    let tokens = tokens::all(sql.trim_start_matches('\u{feff}'), dialect)?;
    check_params(&tokens, params, dialect)?;
    check_lists(&tokens, params)?;
    for token in tokens.iter().filter(|token| token.kind == Kind::Name) {
        names::check_length(token.text, dialect)?;
    }

    let mut statements = Vec::new();
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        let length = if dialect == Dialect::Mssql { batches::length_of_first(rest)? } else { length_of_first(rest) };
        let (first, after) = rest.split_at(length);
        statements.extend(Statement::of(first, dialect, params));
        rest = after.get(1..).unwrap_or_default();
    }
    Ok(statements)
}

/// Cuts off a query's final semicolon and the comments after it, so that the query can be used as a subquery.
#[must_use]
pub fn without_terminator(query: &str, dialect: Dialect) -> &str {
    // If the text can't be tokenized, the database reports what is wrong with it.
    let Ok(tokens) = tokens::all(query, dialect) else { return query };
    let tail = tokens.iter().rev().take_while(|token| token.kind == Kind::Space || token.is(";"));
    let tail_bytes: usize = tail.clone().map(|token| token.text.len()).sum();
    if tail.clone().any(|token| token.is(";")) { &query[..query.len() - tail_bytes] } else { query }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn texts(sql: &str, dialect: Dialect) -> Result<Vec<String>, String> {
        let params = json!({"a": 1, "list": [2, 3]});
        let statements = parse(sql, dialect, params.as_object().unwrap())?;
        Ok(statements.iter().map(|one| one.text(|value| format!("<{value}>")).trim().to_owned()).collect())
    }

    #[test]
    fn only_code_has_parameters_and_ends_statements() {
        let cases = [
            (Dialect::Postgres, r"'\', E'a''\';:b', $x$ $$;:b $x$, /* /* */ ;:b */ c::date, d[1:n], a$b$"),
            (Dialect::Mysql, "'\\';:b', \";:b\", `;:b`, @c:=1 # ;:b\n, 1--"),
            (Dialect::Sqlite, "[;:b], '\\', /* /* */ -- ;:b\r\n"),
        ];
        for (dialect, middle) in cases {
            let found = texts(&format!("\u{feff}select {middle}(:a);; -- end"), dialect);
            assert_eq!(found.unwrap(), [format!("select {middle}(<1>)")]);
        }
        assert_eq!(
            texts("x not in ( :list ) or y in :list", Dialect::Mysql).unwrap(),
            ["x NOT IN (<2>, <3>) or y IN (<2>, <3>)"]
        );
    }

    #[test]
    fn a_marked_name_gets_the_quotes_of_its_database() {
        let name = format!("{}sales.Order Lines{}", names::OPEN, names::CLOSE);
        for (dialect, quoted) in [
            (Dialect::Postgres, r#""sales"."Order Lines""#),
            (Dialect::Mssql, "[sales].[Order Lines]"),
            (Dialect::Mysql, "`sales`.`Order Lines`"),
        ] {
            assert_eq!(texts(&format!("delete from {name}"), dialect).unwrap(), [format!("delete from {quoted}")]);
            assert!(texts(&format!("select '{name}'"), dialect).unwrap_err().contains("inside quotes"));
        }
    }

    #[test]
    fn a_marked_name_that_postgres_would_truncate_is_rejected() {
        let sql = |length| format!("delete from {}sales.{}{}", names::OPEN, "n".repeat(length), names::CLOSE);
        assert!(texts(&sql(63), Dialect::Postgres).is_ok());
        assert!(texts(&sql(64), Dialect::Postgres).unwrap_err().contains("63 bytes"));
        assert!(texts(&sql(64), Dialect::Mssql).is_ok());
    }

    #[test]
    fn a_query_loses_its_semicolon_even_before_a_comment() {
        assert_eq!(without_terminator("select ';' ; -- all; of it\n/* . */", Dialect::Postgres), "select ';'");
        assert_eq!(without_terminator("select 1 -- one;", Dialect::Sqlite), "select 1 -- one;");
    }

    #[test]
    fn a_body_is_part_of_its_statement() {
        let routine = "create procedure p() begin if x then select case when t.end then 1 end; end if; end";
        assert_eq!(texts(&format!("{routine}; call p()"), Dialect::Mysql).unwrap(), [routine, "call p()"]);
    }

    #[test]
    fn mistakes_name_their_line() {
        for sql in [
            "\nselect :b",
            "\nselect '%:a%'",
            "\nselect 'open",
            "\nselect $1, :a",
            "\nx not in (5, :list)",
            "\nx in ((:list))",
        ] {
            assert!(texts(sql, Dialect::Postgres).unwrap_err().contains("line 2"), "{sql}");
        }
    }
}
