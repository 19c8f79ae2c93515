//! The share of the process's open files that forwards may have, so that no load on them starves the rest of the agent.

/// Maximum number of pipes. Each holds up to 256 KiB, and the system shrinks a user's pipes beyond 64 MiB in all.
const MAX_PIPES: usize = 128;

/// The numbers of connections and pipes that fit. Each of them has two files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileBudget {
    /// They have half of the files.
    pub(crate) connections: usize,
    /// They have up to 1/32 of the files.
    pub(crate) pipes: usize,
}

impl FileBudget {
    /// The budget for the current limit of this process.
    pub(crate) fn of_process() -> Self {
        let mut limit = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: libc::RLIM_INFINITY };
        // SAFETY: the call writes to `limit` alone. It fails only for an unknown resource.
        unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) };
        let files = usize::try_from(limit.rlim_cur).unwrap_or(usize::MAX);
        Self { connections: files / 4, pipes: MAX_PIPES.min(files / 64) }
    }
}
