//! The programs that run the scripts of steps.

use super::{ended, one_node, start};
use serde_json::json;

#[test]
fn a_script_runs_in_the_program_that_it_names_and_stops_at_a_failure() {
    let cluster = one_node();
    let python = "#!/usr/bin/env -S python3 -u\nassert input() == 'it\\'s %s' and __file__";
    let steps = json!({
        "failed_pipe": {"run": "false | cat"},
        "failed_pipe_with_first_line": {"run": "#!/bin/bash\nfalse | cat"},
        "failed_sh": {"run": "#!/bin/sh -\nfalse\ntrue"},
        "failed_substitution": {"run": "#!/bin/bash\na=$(false; echo b)\ntrue"},
        "failed_file": {"run": python, "stdin": "other", "cwd": cluster.folder()},
        "succeeded_sh": {"run": "#!/bin/sh -\nfalse | cat", "shell": "sh"},
        "succeeded_bash": {"run": "#!/usr/bin/env bash\n[[ $LINENO == 2 ]]"},
        "succeeded_comment": {"run": "#!!! Take care\ntrue"},
        "succeeded_python": {"run": "assert 1 | 2 == 3", "shell": "python"},
        "succeeded_file": {"run": python, "stdin": "it's %s"},
        "succeeded_file_with_cwd": {"run": python, "stdin": "it's %s", "cwd": cluster.folder()},
        "succeeded_command": {"command": ["true"], "needs": {"failed_pipe": "ran"}},
    });

    let run = ended(&cluster, &start(&cluster, &json!({"defaults": {"shell": "bash"}, "steps": steps})));
    for (name, step) in run["steps"].as_object().expect("steps") {
        assert_eq!(step["state"].as_str(), name.split('_').next(), "{name}: {step}");
    }
}
