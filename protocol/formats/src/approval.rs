//! The question of an approval step. Its job has the same fields, except for `timeout`.

use crate::description::types::{self, texts};
use crate::record;
use crate::written::syntax::{custom, duration};
use crate::written::{Input, Parsed, Templated};

record! {
    /// A question that a person answers.
    pub struct ApprovalFields {
        /// The question to ask the approver.
        text: Templated<String> = custom(types::text(), Input::text).required(),
        /// The tokens, people or groups that can approve or reject.
        by: Templated<Vec<String>> = custom(texts(), approvers).or(Vec::new()),
        /// Prevents whoever started the run from approving it.
        exclude_starter: Templated<bool> =
            custom(types::flag(), |flag| flag.flag().map_err(|_| flag.invalid("must be true or false"))).or(false),
        /// The step fails if nobody responds within this time.
        timeout: Templated<u64> = duration(),
    }
}

fn approvers(by: &Input) -> Parsed<Vec<String>> {
    let names: Option<Vec<String>> = by.items().map(|name| name.text().ok()).collect();
    names.filter(|names| !names.is_empty()).ok_or_else(|| {
        by.invalid("must be a list of tokens, people or groups, like [ci, ada@example.com, \"group:finance\"]")
    })
}
