//! A time limit for a whole test program, so that a test that waits without a deadline fails instead of hanging.
//!
//! The program ends by SIGALRM. Before that, the harness has named each test that runs for over a minute.

/// Limits the run time of the test program of this crate to 15 minutes, or to that many. Only on Linux.
#[macro_export]
macro_rules! limit_run_time {
    () => {
        $crate::limit_run_time!(minutes = 15);
    };
    (minutes = $minutes:literal) => {
        // The loader calls the functions in this section before `main`, which belongs to the harness.
        #[cfg(target_os = "linux")]
        #[used]
        #[unsafe(link_section = ".init_array")]
        static RUN_TIME_LIMIT: extern "C" fn() = $crate::run_time_limit::start::<$minutes>;
    };
}

#[cfg(target_os = "linux")]
pub extern "C" fn start<const MINUTES: u32>() {
    // SAFETY: `alarm` has no preconditions. Child processes do not inherit the timer.
    unsafe { libc::alarm(MINUTES * 60) };
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    #[test]
    fn the_timer_of_this_program_runs() {
        // SAFETY: `alarm` has no preconditions. It returns the seconds that were left.
        let left = unsafe { libc::alarm(15 * 60) };
        assert!((1..=15 * 60).contains(&left), "{left}");
    }
}
