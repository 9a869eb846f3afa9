//! The errors and warnings of a batch. A mistake of a generator is in each of its jobs, so only the first ones are
//! listed in full, and the others are counted.

use crate::http::problem::Problem;
use relais_spec::Warning;
use std::collections::HashMap;

/// After this many errors, the problem of each further item has only its first one.
const ERRORS_MAX: usize = 1_000;
/// After this many warnings, further items get none.
const WARNINGS_MAX: usize = 1_000;

/// What the response to a batch says about its items, besides their outcomes.
#[derive(Default)]
pub(super) struct Notes {
    listed_errors: usize,
    listed_warnings: usize,
    warnings: HashMap<usize, Vec<Warning>>,
    /// The number of warnings that are not listed.
    pub(super) omitted_warnings: usize,
}

impl Notes {
    /// Returns the problem of the next refused item, with as many errors as there is room for.
    pub(super) fn bounded(&mut self, mut problem: Problem) -> Problem {
        if self.listed_errors < ERRORS_MAX {
            self.listed_errors += problem.keep_listed_errors().max(1);
        } else {
            problem.make_brief();
        }
        problem
    }

    /// Takes the warnings about an item out of `found`.
    pub(super) fn warn(&mut self, item: usize, found: &mut Vec<Warning>) {
        if self.listed_warnings >= WARNINGS_MAX {
            self.omitted_warnings += found.len();
            found.clear();
        } else if !found.is_empty() {
            self.listed_warnings += found.len();
            self.warnings.entry(item).or_default().append(found);
        }
    }

    /// Returns the listed warnings about an item.
    pub(super) fn warnings_of(&self, item: usize) -> &[Warning] {
        self.warnings.get(&item).map_or(&[], Vec::as_slice)
    }
}
