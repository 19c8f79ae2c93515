//! One agent: its process, its configuration, its disk and its own registrations.

mod configuration;
mod definition_files;
mod disk;
mod durability;
mod local_registrations;
mod malformed_input;
mod process;
mod refused_starts;
mod registration_warnings;
mod service_fields;
