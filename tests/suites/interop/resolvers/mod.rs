//! Resolvers, forwarders and load balancers in front of Usher's DNS, with the configuration that a user would write.

mod bind;
mod delegation;
mod dnsmasq;
mod dnsviz;
mod documented_configs;
mod expected_answers;
mod haproxy;
mod knot;
mod large_services;
mod musl;
mod powerdns;
mod resolved;
pub(crate) mod secondaries;
pub(crate) mod signed_copies;
mod unbound;
mod update_clients;
mod validators;
