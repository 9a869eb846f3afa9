//! Tells an admin what the limits of a token, and the tie of a queue to a user, are worth on the nodes of this cluster.

use crate::http::problem::FieldError;
use relais_core::ledger::{Ledger, queues_to_isolate};
use relais_protocol::access::token::Token;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::queues::queue::QueuePattern;
use relais_spec::Warning;

const USER_BYTES_MAX: usize = 256;
const IS_ADMIN: &str = "this token is effectively an admin token";
const ISOLATE: &str = "Run nodes as root with `--job-users`";
const REQUIRE: &str = "`relais cluster set isolation=required`";

fn working_nodes(ledger: &Ledger) -> impl Iterator<Item = &NodeRow> {
    ledger.nodes().filter(|row| !row.facts.witness && row.slots() > 0 && row.node_state != NodeState::Left)
}

/// Says how the jobs of a token can get around its limits, or why they can't run.
pub(crate) fn warning_for_token(ledger: &Ledger, token: &Token) -> Option<String> {
    let patterns = queues_to_isolate(token);
    if patterns.is_empty() {
        return None;
    }

    let open_node = working_nodes(ledger).find(|row| !row.is_isolated()).map(|row| &row.name);
    if !ledger.settings().requires_isolation {
        return Some(match open_node {
            Some(node) => {
                format!(
                    "{IS_ADMIN}: its jobs can read the private keys stored on node {node}. {ISOLATE}, then run {REQUIRE}"
                )
            }
            None => format!(
                "isolation isn't enforced, so this token's jobs could run on a non-isolated node and read that node's private \
                 keys. Run {REQUIRE}"
            ),
        });
    }

    let may_use = |queue: &&QueueName| patterns.iter().any(|pattern| pattern.matches(queue.as_str()));
    if let Some(queue) = ledger.trusted_queues().find(may_use) {
        return Some(format!(
            "{IS_ADMIN}: jobs in the queue `{queue}` can run without isolation. Set `trusted=false` on that queue"
        ));
    }
    if !working_nodes(ledger).any(NodeRow::is_isolated) {
        return Some(format!(
            "this token's jobs can't start, because no node is isolated. {ISOLATE}, and check the nodes' logs"
        ));
    }

    // A token for all queues has no other team to be kept from.
    if patterns.iter().any(|pattern| pattern.as_str() == "*") {
        return None;
    }
    let is_untied =
        |pattern: &&QueuePattern| pattern.queue().is_none_or(|queue| ledger.user_of_queue(&queue).is_none());
    let untied = patterns.iter().find(is_untied)?.as_str();
    Some(format!(
        "this token can use `{untied}`, which has no dedicated user account. As a result, the token's jobs can read the \
         processes and files of any other queue that also lacks a dedicated user. List the token's queues by their full names, \
         and assign a user to each queue with `relais queues set QUEUE user=USER`"
    ))
}

/// Warns of a tie that no node can follow, and of one that a request removes, as that of an older client does unasked.
pub(crate) fn warning_for_tie(ledger: &Ledger, queue: &QueueName, user: Option<&String>) -> Option<Warning> {
    let Some(user) = user else {
        let before = ledger.user_of_queue(queue)?;
        return Some(Warning::new(
            "/user",
            format!(
                "the queue `{queue}` is no longer tied to the user `{before}`; to keep that user, set `user` again"
            ),
        ));
    };

    let has_user = |row: &&NodeRow| row.job_users().is_none_or(|mut all| all.any(|listed| listed == user));
    let able: Vec<&NodeRow> = working_nodes(ledger).filter(has_user).collect();
    if able.is_empty() {
        let detail = format!("no node lists `{user}` in its `job_users`, so the queue's jobs can't start");
        return Some(Warning::new("/user", detail));
    }
    if ledger.settings().requires_isolation {
        return None;
    }

    let node = &able.iter().find(|row| !row.is_isolated())?.name;
    Some(Warning::new(
        "/user",
        format!("on node {node}, jobs from other queues can bypass this restriction. {ISOLATE}, then run {REQUIRE}"),
    ))
}

/// Checks the user that a queue is to be tied to.
pub(crate) fn check_user_name(user: &str) -> Result<(), FieldError> {
    let is_unfit = |c: char| c.is_control() || c.is_whitespace() || [',', ':', '/'].contains(&c);
    let detail = if user.is_empty() || user.len() > USER_BYTES_MAX || user.contains(is_unfit) {
        "must be the name of a single user account on the nodes, such as `etl`"
    } else if user == "root" {
        "can't be root, because root can read every team's data; choose another user"
    } else {
        return Ok(());
    };
    Err(FieldError { pointer: "/user".to_owned(), detail: detail.to_owned() })
}
