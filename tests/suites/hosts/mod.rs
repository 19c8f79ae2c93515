//! The Debian package on machines that boot with systemd: its units, and the host's resolver.

mod libraries;
mod life_cycle;
mod lookups;
mod machines;
mod relay;
mod resolver;
mod unit;
