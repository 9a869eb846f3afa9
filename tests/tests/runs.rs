//! The driver of workflows on a ledger in memory: stored versions, large results, and records that are too long.

mod at_most_once;
mod merges;

use relais_protocol::codec::encoded_len;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{BATCH_BYTES_MAX, Record};
use relais_protocol::workflows::workflow::{RunChange, step_ids};
use relais_tests::runs_in_memory::RunsInMemory;
use relais_workflow::{Driver, Workflow, check, failure_in_place_of, sample_job};
use serde_json::{Value, json};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

fn start(cluster: &mut RunsInMemory, steps: &Value) -> JobId {
    let text = json!({"workflow": "w", "steps": steps}).to_string();
    cluster.start(&check(text.as_bytes(), None).expect("a valid workflow").text)
}

fn job(cluster: &RunsInMemory, id: JobId) -> Job {
    cluster.ledger.job(id).expect("a job")
}

fn step(cluster: &RunsInMemory, run: JobId, name: &str) -> Job {
    job(cluster, step_ids(run, 0, name).1)
}

fn payload(job: &Job) -> Value {
    serde_json::from_str(&job.spec.payload).expect("a payload")
}

/// Each definition stands for one that an earlier release has stored, before the check existed that refuses it now.
#[test]
fn a_stored_version_runs_although_the_checks_refuse_it() {
    let plain = json!({"a": {"run": ":"}});
    let too_many: Value = (0..501).map(|number| (format!("s{number}"), json!({"run": ":"}))).collect();
    for mut definition in [
        json!({"steps": plain, "colour": "red"}),
        json!({"steps": plain, "defaults": {"alert": {}}}),
        json!({"steps": plain, "params": {"Day": {"default": "x", "hint": 1}}}),
        json!({"steps": plain, "params": {"long": {"default": "x".repeat(70_000)}}, "on": {"schedule": "0 0 * * *"}}),
        json!({"steps": plain, "on": {"schedule": {"cron": "0 0 30 2 *", "overlap": "sometimes"}}}),
        json!({"steps": plain, "on": {"files": {"path": "../"}, "webhook": {"params": {"x": 1}}}, "alert": {"late": 0}}),
        json!({"steps": too_many}),
        json!({"steps": {"Upper-Case": {"run": ":", "shell": "zsh"}}}),
        json!({"steps": {"a": {"run": "echo ${{ run.date }}", "parallel": 2, "keep": ["*"]}}}),
        json!({"steps": {"a": {"command": ["sh", "-c", "${{ run.date }}"]}}}),
        json!({"steps": {"a": {"http": {"url": "http://${{ 'localhost' }}/"}}}}),
        json!({"steps": {"a": {"run": ":"}, "b": {"needs": "a", "run": ":", "if": "${{ steps.a.state != 'done' }}"}}}),
        json!({"steps": {"a": {"run": ":", "if": "${{ true or 1 > 'x' or run.typo }}"}}}),
    ] {
        definition["workflow"] = "w".into();
        let text = definition.to_string();
        assert!(check(text.as_bytes(), None).is_err(), "the checks take {text:.200}");

        let mut cluster = RunsInMemory::default();
        let run = cluster.start(&text);
        cluster.settle(|_| "null".to_owned());
        let run = job(&cluster, run);
        assert_eq!(run.state.name(), StateName::Succeeded, "{text:.200}: {:?}", run.error);
    }
}

/// The job of a step is checked like a submit when its values are known. So a stricter check of jobs would fail open runs.
#[test]
fn the_jobs_of_a_version_from_0_6_0_still_pass_as_submits() {
    let text = include_str!("runs/workflow-0.6.0.json").trim_end();
    for step in &Workflow::load(text.as_bytes()).expect("a stored version").steps {
        assert_eq!(sample_job(step).err(), None, "{}", step.name);
    }
    // A new definition can't have Bash syntax without `shell`.
    let text = text.replace("[[ -n $(cat) ]]", "grep .");
    let applied_again = check(text.as_bytes(), None).expect("a valid workflow");
    assert_eq!(applied_again.text, text, "an unchanged file would become a new version");
}

#[test]
fn a_mistake_with_all_results_fails_its_step_with_a_short_error() {
    let mut cluster = RunsInMemory::default();
    let mistakes =
        ["{'a': 1}[steps.a.results]", "[1][steps.a.results | join]", "steps.a.results | batch(steps.a.results)"];
    let runs = mistakes.map(|mistake| {
        let wrong = json!({"needs": "a", "command": ["echo", format!("${{{{ {mistake} }}}}")]});
        start(&mut cluster, &json!({"a": {"for_each": "${{ range(4) }}", "run": ":"}, "b": wrong}))
    });
    cluster.settle(|_| json!("x".repeat(60_000)).to_string());

    for run in runs {
        let error = job(&cluster, run).error.expect("an error").message;
        assert!(error.text().starts_with("step `b` failed") && error.text().len() < 500, "{error:.1000}");
    }
}

#[test]
fn a_failure_takes_the_place_of_a_refused_job_or_group() {
    let mut cluster = RunsInMemory::default();
    let run = start(
        &mut cluster,
        &json!({
            "single": {"run": ":"},
            "group": {"for_each": [1, 2], "run": ":"},
            "handler": {"needs": {"single": "failed", "group": "failed"}, "run": ":"},
        }),
    );

    let refused = Driver::default().decide(&|| &cluster.ledger);
    cluster.apply(refused.iter().filter_map(|record| failure_in_place_of(record, "it is too long")).collect());
    cluster.settle(|_| "null".to_owned());

    for name in ["single", "group"] {
        let error = step(&cluster, run, name).error.expect("an error");
        assert_eq!(error.message, "its job could not be stored, because it is too long");
    }
    assert_eq!(step(&cluster, run, "handler").state.name(), StateName::Succeeded);
    assert_eq!(job(&cluster, run).state.name(), StateName::Failed);
}

#[test]
fn a_long_keep_is_not_copied_into_a_thousand_jobs_at_once() {
    let with_paths = |count: usize| {
        let keep: Vec<String> = (0..count).map(|number| format!("{number:0200}")).collect();
        json!({"for_each": "${{ range(1000) }}", "run": ":", "keep": keep})
    };
    let mut cluster = RunsInMemory::default();
    let run = start(&mut cluster, &json!({"long": with_paths(1_000), "too_long": with_paths(1_001)}));
    cluster.decide();

    let group = cluster.ledger.group(step_ids(run, 0, "long").0).expect("a group");
    assert!((1..=25).contains(&group.row.window), "{} items are queued at once", group.row.window);
    let error = step(&cluster, run, "too_long").error.expect("an error");
    assert!(error.message.text().contains("list their parent directory"), "{error:?}");
}

#[test]
fn a_panic_fails_only_the_run_that_was_being_decided() {
    let mut cluster = RunsInMemory::default();
    let runs = [(); 2].map(|()| start(&mut cluster, &json!({"a": {"run": ":"}})));

    // The first four reads find the open approvals, runs and waits, and the runs that have ended.
    let reads = Cell::new(0);
    let source = || {
        assert!(reads.replace(reads.get() + 1) < 5, "a planted panic");
        &cluster.ledger
    };
    let mut driver = Driver::default();
    assert!(catch_unwind(AssertUnwindSafe(|| driver.decide(&source))).is_err());

    let failure = driver.fail_current_run(&|| &cluster.ledger).expect("a record");
    cluster.apply(vec![failure]);
    cluster.settle(|_| "null".to_owned());
    assert_eq!(runs.map(|run| job(&cluster, run).state.name()), [StateName::Failed, StateName::Succeeded]);
}

#[test]
fn a_run_with_many_large_steps_takes_turns_with_the_others() {
    let mut cluster = RunsInMemory::default();
    let large = json!({"run": ":", "stdin": "${{ range(1000) | join(range(100) | join) }}"});
    let large = start(&mut cluster, &(0..20).map(|number| (format!("s{number}"), large.clone())).collect());
    let small = start(&mut cluster, &json!({"a": {"run": ":"}}));
    let calls = cluster.settle(|_| "null".to_owned());

    let is_job_of = |record: &Record, id| matches!(record, Record::Run(run) if run.run == id && matches!(run.change, RunChange::Job(_)));
    let last_call_of = |id| calls.iter().rposition(|records| records.iter().any(|record| is_job_of(record, id)));
    assert!(last_call_of(small) < last_call_of(large));
    assert!(calls.iter().all(|records| encoded_len(records) < 2 * BATCH_BYTES_MAX));
    assert_eq!([large, small].map(|run| job(&cluster, run).state.name()), [StateName::Succeeded; 2]);
}

#[test]
fn each_item_can_look_into_the_results_of_an_earlier_step() {
    let mut cluster = RunsInMemory::default();
    let env = json!({"OWN": "${{ steps.a.results[index].rows[-1].id }}", "ALL": "${{ steps.a.results | length }}"});
    let run = start(
        &mut cluster,
        &json!({
            "a": {"for_each": "${{ range(30) }}", "command": ["echo", "${{ item }}"]},
            "b": {"needs": "a", "for_each": "${{ range(30) }}", "run": ":", "env": env},
        }),
    );

    let mut seen = Vec::new();
    cluster.settle(|job| {
        let payload = payload(job);
        seen.extend(payload.get("env").cloned());
        json!({"rows": vec![json!({"id": payload["command"][1]}); 300]}).to_string()
    });
    assert_eq!(job(&cluster, run).state.name(), StateName::Succeeded);
    assert!((0..30).all(|index| seen.contains(&json!({"OWN": index.to_string(), "ALL": "30"}))), "{seen:?}");
}

#[test]
fn the_previous_time_follows_the_stored_schedule() {
    for (schedule, expected) in [
        (json!("30 2 * * *"), "2026-09-21T02:30:00"),
        (json!({"cron": "30 2 * * *", "time_zone": "Europe/Paris", "skip_dates": ["09-21"]}), "2026-09-20T00:30:00"),
        (json!({"every": 1800}), "2026-09-21T11:30:00"),
        (Value::Null, "none"),
    ] {
        let steps = json!({"a": {"command": ["echo", "${{ run.previous_time | default('none') }}"]}});
        let text = json!({"workflow": "w", "on": {"schedule": schedule}, "steps": steps}).to_string();

        let mut cluster = RunsInMemory::default();
        let run = cluster.start(&check(text.as_bytes(), None).expect("a valid workflow").text);
        cluster.decide();
        let time = payload(&step(&cluster, run, "a"))["command"][1].take();
        assert!(time.as_str().is_some_and(|time| time.starts_with(expected)), "{schedule}: {time}");
    }
}
