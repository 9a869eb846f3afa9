//! Reads from the text of steps which cursors they have, and what other steps do to the tables that they fill.
//!
//! SQL can stand in a query or in a script, and in any dialect. So this looks only at words.

use super::kinds::copy::written_ends;
use super::{Step, StepKind, Workflow};
use crate::expression::template::{OPEN, paths_in};
use relais_copy_spec::Commit;
use relais_spec::json::Json;

/// The words before the name of a table that a statement empties.
const EMPTYING: [&[&str]; 4] =
    [&["delete", "from"], &["drop", "table"], &["table", "if", "exists"], &["replace", "table"]];

/// With one of these words, an `INSERT` probably deals with rows that are there already.
const OF_UPSERTS: [&str; 11] =
    ["conflict", "replace", "merge", "duplicate", "ignore", "exists", "not", "except", "left", "delete", "update"];

/// Returns the words of a text in small letters. Of a name with a schema, only the last part stays.
fn words_of(text: &str) -> Vec<String> {
    let plain = with_expressions_as_letters(text).replace("\\n", " ").replace("\\t", " ").replace("\\r", " ");
    let plain = plain.replace("\\\"", "").replace(['`', '[', ']'], "").to_lowercase();
    let words = plain.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '.'));
    words.filter_map(|word| word.rsplit('.').next()).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Makes one word of a name like `stage_${{ item.table }}`.
fn with_expressions_as_letters(text: &str) -> String {
    let mut pieces = text.split(OPEN);
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (expression, after) = piece.split_once("}}").unwrap_or(("", piece));
        plain += &expression.trim().replace(|c: char| !c.is_alphanumeric(), "_");
        plain += after;
    }
    plain
}

/// Returns the statements in the JSON of a step, in small letters. T-SQL needs no semicolon, so some lines begin one, too.
fn statements_of(text: &str) -> Vec<String> {
    let mut marked = String::new();
    for line in text.to_lowercase().split("\\n") {
        let words = words_of(line);
        let begins_statement = words.first().is_some_and(|word| ["go", "truncate", "exec"].contains(&word.as_str()));
        let is_whole = line.contains("truncate table ") && !line.trim_end().ends_with(',');

        marked.push(if begins_statement { ';' } else { ' ' });
        marked += line;
        marked.push(if is_whole { ';' } else { ' ' });
    }
    marked.split(';').map(str::to_owned).collect()
}

impl Step {
    /// Returns whether it is a copy with a cursor.
    pub(crate) fn is_incremental(&self) -> bool {
        let from = self.copy().unwrap_or_default().get("from");
        from.given("since").is_some() || from.get("modified").get("since") == "last_success".into()
    }

    /// Returns the name of its cursor, with the expressions.
    pub(crate) fn cursor_name(&self) -> Option<String> {
        let name = self.copy()?.get("cursor").given("name")?;
        Some(name.as_str().unwrap_or(name.text().into()).into_owned())
    }

    pub(crate) fn commits_with_run(&self) -> bool {
        self.copy().is_some_and(|copy| copy.get("cursor").get("commit") == Commit::Run.as_str().into())
    }

    /// Returns the table of a copy's `from` or `to`, as a word.
    pub(crate) fn table_of(&self, end: &str) -> Option<String> {
        words_of(self.copy()?.get(end).given("table")?.text()).pop()
    }

    pub(crate) fn has_any_word(&self, wanted: &[&str]) -> bool {
        words_of(self.work().text()).iter().any(|word| wanted.contains(&word.as_str()))
    }

    /// Returns whether its SQL inserts rows without regard to those that are there already.
    pub(crate) fn only_inserts(&self) -> bool {
        self.has_any_word(&["insert"]) && !self.has_any_word(&OF_UPSERTS)
    }

    /// Returns the first table to which it adds rows without regard to those that are there already.
    pub(crate) fn appended_table(&self) -> Option<String> {
        if let Some(copy) = self.copy() {
            let upserts = copy.get("to").given("upsert").is_some();
            let appends = !self.is_incremental() && !self.replaces() && !upserts;
            return if appends { self.table_of("to") } else { None };
        }
        if !self.only_inserts() {
            return None;
        }

        let mut from_into = words_of(self.work().text()).into_iter().skip_while(|word| word != "into");
        from_into.nth(1)
    }

    /// Returns whether it is a load that deletes the rows of its table first.
    pub(crate) fn replaces(&self) -> bool {
        self.copy().is_some_and(|copy| copy.get("to").get("replace").as_bool() == Some(true))
    }

    /// Returns the tables from which its statements delete rows. It leaves out a statement whose `where` passes `keeps_rows`.
    fn deletes_from(&self, keeps_rows: impl Fn(&str) -> bool) -> Vec<String> {
        let mut tables = Vec::new();
        for statement in statements_of(self.work().text()) {
            if statement.split_once("where").is_some_and(|(_, condition)| keeps_rows(condition)) {
                continue;
            }

            let words = words_of(&statement);
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            // One `truncate` can name several tables.
            let truncated_from = words.iter().position(|word| *word == "truncate").unwrap_or(words.len());
            let is_emptied =
                |at: &usize| *at > truncated_from || EMPTYING.iter().any(|verb| words[..*at].ends_with(verb));
            tables.extend((0..words.len()).filter(is_emptied).map(|at| words[at].to_owned()));
        }
        tables
    }

    /// Returns whether it deletes rows from the target of a copy. A condition with `<` only removes old rows.
    pub(crate) fn empties_target_of(&self, copy: &Self) -> bool {
        copy.table_of("to").is_some_and(|table| self.deletes_from(|condition| condition.contains('<')).contains(&table))
    }

    /// Returns the connection and the name of each table from which it deletes all rows.
    pub(crate) fn wiped_tables(&self) -> Vec<(Json, Json)> {
        let work = self.work();
        match self.kind {
            StepKind::Sql => {
                self.deletes_from(|_| true).into_iter().map(|name| (work.get("connection"), name.into())).collect()
            }
            _ if self.replaces() => vec![(work.get("to").get("connection"), work.get("to").get("table"))],
            _ => Vec::new(),
        }
    }

    /// Returns whether it writes the rows of a copy's target to another place. To tidy or to count them is no merge.
    pub(crate) fn merges_target_of(&self, copy: &Self) -> bool {
        let Some(table) = copy.table_of("to") else { return false };
        if let Some(own) = self.copy() {
            return self.table_of("to").as_ref() != Some(&table) && words_of(own.get("from").text()).contains(&table);
        }

        statements_of(self.work().text()).iter().map(|statement| words_of(statement)).any(|words| {
            let written = words.windows(2).find(|pair| pair[0] == "into" || pair[0] == "update" || pair[0] == "merge");
            let counts = words.iter().any(|word| word == "count");
            words.contains(&table) && !counts && written.is_some_and(|pair| pair[1] != table)
        })
    }
}

impl Workflow {
    /// Returns whether a step after the copy at this position does more than to check its data, or to tell of it.
    pub(crate) fn may_use_data_of(&self, at: usize) -> bool {
        let only_checks = |step: &Step| {
            let may_write = step.has_any_word(&["into", "update", "merge", "call", "exec", "create"]);
            step.kind == StepKind::Sql && step.work().given("expect").is_some() && !may_write
        };
        self.steps.iter().any(|step| step.before[at] && !step.kind.is_for_people() && !only_checks(step))
    }

    /// Returns the positions of the copies with `commit: run`.
    pub(crate) fn copies_with_turns(&self) -> Vec<usize> {
        (0..self.steps.len()).filter(|at| self.steps[*at].commits_with_run()).collect()
    }

    /// Returns the positions of the steps that put the data of those copies where other runs can reach it. If a copy brings
    /// files, a later load fills the staging table.
    pub(crate) fn staging_steps(&self) -> Vec<usize> {
        let copies = self.copies_with_turns();
        let stages = |at: &usize| {
            let step = &self.steps[*at];
            let follows_files = |copy: &usize| step.before[*copy] && self.steps[*copy].table_of("to").is_none();
            let is_load = copies.iter().any(follows_files) && step.table_of("to").is_some();
            is_load || copies.contains(at) && !step.delivers()
        };
        (0..self.steps.len()).filter(stages).collect()
    }

    /// Returns each step that writes staged rows to another table, after the step that has staged them.
    pub(crate) fn merges(&self) -> Vec<(&Step, &Step)> {
        let merges_of = |at: usize| {
            let staging = &self.steps[at];
            let merges = self.steps.iter().filter(move |step| step.before[at] && step.merges_target_of(staging));
            merges.map(move |merge| (staging, merge))
        };
        self.staging_steps().into_iter().flat_map(merges_of).collect()
    }

    /// Returns the parameters and the parts of the item by which a copy chooses its data, also through earlier steps.
    pub(crate) fn values_behind(&self, copy: &Step, fields: &Json) -> Vec<Vec<String>> {
        let mut paths = paths_in(fields);
        for at in self.order.iter().rev().filter(|at| copy.before[**at]) {
            let earlier = &self.steps[*at];
            if paths.iter().any(|path| path[0] == "steps" && path.get(1) == Some(&earlier.name)) {
                paths.extend(paths_in(&earlier.own).into_iter().filter(|path| path[0] != "item"));
            }
        }
        paths.into_iter().filter(|path| path[0] == "params" || path[0] == "item").collect()
    }

    /// Returns the line that gives the cursor of a step a name. `more` are further fields.
    pub(crate) fn cursor_line(&self, copy: &Step, more: &str) -> String {
        let mut values = self.values_behind(copy, &written_ends(&copy.work()));
        if copy.has_list() && values.iter().all(|path| path[0] != "item") {
            values.push(vec!["item".to_owned()]);
        }

        let parts: Vec<String> = values.iter().map(|path| format!("-${{{{ {} }}}}", path.join("."))).collect();
        let name = copy.cursor_name().unwrap_or_else(|| format!("{}-{}{}", self.name, copy.name, parts.concat()));
        format!("cursor: {{name: \"{name}\"{more}}}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncate_without_a_semicolon_ends_with_its_line() {
        let statements = statements_of(r"TRUNCATE TABLE [dbo].[stage]\nINSERT INTO log\nSELECT 1\nGO\nDELETE FROM t");
        let words: Vec<String> = statements.iter().map(|statement| words_of(statement).join(" ")).collect();
        assert_eq!(words, ["", "truncate table stage", "insert into log select 1", "go delete from t"]);
    }
}
