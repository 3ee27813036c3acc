//! Tests of the program `kv`, and of nodes on a real network.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "real processes take real time")]

mod admission;
mod application;
mod catch_up;
mod cli;
mod cli_data;
mod cli_load;
mod cli_node;
mod cluster;
mod crashes;
mod digests;
mod disk_full;
mod disk_reclaim;
mod etcd;
mod etcd_cluster;
mod failure_domains;
mod gateway;
mod grpc_tools;
mod hand_over;
mod hostile_peers;
mod http;
mod http_guarded;
mod members;
mod metrics;
mod overload;
mod reload;
mod runbook;
mod settings;
mod support;
mod surroundings;
mod tls;
mod upgrade;
mod write_batching;
mod zookeeper;
mod zookeeper_cluster;
