//! Sets `cfg(linux)` where Linux's own calls are used. The feature `portable` leaves them out, so that Linux runs the code
//! of other Unix systems.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(linux)");
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|it| it == "linux") && env::var_os("CARGO_FEATURE_PORTABLE").is_none()
    {
        println!("cargo::rustc-cfg=linux");
    }
}
