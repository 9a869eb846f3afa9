//! The fields that every step can have, as they are written. The defaults of a workflow have some of them.

use relais_formats::written::syntax::{Syntax, choice, custom, flag, flattened, nested, text, unchecked};
use relais_formats::{Templated, record};
use relais_protocol::jobs::group::MEMBERS_MAX;
use relais_spec::description::Type;
use relais_spec::description::types::{self, either, integer, json, list, map, one_or_more, plain, texts};
use relais_spec::json::Json;

/// The values of the field `shell`.
pub(crate) const SHELLS: [&str; 3] = ["bash", "sh", "python"];

record! {
    /// A step, without the field that says what it does.
    pub(crate) struct StepFields {
        /// What the step is for.
        description: Templated<String> = text(),
        /// The steps that this step depends on, and the required outcome of each.
        needs: Templated<Json> = unchecked(either(vec![
            one_or_more(),
            map(types::choice(&["succeeded", "failed", "finished", "not_failed", "ran"])),
        ])),
        /// An expression. If it is false, the step is skipped.
        r#if: Templated<Json> = unchecked(condition()),
        /// A list to iterate over. The step runs one job per `item`.
        for_each: Templated<Json> = unchecked(either(vec![plain("string"), list(json())])),
        /// The maximum number of items, array members or nodes that run concurrently.
        parallel: Templated<u32> = item_count(1),
        /// How many of the step's jobs may fail. After one more, the step fails and starts no further jobs. If omitted, every job runs,
        /// and any failure fails the step.
        max_failures: Templated<u32> = item_count(0),
        /// Lets the run succeed even if this step fails.
        allow_failure: Templated<bool> = flag(),
        /// The files, directories and patterns to pass to later steps as artifacts.
        keep: Templated<Vec<String>> = strings(one_or_more()).or(Vec::new()),
        /// The table and column names that the step's expressions can produce, such as `sales.*`.
        allowed_names: Templated<Vec<String>> = strings(texts()),
        /// The interpreter for `run`; `sh` with `pipefail` by default. An explicit `sh` ignores failures inside a pipe.
        shell: Templated<&'static str> = choice(&SHELLS.map(|shell| (shell, shell))),
        /// Allows this step to start even if an earlier approval was not granted.
        without_approval: Templated<bool> = flag(),
        /// The fields of its job.
        job: JobFields = flattened::<JobFields>().hidden(),
    }
}

record! {
    /// The fields of a job that matter to its workflow. The description of jobs has all of them, and a submit checks them.
    pub(crate) struct JobFields {
        /// The job's kind. Steps don't write it.
        kind: Templated<String> = text(),
        /// The queue.
        queue: Templated<String> = text(),
        /// The time limit.
        timeout: Templated<Json> = unchecked(json()),
        /// The retry policy.
        retry: RetryFields = nested::<RetryFields>(),
        /// Makes it a group.
        array: ArrayFields = nested::<ArrayFields>(),
        /// Makes it a group if it names every node.
        placement: Templated<String> = text(),
        /// The concurrency key.
        concurrency: Templated<Json> = unchecked(json()),
        /// The alert rule.
        alert: Templated<Json> = unchecked(json()),
        /// The files for its private folder.
        files: Templated<Json> = unchecked(json()),
        /// The folder that replaces the private one.
        cwd: Templated<String> = text(),
    }
}

record! {
    pub(crate) struct ArrayFields {
        /// How many members may fail.
        max_failures: Templated<u32> = item_count(0),
    }
}

record! {
    pub(crate) struct RetryFields {
        /// What follows a lost attempt.
        on_lost: Templated<String> = text(),
    }
}

pub(super) fn condition() -> Type {
    either(vec![plain("string"), types::flag()])
}

fn item_count(least: u32) -> Syntax<u32> {
    custom(integer(least..=MEMBERS_MAX), move |input| {
        let count = input.json().text().parse().ok().filter(|count| (least..=MEMBERS_MAX).contains(count));
        count.ok_or_else(|| input.invalid(format!("must be an integer from {least} to {MEMBERS_MAX}")))
    })
}

/// The checks of a new definition reject anything but a list of strings.
fn strings(described: Type) -> Syntax<Vec<String>> {
    custom(described, |input| {
        Ok(input.json().items().map(|item| item.as_str().unwrap_or_default().into_owned()).collect())
    })
}
