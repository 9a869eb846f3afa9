//! Generates staging pipelines whose SQL is hidden in a script, and takes each through a random history of failures, retries and
//! parallel runs. If every run ends green and nobody was warned, the warehouse must equal the source.

use crate::node::Node;
use crate::random_trees::Dice;
use crate::run::{Folder, THEN, size};
use crate::servers::databases::{Database, sqlite};
use serde_json::{Value, json};

const EVENTS: u64 = 4;
/// These warnings don't excuse a wrong warehouse: the first reports a repair, and no two days here share a row.
const HARMLESS_WARNINGS: [&str; 2] = ["The rows have now been loaded again", "may overwrite with older rows"];

/// Fails before it touches anything if the test has planted a fault for its step.
const SCRIPT: &str =
    r#"cd "$(dirname "$0")" && test ! -e "fault-$2" && sqlite3 -bail -cmd '.timeout 60000' "$1" <"$2.sql""#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    Table,
    Files,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cursor {
    /// Each run loads the data of its own date.
    None,
    WithoutCommit,
    AtEndOfRun,
    AfterMerge,
    /// Opts out of all protection.
    WithCopy,
}

#[derive(Clone, Copy, Debug)]
struct Shape {
    source: Source,
    cursor: Cursor,
    appends: bool,
    seed: u64,
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Correct,
    /// A run is still red, or a warning asked a person to look.
    NeedsPerson,
    SilentlyWrong,
}

struct History<'a> {
    node: &'a Node,
    shape: Shape,
    dice: Dice,
    name: String,
    database: Database,
    share: Folder,
    steps: Vec<&'static str>,
    days: u64,
    runs: Vec<String>,
    story: Vec<String>,
}

impl<'a> History<'a> {
    fn new(node: &'a Node, shape: Shape) -> Self {
        let mut history = Self {
            node,
            shape,
            dice: Dice(shape.seed),
            name: format!("orders{}", shape.seed),
            database: sqlite(),
            share: Folder::new(),
            steps: Vec::new(),
            days: 0,
            runs: Vec::new(),
            story: Vec::new(),
        };
        history.create_tables_and_scripts();
        history.apply();
        history
    }

    fn create_tables_and_scripts(&self) {
        let key = if self.shape.appends { "" } else { "PRIMARY KEY" };
        self.database.sql(&format!(
            "CREATE TABLE source (id int, day text); CREATE TABLE stage (id int, day text); CREATE TABLE orders (id int {key}, day text)"
        ));

        let verb = if self.shape.appends { "INSERT" } else { "REPLACE" };
        self.share.write("step.sh", SCRIPT, THEN);
        self.share.write("clear.sql", "DELETE FROM stage;", THEN);
        self.share.write("check.sql", "SELECT count(*) FROM stage;", THEN);
        self.share.write("merge.sql", &format!("{verb} INTO orders SELECT * FROM stage;"), THEN);
        self.share.write("report.sql", "SELECT count(*) FROM orders;", THEN);
    }

    fn copy(&self, replaces: bool) -> Value {
        let (database, share) = (format!("{}-db", self.name), format!("{}-share", self.name));
        let from = match (self.shape.source, self.shape.cursor) {
            (Source::Table, Cursor::None) => {
                json!({"connection": database, "query": "SELECT * FROM source WHERE day = :day", "params": {"day": "${{ run.date }}"}})
            }
            (Source::Table, _) => json!({"connection": database, "table": "source", "since": {"column": "id"}}),
            (Source::Files, Cursor::None) => {
                json!({"connection": share, "path": "in/${{ run.date }}.csv", "format": "csv"})
            }
            (Source::Files, _) => {
                json!({"connection": share, "path": "in/", "format": "csv", "modified": {"since": "last_success"}})
            }
        };
        let cursor = match self.shape.cursor {
            Cursor::None => Value::Null,
            Cursor::WithoutCommit => json!({"name": self.name}),
            Cursor::AtEndOfRun => json!({"name": self.name, "commit": "run"}),
            Cursor::AfterMerge => json!({"name": self.name, "commit": {"after": "merge"}}),
            Cursor::WithCopy => json!({"name": self.name, "commit": "step"}),
        };
        json!({"from": from, "to": {"connection": database, "table": "stage", "replace": replaces}, "cursor": cursor})
    }

    fn apply(&mut self) {
        let may_replace = !matches!(self.shape.cursor, Cursor::WithoutCommit | Cursor::WithCopy);
        let replaces = may_replace && self.dice.below(2) == 0;
        let [checks, reports] = [(); 2].map(|()| self.dice.below(2) == 0);
        let chain = [("clear", !replaces), ("pull", true), ("check", checks), ("merge", true), ("report", reports)];
        self.steps = chain.into_iter().filter_map(|(step, exists)| exists.then_some(step)).collect();

        let mut steps = json!({});
        for (at, &step) in self.steps.iter().enumerate() {
            steps[step] = match step {
                "pull" => json!({"copy": self.copy(replaces)}),
                _ => json!({"command": ["sh", self.share.join("step.sh"), self.database.end.connection["path"], step]}),
            };
            steps[step]["needs"] = json!(self.steps[at.saturating_sub(1)..at]);
        }
        self.story.push(format!("{:?} with {:?}", self.shape, self.steps));

        let name = &self.name;
        self.node.add_connection(&format!("{name}-db"), &self.database.end);
        self.node.add_connection(&format!("{name}-share"), &self.share.end());
        self.node.home.write(
            &format!("project/{name}.yaml"),
            &json!({"workflow": name, "steps": steps}).to_string(),
            THEN,
        );
        self.node.run("apply project");
        std::fs::remove_dir_all(self.node.home.join("project")).unwrap();
    }

    /// Adds the next day's two rows to the source, both to its table and as a file. Returns the date.
    fn deliver(&mut self) -> String {
        self.days += 1;
        let (day, first, second) = (format!("2020-01-{:02}", self.days), self.days * 10, self.days * 10 + 1);
        self.database.sql(&format!("INSERT INTO source VALUES ({first}, '{day}'), ({second}, '{day}')"));
        let rows = format!("id,day\n{first},{day}\n{second},{day}\n");
        self.share.write(&format!("in/{day}.csv"), &rows, THEN + self.days);
        day
    }

    fn list_runs(&self, filter: &str) -> Vec<String> {
        self.node.run(&format!("runs --workflow {} -o quiet{filter}", self.name)).lines().map(str::to_owned).collect()
    }

    /// Notes the warnings that a command prints.
    fn command(&mut self, line: &str) {
        let output = self.node.command(line).output().unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        // Exit code 3 reports a failed run.
        assert!(matches!(output.status.code(), Some(0 | 3)), "{line}: {printed}\n{}", self.story.join("\n"));
        self.story.push(line.to_owned());
        self.story.extend(printed.lines().filter(|line| line.contains("warning:")).map(str::to_owned));
    }

    fn wait_for(&mut self, run: &str) {
        self.node.command(&format!("wait {run}")).output().unwrap();
        let shown = self.node.show(run);
        self.story.push(format!("{run} {} {}", shown["state"], shown["error"]));
        let warnings = shown["warnings"].as_array().into_iter().flatten();
        self.story.extend(warnings.map(|warning| format!("warning: {warning}")));
    }

    /// Delivers the data of some days together, and starts all their runs at once.
    fn load_days(&mut self, count: u64) {
        let dates: Vec<String> = (0..count).map(|_| self.deliver()).collect();
        match &dates[..] {
            [date] => self.command(&format!("run {} --time {date}", self.name)),
            [first, .., last] => {
                self.command(&format!("backfill {} --from {first} --to {last} --parallel {count}", self.name))
            }
            [] => {}
        }

        for run in self.list_runs("") {
            if !self.runs.contains(&run) {
                self.wait_for(&run);
                self.runs.push(run);
            }
        }
    }

    fn retry(&mut self, run: &str) {
        self.command(&format!("retry {run} --yes"));
        self.wait_for(run);
    }

    /// Returns the failed runs in a random order.
    fn failed_runs(&mut self) -> Vec<String> {
        let mut failed = self.list_runs(" --state failed");
        failed.sort_by_cached_key(|_| self.dice.below(1_000));
        failed
    }

    fn disturbed_event(&mut self) {
        let scripts: Vec<&str> = self.steps.iter().copied().filter(|step| *step != "pull").chain(["merge"]).collect();
        let fault = if self.dice.below(3) > 0 { self.dice.pick(&scripts) } else { "none" };
        self.story.push(format!("fault in {fault}"));
        self.share.write(&format!("fault-{fault}"), "", THEN);

        match (self.dice.below(4), self.failed_runs().first()) {
            (0, Some(run)) => self.retry(run),
            (1, _) => self.load_days(3),
            _ => self.load_days(1),
        }
        std::fs::remove_file(self.share.join(format!("fault-{fault}"))).unwrap();
    }

    fn outcome(&self) -> Outcome {
        let is_serious =
            |line: &String| line.contains("warning:") && !HARMLESS_WARNINGS.iter().any(|text| line.contains(text));
        let rows = |table: &str| self.database.sql(&format!("SELECT * FROM {table} ORDER BY id"));

        if self.story.iter().any(is_serious) || self.list_runs(" --state succeeded").len() < self.runs.len() {
            Outcome::NeedsPerson
        } else if rows("orders") == rows("source") {
            Outcome::Correct
        } else {
            Outcome::SilentlyWrong
        }
    }

    /// Returns the outcome, and the story that led to it.
    fn play(mut self) -> (Outcome, String) {
        self.load_days(2);
        let has_warnings = self.story.iter().any(|line| line.contains("warning:"));
        assert!(
            !has_warnings && self.outcome() == Outcome::Correct,
            "good nights need nobody:\n{}",
            self.story.join("\n")
        );

        (0..EVENTS).for_each(|_| self.disturbed_event());
        self.failed_runs().iter().for_each(|run| self.retry(run));
        (self.outcome(), self.story.join("\n"))
    }
}

fn check_all_shapes(source: Source) {
    let node = Node::start("--name one --slots 4");
    let rounds = if size("RELAIS_LONG", 0) == 1 { 12 } else { 1 };
    let mut seeds = size("RELAIS_SEED", 1_000 * source as u64)..;
    let mut correct = 0;

    for cursor in [Cursor::None, Cursor::WithoutCommit, Cursor::AtEndOfRun, Cursor::AfterMerge].repeat(rounds) {
        for (appends, seed) in [true, false].into_iter().zip(&mut seeds) {
            let shape = Shape { source, cursor, appends, seed };
            let (outcome, story) = History::new(&node, shape).play();
            println!("{shape:?}: {outcome:?}");
            assert_ne!(outcome, Outcome::SilentlyWrong, "{story}");
            assert!(
                cursor != Cursor::AfterMerge || outcome == Outcome::Correct,
                "a named merge needs nobody:\n{story}"
            );
            correct += usize::from(outcome == Outcome::Correct && cursor != Cursor::AfterMerge);
        }
    }
    assert!(correct >= rounds, "warning about everything would prove nothing");
}

#[test]
#[ignore = "needs sqlite3"]
fn green_runs_without_warnings_merge_each_row_of_a_table_once() {
    check_all_shapes(Source::Table);
}

#[test]
#[ignore = "needs sqlite3"]
fn green_runs_without_warnings_merge_each_file_once() {
    check_all_shapes(Source::Files);
}

#[test]
#[ignore = "needs sqlite3"]
fn the_check_catches_a_cursor_that_ignores_its_merge() {
    let node = Node::start("--name one --slots 4");
    let play = |seed| {
        History::new(&node, Shape { source: Source::Table, cursor: Cursor::WithCopy, appends: true, seed }).play()
    };
    assert!((0..20).any(|seed| play(seed).0 == Outcome::SilentlyWrong));
}
