//! The fields that people know from Airflow, GitHub Actions, Argo, Dagu, Kestra and Azure Data Factory, and ours for them.

use crate::names::unknown;

/// Each row has their words, a field of the place where it applies, and the advice. Case, `-` and `_` don't count.
const WORDS: [(&str, &str, &str); 26] = [
    ("name id dagid", "steps", "write `workflow: NAME`"),
    ("schedule scheduleinterval cron trigger triggers", "steps", "write `on: {schedule: \"0 2 * * *\"}`"),
    ("timezone catchup", "steps", "put `time_zone` and `missed` in `on.schedule`"),
    ("tasks jobs activities templates", "steps", "write `steps`, a map from names to steps"),
    ("inputs parameters arguments", "steps", "write `params`"),
    ("variables", "steps", "write `vars`"),
    ("maxactiveruns concurrency", "steps", "write `overlap: queue` or `overlap: forbid`"),
    ("retries retry", "steps", "write `defaults: {retry: 3}`"),
    ("defaultargs env environment queue image shell files", "steps", "use `defaults` for fields that all steps share"),
    ("email mailon notify notifications onfailure onfailurecallback", "alert", "write `alert: {to: [CHANNEL]}`"),
    ("cron", "schedule", "write `schedule: \"0 2 * * *\"`"),
    ("workflowdispatch manual", "schedule", "remove it, since `relais run` can start any workflow"),
    ("workflowrun", "schedule", "write `after: NAME`"),
    ("depends dependson dependencies after upstream", "needs", "write `needs: [STEP]`"),
    ("triggerrule runif", "needs", "write `needs: {STEP: failed}`, or `finished` for any outcome"),
    ("retries maxretries retrypolicy retrystrategy", "retry", "write `retry: 3`"),
    ("retrydelay", "retry", "write `retry: {max_attempts: 3, initial_interval: 5m}`"),
    ("script bashcommand bash cmd commands", "run", "write `run`"),
    ("when condition precondition preconditions", "if", "write `if`"),
    ("matrix strategy withitems withparam loop expand", "for_each", "write `for_each`"),
    ("artifacts outputs", "keep", "write `keep` for files; to return a value, write it to $RELAIS_RESULT_FILE"),
    ("continueonerror continueon softfail ignoreerrors", "allow_failure", "write `allow_failure: true`"),
    ("timeoutminutes timeoutsec executiontimeout dagruntimeout", "timeout", "write `timeout: 30m`"),
    ("workingdirectory workingdir workdir dir", "cwd", "write `cwd`"),
    ("runson pool nodeselector", "requires", "write `queue`, or `requires: {labels: …}`"),
    ("environment variables envvars", "env", "write `env`"),
];

/// Says that there is no such field, and which of the `known` ones does its job.
pub(super) fn unknown_field(name: &str, known: &[&str]) -> String {
    let word = name.to_lowercase().replace(['-', '_'], "");
    let row = WORDS.iter().find(|(theirs, place, _)| known.contains(place) && theirs.split(' ').any(|one| one == word));
    match row {
        Some((.., advice)) => format!("there is no field `{name:.80}`; {advice}"),
        None => unknown("field", name, known.iter().copied()),
    }
}

/// The beginnings of their placeholders, without spaces, and ours for them.
const PLACEHOLDERS: [(&str, &str); 5] = [
    ("{{ds}} {{ds| {{ds_nodash", "`${{ run.date }}`"),
    ("{{execution_date {{logical_date {{data_interval_", "`${{ run.time }}` or `${{ run.previous_time }}`"),
    (
        "{{params. {{dag_run.conf {{workflow.parameters. {{inputs.parameters. @{pipeline() @pipeline()",
        "`${{ params.NAME }}`",
    ),
    ("{{ti.xcom_pull @{activity( @activity(", "`${{ steps.NAME.result }}`"),
    ("$GITHUB_OUTPUT", "JSON to $RELAIS_RESULT_FILE"),
];

/// Finds a placeholder that another tool would fill in. Here, `where day = '{{ ds }}'` would succeed without any row.
pub(super) fn placeholder_in(text: &str) -> Option<String> {
    let text = text.replace(' ', "");
    PLACEHOLDERS.iter().find_map(|(theirs, ours)| {
        let found = theirs.split(' ').find(|one| text.contains(one))?;
        Some(format!(
            "contains `{found}`, a placeholder from another tool that Relais doesn't expand; write {ours}. To pass the text \
             unchanged, write it as a string in an expression, like `${{{{ '{{{{ ds }}}}' }}}}`, which a script can read from `env`"
        ))
    })
}
