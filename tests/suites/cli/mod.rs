//! Commands, run against real agents.

#[cfg(unix)]
mod completion;
#[cfg(target_os = "linux")]
mod dns_check;
mod first_steps;
mod follow;
mod input;
mod kv_and_locks;
mod registrar;
mod registrar_kubernetes;
mod status;
mod surplus_words;
mod watches;
