//! Measures the most memory that a thread holds at a time.

#![allow(unsafe_code, reason = "an allocator that counts")]

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
};

use crate::dns_packets::memory::{CountingAllocator, held};

thread_local! {
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

struct PeakAllocator;

#[global_allocator]
static ALLOCATOR: PeakAllocator = PeakAllocator;

// SAFETY: everything is left to another allocator.
unsafe impl GlobalAlloc for PeakAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are passed on.
        let memory = unsafe { CountingAllocator.alloc(layout) };
        PEAK.set(PEAK.get().max(held()));
        memory
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the caller's promises are passed on.
        unsafe { CountingAllocator.dealloc(memory, layout) }
    }
}

/// The most bytes that `work` holds at a time, whether it touches them or not.
pub(crate) fn peak_of(work: impl FnOnce()) -> usize {
    let before = held();
    PEAK.set(before);
    work();
    PEAK.get().abs_diff(before)
}
