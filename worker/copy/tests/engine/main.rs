//! Runs the engine as a process against real servers on loopback. `install-servers` installs them.
//!
//! `RELAIS_COPY_FILES` and `RELAIS_COPY_MIB` set the number of small files and the size of the large one. With
//! `RELAIS_COPY_RCLONE`, one test also times rclone. `RELAIS_BIN` names a program whose engine is tested.
//! `RELAIS_COPY_SEEDS` sets the number of random copies through SFTP.

mod bad_input;
mod cloud_services;
mod cursors;
mod data_lake;
mod faults;
mod inbox;
mod increments;
mod lost_files;
mod modes;
mod mssql;
mod nights;
mod node;
mod outbox;
mod pairs;
mod proxy;
mod random_trees;
mod resume;
mod run;
mod servers;
mod sftp_servers;
mod sql;
mod stored_definitions;
mod tables;
mod web_folders;
mod workflow_example;
