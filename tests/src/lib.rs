//! Tests of whole clusters, and the tools that they share.
//!
//! | module | what is real | what it does |
//! |---|---|---|
//! | [`faults`] | everything | injects faults into clusters of real processes under load |
//! | [`fuzz`] | every reader of bytes from outside | feeds it random and damaged input |
//!
//! The fault tests record a history, which [`relais_checkers`] judges. Tests of real processes
//! use [`cluster`] to start nodes, [`network_proxy`] to disturb the packets between them, [`load_generator`] for
//! clients, [`loop_disk`] for disks that can fail, [`machine`] for machines with systemd, [`network_namespaces`] for their
//! network, [`wide_network`] for distance and NAT, [`hostile_clients`] for attacks over HTTP, and [`invalid_requests`]
//! for requests that the API must refuse.
//! [`tier`] tells a test how large it should be, and whether limits on times count.

pub mod cluster;
pub mod faults;
pub mod fuzz;
pub mod hostile_clients;
pub mod invalid_requests;
pub mod load_generator;
pub mod loop_disk;
pub mod machine;
pub mod network_namespaces;
pub mod network_proxy;
pub mod packaged;
pub mod runs_in_memory;
pub mod tier;
pub mod wide_network;
