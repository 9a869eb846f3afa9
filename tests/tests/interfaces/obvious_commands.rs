//! Commands as a new user would type them: names instead of ids, `last`, short forms, and a renamed workflow.

use relais_tests::cluster::{Cluster, Options, program};
use serde_json::Value;
use std::fs;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// A user with a cluster and a home directory, which is also the working directory.
struct User {
    cluster: Cluster,
    home: TempDir,
}

struct Ended {
    code: i32,
    output: String,
    messages: String,
}

impl User {
    fn new() -> Self {
        Self { cluster: Cluster::start(1, Options::default()), home: tempfile::tempdir().expect("a directory") }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).expect("a file");
    }

    fn run(&self, line: &str) -> Ended {
        let mut command = Command::new(program::program());
        command.args(line.split(' ')).current_dir(self.home.path()).stdin(Stdio::null());
        command.env("RELAIS_ADDR", self.cluster.nodes[0].http.to_string());
        command.env("XDG_STATE_HOME", self.home.path().join(".state"));

        let ended = command.output().expect("the binary runs");
        let [output, messages] = [ended.stdout, ended.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Ended { code: ended.status.code().expect("an exit code"), output, messages }
    }

    /// Returns the output of a command that must succeed.
    #[track_caller]
    fn output(&self, line: &str) -> String {
        let ended = self.run(line);
        assert_eq!(ended.code, 0, "{line}: {}{}", ended.output, ended.messages);
        ended.output.trim_end().to_owned()
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, words: &str) {
        let ended = self.run(line);
        assert!(ended.code == code && ended.messages.contains(words), "{line}: {} {}", ended.code, ended.messages);
    }

    fn job(&self, reference: &str) -> Value {
        self.output(&format!("job {reference} -o json")).parse().expect("JSON")
    }
}

#[test]
fn a_renamed_workflow_is_reported_until_it_is_pruned() {
    let user = User::new();
    let workflow =
        |name| format!("workflow: {name}\non: {{schedule: '0 3 1 1 *'}}\nsteps: {{send: {{run: 'true'}}}}\n");
    user.write("relais.yaml", "project: shop\n");
    user.write("invoices.yaml", &workflow("draft"));
    user.output("apply . --strict");

    user.write("invoices.yaml", &workflow("invoices"));
    for path in [".", "invoices.yaml"] {
        user.fails(
            &format!("apply {path} --strict"),
            2,
            "`draft` is no longer in the project's files, but is still active",
        );
    }
    assert_eq!(user.output("workflows -o quiet"), "draft");

    user.output("apply .");
    user.fails("diff .", 1, "`draft`");

    user.output("workflows pause draft");
    user.output("apply . --strict");
    user.fails("apply . --prune", 1, "`draft`, which is paused");
    user.output("apply . --prune --force");
    user.output("diff .");
    assert_eq!(user.output("workflows -o quiet"), "invoices");
}

#[test]
fn a_schedule_is_run_and_read_by_its_name() {
    let user = User::new();
    user.output("schedules set report --cron @yearly -- printenv RELAIS_DATE");
    user.fails("logs report", 1, "has no stored run");

    assert_eq!(user.output("run report --time 2026-12-23 --follow"), "2026-12-23");
    assert_eq!(user.output("schedules trigger report --time 2026-12-24 --follow"), "2026-12-24");
    assert_eq!(user.output("logs report"), "2026-12-24");
    assert_eq!(user.output("schedules logs report"), "2026-12-24");
    assert_eq!(user.output("runs --schedule report -o quiet").lines().count(), 2);

    user.fails("delete report", 2, "requires an id");
    user.fails("run report -p a=1", 2, "has no parameters");
    user.fails("run report --key once", 2, "--key");
    user.fails("logs reprot", 2, "is named `reprot`");
}

#[test]
fn last_follows_triggers_retries_and_backfills() {
    let user = User::new();
    user.output("schedules set report --cron @yearly -- false");
    let waiting = user.output("submit --delay 1h -- true");

    let triggered = user.output("schedules trigger report");
    assert_eq!(user.job("last")["id"], triggered);
    assert_eq!(user.run("wait last").code, 1);

    user.output("submit --delay 1h -- true");
    user.output(&format!("retry {triggered}"));
    assert_eq!(user.job("last")["id"], triggered);

    user.write("daily.yaml", "workflow: daily\non: {schedule: '0 3 * * *'}\nsteps: {only: {run: 'true'}}\n");
    user.output("apply daily.yaml");
    user.output("backfill daily --from 2026-12-01 --to 2026-12-03");
    user.fails("cancel last", 1, "`last` is ambiguous");
    assert_eq!(user.job(&waiting)["state"], "scheduled");
}

#[test]
fn short_forms_and_hyphens_work_and_results_keep_their_order() {
    let user = User::new();
    user.write(
        "report.yaml",
        r#"workflow: report
steps:
  count-rows:
    retry: 1
    run: |
      [ "$RELAIS_ATTEMPT" = 2 ]
      echo '{"total": 2, "city": "Oslo"}' > "$RELAIS_RESULT_FILE"
  print-all:
    needs: count-rows
    command: [echo, "rows: ${{ steps.count-rows.result }}"]
  sign-off: {approval: Send it?}
"#,
    );
    user.output("apply report.yaml");
    user.output("run report");

    user.cluster.until("the approval", |_| (user.run("approve last").code == 0).then_some(()));
    user.output("wait last");
    assert_eq!(user.output("logs report/print-all"), r#"rows: {"total":2,"city":"Oslo"}"#);
    user.fails("approve last", 2, "no step of this run is waiting");
}

#[test]
fn a_trial_prints_the_warnings_of_check() {
    let user = User::new();
    user.write("dated.yaml", "workflow: dated\nsteps: {save: {command: [echo, '{{ run.date }}.csv']}}\n");

    for line in ["check dated.yaml", "run dated.yaml --wait"] {
        let ended = user.run(line);
        let said = ended.output + &ended.messages;
        assert!(said.contains("write `${{ run.date }}`"), "{line}: {said}");
    }
}

#[test]
fn cluster_set_prints_only_the_given_settings() {
    assert_eq!(User::new().output("cluster set reassign_after=45s"), "reassign_after is now 45s");
}
