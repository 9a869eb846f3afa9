//! Tests of the whole journal: openraft's own suite, clusters over an in-memory network, damaged stores, power cuts.

mod backup;
mod checkpoint_store;
mod cluster;
mod damage;
mod fallback;
mod fixture;
mod fork;
mod golden;
mod inspect;
mod load;
mod membership;
mod openraft_suite;
mod pipeline;
mod power_cuts;
mod votes;
mod write_cache;
