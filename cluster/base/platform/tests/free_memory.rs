//! Freed memory goes back to the system. A program of its own, since it measures and configures its whole process.

#![cfg(all(linux, target_env = "gnu"))]

use std::hint::black_box;

use usher_platform::host::{limit_free_memory, process_usage, release_free_memory};

#[test]
#[ignore = "needs RssAnon in /proc, which gVisor lacks"]
fn a_thread_keeps_no_freed_memory_after_a_large_block() {
    const MIB: u64 = 1 << 20;
    limit_free_memory();
    let memory = || process_usage().private_memory.unwrap();
    let worker = std::thread::spawn(move || {
        let before = memory();
        drop(black_box(vec![1_u8; 16 << 20]));
        let pages = black_box(vec![vec![1_u8; 4096]; 5000]);
        assert!(memory() > before + 16 * MIB);
        drop(pages);
        release_free_memory();
        memory().saturating_sub(before)
    });
    let kept = worker.join().unwrap();
    assert!(kept < 4 * MIB, "{kept} bytes are kept");
}
