//! Tests that need no other process: both simulators, the election model, the fuzz targets, and the rules of the source
//! tree.

mod fuzz;
mod model;
mod reconciling;
mod replicas;
mod runs;
mod tidy;
mod world;
