//! Gives libFuzzer the target that `USHER_FUZZ_TARGET` names. `tests/fuzz/run` builds and starts it.

#![no_main]

use std::{env, process, sync::LazyLock};

use usher_fuzz::{FuzzTarget, TARGETS};

static TARGET: LazyLock<&FuzzTarget> = LazyLock::new(|| {
    let name = env::var("USHER_FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| {
        let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
        eprintln!("There is no target {name:?}. Choose one of {}", names.join(", "));
        process::exit(2)
    })
});

libfuzzer_sys::fuzz_target!(init: LazyLock::force(&TARGET), |bytes: &[u8]| TARGET.run(bytes));
