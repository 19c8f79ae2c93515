//! Makes a system call fail in a child process or a thread, as a sandbox does that does not implement it.

use std::{io, os::unix::process::CommandExt as _, process::Command};

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, sock_filter};

/// Offset of the call's number in `seccomp_data`.
const NUMBER_OFFSET: u32 = 0;
/// Offset of its arguments, which have eight bytes each. The filter compares the low half, on little-endian CPUs.
const ARGUMENTS_OFFSET: u32 = 16;

/// A system call that fails.
#[derive(Clone, Debug)]
pub struct RefusedCall {
    pub number: libc::c_long,
    /// Positions and values. The call fails only if it has all of these arguments.
    pub arguments: Vec<(u32, libc::c_int)>,
    pub errno: libc::c_int,
}

impl RefusedCall {
    /// Installs the filter in the process of `command`, whose children inherit it.
    pub fn apply_to(&self, command: &mut Command) {
        let filter = self.filter();
        // SAFETY: between fork and exec this makes two system calls, and does not allocate.
        unsafe { command.pre_exec(move || install(&filter)) };
    }

    /// Installs the filter in the calling thread for the rest of its life.
    pub fn apply_to_this_thread(&self) {
        install(&self.filter()).expect("the kernel has seccomp");
    }

    /// A load and a comparison for each condition, then the error. A mismatch jumps to the last step, which allows the call.
    fn filter(&self) -> Vec<sock_filter> {
        let step = |code: u32, k: u32, jf: usize| sock_filter { code: code as u16, jt: 0, jf: jf as u8, k };
        let mut conditions = vec![(NUMBER_OFFSET, self.number as u32)];
        conditions
            .extend(self.arguments.iter().map(|(position, value)| (ARGUMENTS_OFFSET + 8 * position, *value as u32)));
        let mut filter = Vec::new();
        for (done, (offset, value)) in conditions.iter().enumerate() {
            filter.push(step(BPF_LD | BPF_W | BPF_ABS, *offset, 0));
            filter.push(step(BPF_JMP | BPF_JEQ | BPF_K, *value, 2 * (conditions.len() - done) - 1));
        }
        filter.push(step(BPF_RET | BPF_K, libc::SECCOMP_RET_ERRNO | self.errno as u32, 0));
        filter.push(step(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW, 0));
        filter
    }
}

fn install(filter: &[sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let [on, unused, mode]: [libc::c_ulong; 3] = [1, 0, libc::SECCOMP_MODE_FILTER.into()];
    // SAFETY: the first call takes only numbers, and the second reads `program` with its filter.
    let is_installed = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) == 0
            && libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) == 0
    };
    is_installed.ok_or_else(io::Error::last_os_error)
}
