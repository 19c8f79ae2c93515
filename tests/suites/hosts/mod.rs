//! The Debian package on machines that boot with systemd: its units, and the host's resolver.

mod life_cycle;
mod machines;
mod resolver;
mod unit;
