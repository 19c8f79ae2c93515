//! Records the calls that clients make and their results, in order.
//!
//! Clients record each call before sending the request and after receiving the response, one at a time. Events are
//! therefore totally ordered, and an event's number is its time. This order respects causality (a message is received
//! after it was sent), which is all that linearizability requires.

use std::collections::BTreeMap;

/// The key of a register: a service instance with the value in its metadata, a KV key, or a lock.
pub type RegisterKey = u8;
/// The value of a register, or `None` if it does not exist. Values are unique within a history, so a read identifies
/// the write it saw. The value of a lock is its holder.
pub type RegisterValue = Option<u32>;

/// An operation on a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOperation {
    /// Sets this value, or removes the register.
    Write(RegisterValue),
    /// Compare and swap: sets the second value if the register has the first.
    Swap(RegisterValue, RegisterValue),
    /// Removes the register if it has this value: the lock's holder ends.
    Free(u32),
    /// A read that must return no old value.
    Read,
}

/// The result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallResult {
    /// The write was acknowledged, or the read returned this value.
    Value(RegisterValue),
    /// The compare and swap failed: the register had another value.
    Refused,
    /// The operation did not and will not take effect.
    NotDone,
    /// No response, or an error that leaves open whether the operation took effect.
    Unknown,
}

/// One call of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// Time of the request.
    pub invoked_at: u64,
    /// Time of the response; `u64::MAX` without one.
    pub returned_at: u64,
    pub operation: RegisterOperation,
    pub answer: CallResult,
}

/// All calls so far, by register.
#[derive(Debug, Default)]
pub struct CallHistory {
    clock: u64,
    values: u32,
    calls: BTreeMap<RegisterKey, Vec<Call>>,
}

impl CallHistory {
    /// Returns a value that no call has used.
    pub fn fresh_value(&mut self) -> u32 {
        self.values += 1;
        self.values
    }

    /// Records a request. Pass the returned id to [`CallHistory::complete`].
    pub fn invoke(&mut self, key: RegisterKey, operation: RegisterOperation) -> (RegisterKey, usize) {
        self.clock += 1;
        let calls = self.calls.entry(key).or_default();
        calls.push(Call { invoked_at: self.clock, returned_at: u64::MAX, operation, answer: CallResult::Unknown });
        (key, calls.len() - 1)
    }

    /// Records the result of a call. [`CallResult::Unknown`] leaves the call open forever.
    pub fn complete(&mut self, (key, place): (RegisterKey, usize), answer: CallResult) {
        self.clock += 1;
        let call = &mut self.calls.get_mut(&key).unwrap()[place];
        if answer != CallResult::Unknown {
            call.returned_at = self.clock;
            call.answer = answer;
        }
    }

    /// The calls by register.
    pub fn calls(&self) -> &BTreeMap<RegisterKey, Vec<Call>> {
        &self.calls
    }

    /// The numbers of calls with and without a known result.
    pub fn counts(&self) -> (usize, usize) {
        let calls = || self.calls.values().flatten();
        let answered = calls().filter(|call| call.answer != CallResult::Unknown).count();
        (answered, calls().count() - answered)
    }
}
