//! The resources that this process uses.

/// Times are in seconds and sizes in bytes. `None` where the system does not tell.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    pub processor_time: Option<f64>,
    /// Since 1970.
    pub started: Option<f64>,
    pub open_files: Option<u64>,
    pub virtual_memory: Option<u64>,
    /// Mapped files included.
    pub resident_memory: Option<u64>,
    /// The memory that belongs to no file.
    pub private_memory: Option<u64>,
}
