//! Commands, run against real agents.

pub(crate) mod apply;
#[cfg(unix)]
mod completion;
#[cfg(unix)]
mod demo;
mod dns_install;
mod first_steps;
mod flags;
mod follow;
mod input;
mod kv_and_locks;
#[cfg(target_os = "linux")]
mod other_nodes;
mod registrar;
mod registrar_kubernetes;
mod registration;
mod registration_scripts;
mod registration_sources;
mod safeguards;
mod slips;
mod status;
mod surplus_words;
mod watches;
