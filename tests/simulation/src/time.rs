//! Simulated system clock: on a simulation's thread it shows the simulation's time.
//!
//! Inside a host tokio's clock is paused and advanced by the simulation. Code outside of a host (the driver when it
//! inspects an agent between two ticks, or a runtime being created for a host) would read the system's clock. That runs
//! faster than the simulation on a busy machine, so checks such as the age of the last leader contact would differ
//! between runs. This file therefore replaces the C library's function, as `entropy` does for randomness: on a
//! simulation's thread it returns the simulation's time, on any other it calls the system.
//!
//! Linux only: elsewhere simulations run, but a seed does not replay them.

#![allow(unsafe_code, reason = "it takes the place of a function of the C library")]

use std::{cell::Cell, time::Duration};

#[cfg(target_os = "linux")]
use usher_platform::simulation::EPOCH;

/// Monotonic clock at the start of a simulation: more than any duration that is subtracted from it.
#[cfg(target_os = "linux")]
const BEGIN: Duration = Duration::from_secs(1_000_000);

thread_local! {
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Sets this thread's clocks to that time since the simulation began.
pub(super) fn set(elapsed: Duration) {
    ELAPSED.set(Some(elapsed));
}

/// Replaces the C library's function of that name in programs that link this crate.
///
/// # Safety
/// As for the C library's function: `time` must have room for a value.
#[cfg(target_os = "linux")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let begin = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(EPOCH),
        libc::CLOCK_MONOTONIC | libc::CLOCK_MONOTONIC_COARSE | libc::CLOCK_MONOTONIC_RAW | libc::CLOCK_BOOTTIME => {
            Some(BEGIN)
        }
        // Clocks of CPU time stay real.
        _ => None,
    };
    if let Some((begin, elapsed)) = begin.zip(ELAPSED.get()) {
        let shown = begin + elapsed;
        let value = libc::timespec { tv_sec: shown.as_secs() as i64, tv_nsec: i64::from(shown.subsec_nanos()) };
        // SAFETY: the caller guarantees room for a value.
        unsafe { time.write(value) };
        return 0;
    }
    // SAFETY: the arguments are the caller's, for the system call that this function replaces.
    unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

    #[test]
    fn a_simulation_s_thread_has_no_other_clock() {
        let second = Duration::from_secs(1);
        let simulated = std::thread::spawn(move || {
            super::set(Duration::ZERO);
            let (begun, wall) = (Instant::now(), SystemTime::now());
            super::set(second * 5);
            (begun.elapsed(), wall.duration_since(UNIX_EPOCH).unwrap(), wall.elapsed().unwrap())
        });
        assert_eq!(simulated.join().unwrap(), (second * 5, super::EPOCH, second * 5));
        assert!(SystemTime::now().duration_since(UNIX_EPOCH).unwrap() != super::EPOCH, "others have the system's");
        let begun = Instant::now();
        while begun.elapsed().is_zero() {}
    }
}
