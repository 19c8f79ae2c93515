//! Seeded randomness for a whole simulation.
//!
//! All randomness (this program's, openraft's election timeouts, foca's choice of probes, the order in which tokio
//! polls branches, the hashers of maps) starts from a seed of the operating system, read by `getrandom`. This file
//! replaces that function: on a seeded thread it returns bytes derived from the seed, on any other thread it calls the
//! system. So a simulation with a thread and a process of its own sees the same randomness whenever the seed is the
//! same.
//!
//! Linux only: elsewhere simulations run, but a seed does not replay them.

#![allow(unsafe_code, reason = "it takes the place of a function of the C library")]

use std::cell::Cell;

thread_local! {
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds this thread's randomness. Must be called before the thread draws any.
pub(super) fn seed(seed: u64) {
    STATE.set(Some(seed));
}

/// SplitMix64: visits every state once, so that every seed is equally good.
#[cfg(target_os = "linux")]
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Fills `buffer` from this thread's seed; `false` if it has none.
#[cfg(target_os = "linux")]
fn fill(buffer: &mut [u8]) -> bool {
    let Some(mut state) = STATE.get() else {
        return false;
    };
    for chunk in buffer.chunks_mut(8) {
        let bytes = next(&mut state).to_le_bytes();
        chunk.copy_from_slice(&bytes[..chunk.len()]);
    }
    STATE.set(Some(state));
    true
}

/// Replaces the C library's function of that name in programs that link this crate.
///
/// # Safety
/// As for the C library's function: `buffer` must have room for `length` bytes.
#[cfg(target_os = "linux")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize {
    if STATE.get().is_some() {
        // SAFETY: the caller guarantees room for `length` bytes; they are written before they are read.
        fill(unsafe { std::slice::from_raw_parts_mut(buffer, length) });
        return length as isize;
    }
    // SAFETY: the arguments are the caller's, for the system call that this function replaces.
    unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::hash::{BuildHasher, RandomState};

    fn drawn(seed: Option<u64>) -> (u64, u64, uuid::Uuid) {
        let draw = move || {
            if let Some(number) = seed {
                super::seed(number);
            }
            (rand::random(), RandomState::new().hash_one("x"), uuid::Uuid::new_v4())
        };
        std::thread::spawn(draw).join().unwrap()
    }

    #[test]
    fn a_seeded_thread_draws_the_same_and_others_do_not() {
        assert_eq!(drawn(Some(1)), drawn(Some(1)));
        assert_ne!(drawn(Some(1)), drawn(Some(2)));
        assert_ne!(drawn(None), drawn(None));
    }
}
