//! Chooses the linker's options that depend on the host.

use std::{
    env,
    error::Error,
    fs,
    path::Path,
    process::{Command, Stdio},
};

/// Packed relocations take 2 MB less, on disk and in memory. They need glibc 2.36 and a linker that knows them.
const PACK_RELOCATIONS: &str = "-Wl,-z,pack-relative-relocs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../packages/macos-frameworks");
    println!("cargo::rerun-if-env-changed=SDKROOT");
    let is_for_macos = env::var("CARGO_CFG_TARGET_OS")? == "macos";
    if is_for_macos && !cfg!(target_os = "macos") && env::var_os("SDKROOT").is_none() {
        // In place of Apple's SDK: each file there names a framework, and those of its functions that dependencies call.
        println!("cargo::rustc-link-search=framework={}/../packages/macos-frameworks", env!("CARGO_MANIFEST_DIR"));
    }

    let target = env::var("TARGET")?;
    let is_for_host = target == env::var("HOST")? && !has_custom_linking()?;
    if is_for_host && target.ends_with("-linux-gnu") && links_and_runs(PACK_RELOCATIONS)? {
        println!("cargo::rustc-link-arg-bins={PACK_RELOCATIONS}");
    }
    Ok(())
}

/// Whether the user has chosen a linker or its options. These may be for an older glibc than the host's.
fn has_custom_linking() -> Result<bool, env::VarError> {
    // `mold -run` replaces the linker by this variable.
    println!("cargo::rerun-if-env-changed=LD_PRELOAD");
    let has_linker = ["RUSTC_LINKER", "LD_PRELOAD"].iter().any(|name| env::var_os(name).is_some());
    Ok(has_linker || env::var("CARGO_ENCODED_RUSTFLAGS")?.contains("link"))
}

/// Whether an empty program works on this host if it is linked with `option`.
fn links_and_runs(option: &str) -> Result<bool, Box<dyn Error>> {
    let program = Path::new(&env::var("OUT_DIR")?).join("empty");
    let source = program.with_extension("rs");
    fs::write(&source, "fn main() {}")?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS")?;
    let compilation = Command::new(env::var("RUSTC")?)
        .args(flags.split_terminator('\x1f'))
        .arg(format!("-Clink-arg={option}"))
        .arg("-o")
        .args([&program, &source])
        .stdout(Stdio::null())
        .status()?;
    Ok(compilation.success() && Command::new(program).status().is_ok_and(|status| status.success()))
}
