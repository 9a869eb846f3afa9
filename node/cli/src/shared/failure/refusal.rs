//! Says why a node has refused a request, in the words of the command line: the cause, and one next step.

use relais_client::types::Problem;

/// The routes that problems name, and the commands that do the same.
const COMMANDS: [(&str, &str); 10] = [
    ("GET /v1/jobs", "`relais jobs`"),
    ("GET /v1/nodes", "`relais nodes`"),
    ("GET /v1/schedules", "`relais schedules list`"),
    ("GET /v1/tokens", "`relais token list`"),
    ("GET /v1/queues", "`relais queues`"),
    ("GET /v1/workflows", "`relais workflows`"),
    ("GET /v1/runs", "`relais runs`"),
    ("GET /v1/cursors", "`relais cursors`"),
    ("GET /v1/cluster", "`relais cluster status`"),
    ("all=true", "--all"),
];

const LOST_TOKEN: &str = ", or run `relais token create --role admin --data-dir DIR` on a node's machine";

/// Returns the message for a refusal.
pub(super) fn describe(problem: &Problem) -> String {
    let detail = problem.detail.trim();
    // What follows the cause is the API's next step. For a token, that is about a header.
    let cause = ["; ", ". "].iter().filter_map(|end| detail.find(end)).min().map(|end| &detail[..end]);
    let is_about_header = problem.code.as_deref() == Some("token_required");
    let shown = cause.filter(|_| is_about_header).unwrap_or(detail);
    let title = if shown.is_empty() { problem.title.clone() } else { String::new() };
    let said = Problem { title, detail: shown.to_owned(), ..problem.clone() }.to_string();
    let said = COMMANDS.iter().fold(said, |said, (route, command)| replace_word(&said, route, command));
    let has_next_step =
        cause.is_some() && !is_about_header || problem.errors.iter().any(|error| error.detail.contains("; "));
    let if_lost = if is_about_header { LOST_TOKEN } else { "" };
    if has_next_step { said } else { format!("{said}; {}{if_lost}", next_step(problem)) }
}

/// Replaces `route`, unless its path goes on.
fn replace_word(text: &str, route: &str, command: &str) -> String {
    match text.split_once(route) {
        Some((before, after)) if !after.starts_with(['/', ':', '?']) => format!("{before}{command}{after}"),
        _ => text.to_owned(),
    }
}

fn next_step(problem: &Problem) -> &'static str {
    match problem.status {
        400 | 422 => "correct the request and send it again",
        401 => "set a valid API token in RELAIS_TOKEN or with --token-file",
        403 => "use an API token whose role allows this; `relais whoami` shows your permissions",
        404 => {
            "list the available objects with `relais jobs`, `relais nodes`, `relais schedules list` or `relais token list`"
        }
        409 if !problem.candidates.is_empty() => "use a longer id prefix",
        409 => "check the current state with `relais job ID` or `relais cluster status`",
        413 => "send a smaller request",
        429 => "wait a moment and try again",
        503 => "see `relais cluster status` for the reason, and try again shortly",
        507 => "free up disk space on the nodes; `relais nodes` shows which ones are full",
        500.. => "see the node's log",
        _ => "see `relais --help`",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_one_next_step_and_no_route() {
        for (status, detail, expected) in [
            (
                404,
                "there is no job `1`; GET /v1/jobs lists all jobs",
                "there is no job `1`; `relais jobs` lists all jobs",
            ),
            (429, "too many", "too many; wait a moment and try again"),
            (429, "", "the title; wait a moment and try again"),
        ] {
            let body = serde_json::json!({"title": "the title", "detail": detail}).to_string();
            assert_eq!(describe(&Problem::parse(status, body.as_bytes())), expected);
        }
    }

    #[test]
    fn advice_about_the_header_is_replaced_with_advice_for_the_cli() {
        let body = serde_json::json!({"code": "token_required", "detail": "a token is required. Send a header"});
        let said = describe(&Problem::parse(401, body.to_string().as_bytes()));
        let expected = "a token is required; set a valid API token in RELAIS_TOKEN or with --token-file, or run";
        assert!(said.starts_with(expected), "{said}");
    }
}
