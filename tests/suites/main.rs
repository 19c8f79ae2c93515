//! Black-box tests of the built binary: its flags, files, signals, ports and responses.
//!
//! All suites are one test program, so that cargo builds the binary once and tests that wait run in parallel. `cargo
//! test --test binary cluster::clones` runs one suite.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a test that panics fails")]

mod agent;
mod api_clients;
mod api_pages;
mod api_permissions;
mod blocking;
mod browser;
mod catalog_permissions;
mod cli_audit;
mod cli_certificates;
mod cli_containers;
mod cli_definitions;
mod cli_follow;
mod cli_input;
mod cli_packages;
mod cli_secure;
mod cluster;
mod command_permissions;
mod conditional_writes;
mod configuration;
mod conformance;
mod consul_clients;
mod core_access;
mod core_cluster;
mod dashboards;
mod disk;
mod dns;
mod dns_copies;
mod dns_failover;
mod dns_updates;
mod durability;
mod forward;
mod health;
mod hygiene;
mod jwt_issuers;
mod kv_and_locks;
mod local_registrations;
mod malformed_input;
mod migration;
mod module_cycles;
mod monitoring;
mod packages;
mod refused_starts;
mod registration;
mod registration_warnings;
mod released_versions;
mod resolvers;
mod secure_check;
mod secure_rotation;
mod secure_tickets;
mod tls;
mod tutorial;
mod watches;
mod web_page;
mod zone_files;
