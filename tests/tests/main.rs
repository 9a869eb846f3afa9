//! All tests of this package are one program. It is linked once, and no group of tests waits for the slowest test of
//! the group before.

mod dependencies;
mod fuzz;
mod interfaces;
mod jobs;
mod nodes;
mod runs;
mod tidy;
