//! Groups of processes as job objects.

use std::{
    io,
    os::windows::io::{AsRawHandle as _, FromRawHandle as _, OwnedHandle, RawHandle},
    ptr,
};

use tokio::process::{Child, Command};
use windows_sys::Win32::System::{
    Console::{CTRL_BREAK_EVENT, GenerateConsoleCtrlEvent},
    JobObjects::{
        AssignProcessToJobObject, CreateJobObjectW, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE,
        JOBOBJECT_BASIC_ACCOUNTING_INFORMATION, JOBOBJECT_EXTENDED_LIMIT_INFORMATION,
        JobObjectBasicAccountingInformation, JobObjectExtendedLimitInformation, QueryInformationJobObject,
        SetInformationJobObject, TerminateJobObject,
    },
    Threading::{CREATE_NEW_PROCESS_GROUP, CREATE_SUSPENDED},
};

use crate::{error_codes::check, process::signal::Signal};

// The documented call resumes a thread, whose handle the standard library does not return.
windows_link::link!("ntdll.dll" "system" fn NtResumeProcess(process: RawHandle) -> i32);

/// A program with all that it starts. They are killed on drop, unless [`Self::disarm`] was called, and however this process
/// ends.
#[derive(Debug)]
pub struct ProcessGroup {
    job: Option<OwnedHandle>,
    leader: Option<u32>,
}

impl ProcessGroup {
    /// Starts the leader of a new group. It runs only once it is in the job, so that no child escapes.
    pub fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        // SAFETY: the job has neither attributes nor a name.
        let job = unsafe { CreateJobObjectW(ptr::null(), ptr::null()) };
        check((!job.is_null()).into())?;
        // SAFETY: the handle is valid, and nothing else has it.
        let job = unsafe { OwnedHandle::from_raw_handle(job) };
        set_limits(&job, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE)?;
        let mut child = command.creation_flags(CREATE_SUSPENDED | CREATE_NEW_PROCESS_GROUP).spawn()?;
        run_in(&job, &child).inspect_err(|_| drop(child.start_kill()))?;
        let leader = child.id();
        Ok((child, Self { job: Some(job), leader }))
    }

    /// Lets the remaining processes continue after the drop.
    pub fn disarm(&mut self) {
        // If this fails they end.
        let _killed = self.job.take().map(|job| set_limits(&job, 0));
    }

    /// Any signal but [`Signal::Kill`] is Ctrl-Break. Without a console that sends it the processes are killed.
    pub fn signal(&self, signal: Signal) {
        let (Some(job), Some(leader)) = (&self.job, self.leader) else { return };
        // SAFETY: the calls access no memory, and the handle is valid.
        unsafe {
            if signal == Signal::Kill || GenerateConsoleCtrlEvent(CTRL_BREAK_EVENT, leader) == 0 {
                TerminateJobObject(job.as_raw_handle(), 1);
            }
        }
    }

    /// Whether processes remain after the leader has ended.
    pub(in crate::process) fn is_alive(&self) -> bool {
        let Some(job) = &self.job else { return false };
        let mut counts = JOBOBJECT_BASIC_ACCOUNTING_INFORMATION::default();
        let class = JobObjectBasicAccountingInformation;
        let size = size_of_val(&counts) as u32;
        // SAFETY: the call writes at most `size` bytes to `counts`.
        unsafe {
            QueryInformationJobObject(job.as_raw_handle(), class, (&raw mut counts).cast(), size, ptr::null_mut())
        };
        counts.ActiveProcesses > 0
    }
}

fn run_in(job: &OwnedHandle, suspended: &Child) -> io::Result<()> {
    let process = suspended.raw_handle().ok_or(io::ErrorKind::NotFound)?;
    // SAFETY: both handles are valid.
    check(unsafe { AssignProcessToJobObject(job.as_raw_handle(), process) })?;
    // SAFETY: the handle is valid.
    match unsafe { NtResumeProcess(process) } {
        0.. => Ok(()),
        status => Err(io::Error::other(format!("the process cannot be resumed (status {status:#x})"))),
    }
}

fn set_limits(job: &OwnedHandle, flags: u32) -> io::Result<()> {
    let mut limits = JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default();
    limits.BasicLimitInformation.LimitFlags = flags;
    let class = JobObjectExtendedLimitInformation;
    let size = size_of_val(&limits) as u32;
    // SAFETY: the call reads `size` bytes of `limits`.
    check(unsafe { SetInformationJobObject(job.as_raw_handle(), class, (&raw const limits).cast(), size) })
}
