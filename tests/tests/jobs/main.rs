//! Jobs, queues, schedules, retries, groups, external workers and webhooks on clusters of real processes.

mod attempts;
mod cancel;
mod checkpoints;
mod copy;
mod executors;
mod failover;
mod files;
mod groups;
mod handlers;
mod keys;
mod large;
mod leases;
mod limits;
mod main_job;
mod order;
mod placement;
mod queued;
mod queues;
mod retries;
mod schedules;
mod secret_places;
mod secrets;
mod story;
mod trace;
mod webhook_receiver;
mod webhooks;
