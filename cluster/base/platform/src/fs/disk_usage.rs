//! The sizes of a file system.

/// Sizes are in bytes. Inodes are 0 on Windows.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUsage {
    pub total: u64,
    pub used: u64,
    /// Without the space that is reserved for root.
    pub free: u64,
    /// The space that this process can still write.
    pub writable: u64,
    pub inodes: u64,
    pub free_inodes: u64,
}
