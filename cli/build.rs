//! Lets a build for macOS link on another system, without Apple's SDK.

use std::env;

fn main() -> Result<(), env::VarError> {
    println!("cargo::rerun-if-changed=../packages/macos-frameworks");
    println!("cargo::rerun-if-env-changed=SDKROOT");
    let is_for_macos = env::var("CARGO_CFG_TARGET_OS")? == "macos";
    if is_for_macos && !cfg!(target_os = "macos") && env::var_os("SDKROOT").is_none() {
        // In place of Apple's SDK: each file there names a framework, and those of its functions that dependencies call.
        println!("cargo::rustc-link-search=framework={}/../packages/macos-frameworks", env!("CARGO_MANIFEST_DIR"));
    }
    Ok(())
}
