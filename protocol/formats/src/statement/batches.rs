//! The rules of T-SQL. Its statements need no semicolon and share variables, so a whole batch counts as one statement.

use super::tokens::{self, Kind, Token};
use super::{Dialect, Statement, is_sent_as_text};

/// No query has these reserved words, and each statement that changes something has one.
const CHANGING: [&str; 28] = [
    "insert",
    "update",
    "delete",
    "into",
    "truncate",
    "writetext",
    "updatetext",
    "create",
    "alter",
    "drop",
    "add",
    "trigger",
    "grant",
    "revoke",
    "deny",
    "exec",
    "execute",
    "commit",
    "rollback",
    "set",
    "setuser",
    "dbcc",
    "backup",
    "restore",
    "checkpoint",
    "kill",
    "shutdown",
    "reconfigure",
];

/// Returns the number of tokens before the first line that has only `GO`.
pub(super) fn length_of_first(tokens: &[Token<'_>]) -> Result<usize, String> {
    let is_code = |token: &&Token<'_>| token.kind != Kind::Space;
    for (at, go) in tokens.iter().enumerate().filter(|(_, token)| token.is("go")) {
        let before = tokens[..at].iter().rfind(is_code);
        if before.is_some_and(|before| before.line + before.text.matches('\n').count() == go.line) {
            continue;
        }

        let line = go.line;
        match tokens[at + 1..].iter().find(is_code).filter(|next| next.line == line) {
            None => return Ok(at),
            // The server would take this `GO` for an alias, and join the two batches.
            Some(next) if next.is(";") || next.text.parse::<u64>().is_ok() => {
                return Err(format!("GO must be the only thing on line {line}; remove the `{}` after it", next.text));
            }
            Some(_) => {}
        }
    }
    Ok(tokens.len())
}

/// Returns a text as a constant.
pub(super) fn text_literal(text: &str) -> String {
    let quoted = format!("N'{}'", text.replace('\'', "''"));
    // The server drops a backslash at the end of a line, together with that end.
    let kept_apart = quoted.replace("\\\n", "\\' + N'\n").replace("\\\r", "\\' + N'\r");
    if kept_apart == quoted { format!(" {quoted} ") } else { format!("(CAST(N'' AS nvarchar(max)) + {kept_apart})") }
}

/// Cuts a query after its `WITH` clause, which a subquery of T-SQL can't have.
#[must_use]
pub fn split_with_clause(query: &str) -> Option<(&str, &str)> {
    let tokens = tokens::all(query, Dialect::Mssql).ok()?;
    tokens.iter().find(|token| token.kind == Kind::Word).filter(|first| first.is("with"))?;

    let mut depth = 0;
    let mut offset = 0;
    for token in tokens {
        if depth == 0 && token.is("select") {
            return Some(query.split_at(offset));
        }
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        offset += token.text.len();
    }
    None
}

/// Wraps the string literals of a query in a `CAST` to the type that `type_for` returns for their text.
///
/// It skips literals that are already read as a modern date type: those cast to one, and those of `FOR SYSTEM_TIME`,
/// where an expression would be a syntax error.
pub fn cast_text_literals(query: &str, mut type_for: impl FnMut(&str) -> Option<String>) -> String {
    let Ok(tokens) = tokens::all(query, Dialect::Mssql) else { return query.to_owned() };
    let mut rewritten = String::new();
    let mut period_bounds = 0_u8;
    for (at, token) in tokens.iter().enumerate() {
        let mut following = tokens[at + 1..].iter().filter(|next| next.kind != Kind::Space);
        if token.is("system_time") {
            period_bounds = match following.next() {
                Some(next) if next.is("all") => 0,
                Some(next) if next.is("as") => 1,
                _ => 2,
            };
        }
        let Some(text) = token.text.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) else {
            rewritten += token.text;
            continue;
        };

        let is_cast = following.next().is_some_and(|next| next.is("as"))
            && following
                .next()
                .is_some_and(|name| name.is("date") || name.is("datetime2") || name.is("datetimeoffset"));
        let type_name = if is_cast || period_bounds > 0 { None } else { type_for(text) };
        period_bounds = period_bounds.saturating_sub(1);
        match type_name {
            Some(type_name) => {
                if at > 0 && tokens[at - 1].is("n") {
                    rewritten.pop();
                }
                rewritten += &format!(" CAST(N{} AS {type_name})", token.text);
            }
            None => rewritten += token.text,
        }
    }
    rewritten
}

/// The server also reads `1commit` and `1.e5commit` as a number and a keyword.
fn is_keyword(word: &str, keyword: &str) -> bool {
    let Some(before) = word.strip_suffix(keyword) else { return false };
    let before = before.strip_prefix('e').unwrap_or(before);
    before.is_empty() || before.starts_with(|c: char| c.is_ascii_digit())
}

impl Statement {
    /// Returns whether a batch of T-SQL can only read. SQL Server has no read-only transaction that would ensure it.
    #[must_use]
    pub fn is_query_batch(&self) -> bool {
        // Many characters beyond ASCII count as spaces.
        let mut words = self.words.split(|c: char| !c.is_alphanumeric() && !"_@#".contains(c));
        self.begins_with(&["select", "with"])
            && !words.any(|word| CHANGING.iter().any(|keyword| is_keyword(word, keyword)))
    }

    /// Returns whether a batch has a `COMMIT` below a `ROLLBACK` or a `WHILE`, which can reach the outermost transaction.
    #[must_use]
    pub fn may_commit_for_good(&self) -> bool {
        self.words
            .split_whitespace()
            .skip_while(|word| !matches!(*word, "rollback" | "while"))
            .any(|word| word == "commit")
    }

    /// A batch with parameters runs like a procedure, so its temporary tables and its `USE` end with it.
    pub(crate) fn loses_state_for(&self, later: &[Self]) -> bool {
        if later.is_empty() || !self.values.iter().any(is_sent_as_text) {
            return false;
        }

        let words: Vec<&str> = self.words.split_whitespace().collect();
        let creates_needed_table = words.windows(3).any(|words| match *words {
            ["insert" | "merge", "into", _] => false,
            ["create", "table", name] | [_, "into", name] => {
                name.starts_with('#') && later.iter().any(|batch| batch.has(&[name]))
            }
            _ => false,
        });
        creates_needed_table || (self.has(&["use"]) && !self.has(&["use hint", "use plan"]))
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;
    use serde_json::json;

    fn batches(sql: &str) -> Result<Vec<Statement>, String> {
        parse(sql, Dialect::Mssql, json!({"day": "2026-01-02", "n": 1}).as_object().unwrap())
    }

    #[test]
    fn only_a_line_with_go_alone_ends_a_batch() {
        let first = "select 1; select '\ngo\n', [a]]\ngo\n], /* /* */\ngo\n*/ 2 go,\ngo + 1, '\n' go";
        let found = batches(&format!("\u{feff}{first}\r\n  Go -- next\r\nGO\r\nagain: print :n\r\ngo")).unwrap();

        let texts: Vec<_> = found.iter().map(|batch| batch.text(ToString::to_string).trim().to_owned()).collect();
        assert_eq!(texts, [first, "again: print 1"]);
        assert_eq!(found[1].line, 12);
        for sql in ["select 1\nGO 5", "select 1\nGO;", "\n-- a\rselect 1"] {
            assert!(batches(sql).unwrap_err().contains("line 2"), "{sql}");
        }
    }

    #[test]
    fn a_query_hides_no_other_statement() {
        let only_reads = |sql| batches(sql).unwrap()[0].is_query_batch();
        assert!(only_reads(";with a as (select last_update, [delete], 'drop', asset from t) select * from a"));
        for sql in [
            "purge",
            "select 1 delete t",
            "select * into b from a",
            "select 1commit",
            "select 1.e5commit",
            "select $commit",
            "select a\u{a0}commit",
        ] {
            assert!(!only_reads(sql), "{sql}");
        }
    }

    #[test]
    fn a_text_stays_inside_its_quotes() {
        assert_eq!(text_literal("it's \\"), " N'it''s \\' ");
        assert_eq!(text_literal("a\\\nb"), "(CAST(N'' AS nvarchar(max)) + N'a\\' + N'\nb')");
    }

    #[test]
    fn a_literal_is_cast_only_where_that_is_needed_and_allowed() {
        let cast = |query| cast_text_literals(query, |text| (text == "d").then(|| "date".to_owned()));
        assert_eq!(cast("x in (N'd', 'e') -- 'd'"), "x in ( CAST(N'd' AS date), 'e') -- 'd'");
        assert_eq!(cast("system_time as of 'd' where x ='d'"), "system_time as of 'd' where x = CAST(N'd' AS date)");
        for query in ["cast(N'd' as DATE)", "t for system_time between 'd' and 'd'"] {
            assert_eq!(cast(query), query);
        }
    }

    #[test]
    fn a_with_clause_is_cut_off() {
        let cut = split_with_clause("with a as (select ')') select * from a");
        assert_eq!(cut, Some(("with a as (select ')') ", "select * from a")));
        assert_eq!(split_with_clause("select * from a with (nolock)"), None);
    }

    #[test]
    fn a_temporary_table_does_not_outlast_a_batch_with_parameters() {
        let loses = |first: &str| {
            let all = batches(&format!("{first}\ngo\nselect * from #t")).unwrap();
            all[0].loses_state_for(&all[1..])
        };
        assert!(loses("select :day d into #t") && loses("use other; print :day"));
        assert!(!loses("select :n d into #t") && !loses("insert into #t values (:day)"));
    }
}
