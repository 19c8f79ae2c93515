//! The documents: their examples work as typed, and the sources keep the rules that the documents state.

mod hygiene;
mod module_cycles;
mod tutorial;
