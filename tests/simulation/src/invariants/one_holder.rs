//! Mutual exclusion: a lock has one holder, from the acknowledgement of its acquisition until the client begins to
//! release it, or dies. The log index of each acquisition is above those before, so that it can serve as a fencing
//! token (M. Burrows, "The Chubby lock service for loosely-coupled distributed systems" (2006), section 2.4).

use crate::faults::Host;

#[derive(Debug, Default)]
pub(crate) struct OneHolder {
    holder: Option<Host>,
    last_index: u64,
    acquisitions: u32,
}

impl OneHolder {
    /// Checks an acquisition that was acknowledged with that log index.
    pub(crate) fn acquire(&mut self, host: Host, index: u64) -> Result<(), String> {
        self.acquisitions += 1;
        if let Some(other) = self.holder.replace(host) {
            return Err(format!("one holder: host {host} gets the lock, which host {other} holds"));
        }
        match std::mem::replace(&mut self.last_index, index) {
            last if last >= index => Err(format!("one holder: host {host} gets the lock at {index}, after {last}")),
            _ => Ok(()),
        }
    }

    /// Records that a host does not act as the holder any more, if it did.
    pub(crate) fn release(&mut self, host: Host) {
        self.holder.take_if(|holder| *holder == host);
    }

    pub(crate) fn acquisitions(&self) -> u32 {
        self.acquisitions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_follow_each_other_with_rising_indexes() {
        let mut lock = OneHolder::default();
        assert_eq!(lock.acquire(0, 5), Ok(()));
        lock.release(0);
        assert_eq!(lock.acquire(1, 8), Ok(()));
        lock.release(0);
        assert!(lock.acquire(2, 9).is_err(), "host 1 holds it");
        lock.release(2);
        assert!(lock.acquire(0, 8).is_err(), "the index does not rise");
    }
}
