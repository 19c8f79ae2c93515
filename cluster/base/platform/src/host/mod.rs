//! The host: its name, accounts and resolvers, and the kernel's statistics.

mod resolvers;
#[cfg(unix)]
mod unix;
mod usage;

use std::{io, path::PathBuf};

#[cfg(unix)]
pub use self::unix::{kernel_version, name, resolver_settings, use_builtin_name_sources};
pub use self::{
    resolvers::{HIDDEN_SERVER_KEYWORD, ResolverSettings, SERVER_KEYWORD, name_server_in},
    usage::ProcessUsage,
};
use crate::system::{IS_LINUX, unavailable};

cfg_select! {
    linux => {
        mod linux;
        pub use self::linux::{group_id, process_usage, user_id};
    }
    unix => {
        mod fallback;
        pub use self::fallback::{group_id, process_usage, user_id};
    }
    windows => {
        mod windows;
        pub(crate) use self::windows::version as windows_version;
        pub use self::windows::{
            group_id, kernel_version, name, process_usage, resolver_settings, use_builtin_name_sources, user_id,
        };
    }
}

/// The path of one of Linux's reports, such as `meminfo` or `self/task`.
pub fn kernel_report(name: &str) -> io::Result<PathBuf> {
    if IS_LINUX { Ok(PathBuf::from("/proc").join(name)) } else { Err(unavailable("this report of the kernel")) }
}

/// A short text that differs after each boot of the host. Only Linux has one; it is empty elsewhere.
pub fn boot_id() -> String {
    // Without it a reboot counts as a restart of the agent.
    let uuid = kernel_report("sys/kernel/random/boot_id").and_then(std::fs::read_to_string).unwrap_or_default();
    uuid.chars().take_while(char::is_ascii_hexdigit).collect()
}

/// The ID of this installation of the system (machine-id(5)). Empty if it has none.
pub fn machine_id() -> String {
    // A system that has not completed its first boot has the word `uninitialized` there.
    let text = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    text.chars().take_while(char::is_ascii_hexdigit).collect()
}

/// Keeps all freed memory within reach of [`release_free_memory`]. Must be called before other threads allocate.
///
/// glibc shortens the heap of a thread only if its free end exceeds a threshold, whatever `malloc_trim` asks for. Unless
/// the threshold is set, it rises permanently to twice the largest block ever freed, up to 64 MiB for each thread.
pub fn limit_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the calls take the allocator's own lock, and change only two numbers, for which any value is valid.
    unsafe {
        libc::mallopt(libc::M_TRIM_THRESHOLD, 256 << 10);
        // This one stops rising, too. It is above the size of a key's value, so that these need no mapping each.
        libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 20);
    }
}

/// Gives the memory that the process has freed back to the system. The allocator of glibc keeps it unless it is told to;
/// those of other systems need no call.
pub fn release_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the call has no preconditions, and takes the allocator's own locks.
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_knows_its_host_and_its_usage() {
        assert!(!name().is_empty() && !kernel_version().is_empty());
        assert_eq!(boot_id().len(), if IS_LINUX { 8 } else { 0 });
        let usage = process_usage();
        assert!(usage.processor_time.is_some() && usage.open_files.is_some(), "{usage:?}");
        assert_eq!(user_id("no such user"), None);
        assert_eq!(user_id("root"), cfg!(unix).then_some(0));
    }
}
