//! Retries of an operation on a file that another process has open for a moment, as virus scanners do on Windows.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use crate::backoff::Backoff;

const PAUSES: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(100));

/// Runs `operation` again while its error `is_transient`, for up to `timeout`. Blocks meanwhile.
pub(super) fn retry_while(
    is_transient: impl Fn(&io::Error) -> bool,
    timeout: Duration,
    mut operation: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let deadline = Instant::now() + timeout;
    let mut pauses = PAUSES;
    loop {
        match operation() {
            Err(error) if is_transient(&error) && Instant::now() < deadline => thread::sleep(pauses.next_pause()),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{NotFound, ResourceBusy};

    use super::*;

    #[test]
    fn only_transient_errors_are_retried_and_only_until_the_timeout() {
        let run = |errors: &[io::ErrorKind], timeout| {
            let mut errors = errors.iter();
            let operation = || errors.next().map_or(Ok(()), |kind| Err((*kind).into()));
            retry_while(|error| error.kind() == ResourceBusy, timeout, operation).map_err(|error| error.kind())
        };
        let ample = Duration::from_secs(3600);
        assert_eq!(run(&[ResourceBusy, ResourceBusy], ample), Ok(()));
        assert_eq!(run(&[ResourceBusy, NotFound], ample), Err(NotFound));
        assert_eq!(run(&[ResourceBusy], Duration::ZERO), Err(ResourceBusy));
    }
}
