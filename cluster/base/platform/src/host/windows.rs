//! The host on Windows.

use std::{io, net::IpAddr};

use windows_sys::{
    Wdk::System::SystemServices::RtlGetVersion,
    Win32::{
        Foundation::FILETIME,
        System::{
            ProcessStatus::{K32GetProcessMemoryInfo, PROCESS_MEMORY_COUNTERS},
            SystemInformation::{ComputerNamePhysicalDnsHostname, GetComputerNameExW, OSVERSIONINFOW},
            Threading::{GetCurrentProcess, GetProcessHandleCount, GetProcessTimes},
        },
    },
};

use super::{resolvers::ResolverSettings, usage::ProcessUsage};

/// Seconds from 1601, where the system's times begin, to 1970.
const UNIX_EPOCH: f64 = 11_644_473_600.0;

pub fn name() -> String {
    let mut name = [0; 256];
    let mut length = name.len() as u32;
    // SAFETY: the call writes at most `length` characters to `name`.
    let is_known =
        unsafe { GetComputerNameExW(ComputerNamePhysicalDnsHostname, name.as_mut_ptr(), &raw mut length) } != 0;
    String::from_utf16_lossy(name.get(..length as usize).filter(|_| is_known).unwrap_or_default())
}

pub(crate) fn version() -> OSVERSIONINFOW {
    let mut version = OSVERSIONINFOW { dwOSVersionInfoSize: size_of::<OSVERSIONINFOW>() as u32, ..Default::default() };
    // SAFETY: the call writes to `version`, which has its own size.
    unsafe { RtlGetVersion(&raw mut version) };
    version
}

pub fn kernel_version() -> String {
    let version = version();
    format!("{}.{}.{}", version.dwMajorVersion, version.dwMinorVersion, version.dwBuildNumber)
}

/// The resolvers of all adapters that are up.
pub fn resolver_settings() -> io::Result<ResolverSettings> {
    // Adapters without resolvers for IPv6 list three addresses in fec0::/10, at which nothing answers.
    let is_placeholder = |server: &IpAddr| matches!(server, IpAddr::V6(it) if it.segments().starts_with(&[0xfec0]));
    let mut servers = Vec::new();
    for adapter in ipconfig::get_adapters().map_err(io::Error::other)? {
        for server in
            adapter.dns_servers().iter().filter(|_| adapter.oper_status() == ipconfig::OperStatus::IfOperStatusUp)
        {
            if !is_placeholder(server) && !servers.contains(server) {
                servers.push(*server);
            }
        }
    }
    Ok(ResolverSettings { servers, ..ResolverSettings::default() })
}

/// Lookups load no modules here.
pub fn use_builtin_name_sources() {}

/// Accounts have no numbers here.
pub fn user_id(_name: &str) -> Option<u32> {
    None
}

pub fn group_id(_name: &str) -> Option<u32> {
    None
}

pub fn process_usage() -> ProcessUsage {
    let [mut started, mut ended, mut kernel, mut user] = [FILETIME::default(); 4];
    let mut memory = PROCESS_MEMORY_COUNTERS::default();
    let mut handles = 0;
    // SAFETY: each call writes to the variables that it is given, and the handle of this process is always valid.
    let (has_times, has_memory, has_handles) = unsafe {
        let process = GetCurrentProcess();
        (
            GetProcessTimes(process, &raw mut started, &raw mut ended, &raw mut kernel, &raw mut user) != 0,
            K32GetProcessMemoryInfo(process, &raw mut memory, size_of_val(&memory) as u32) != 0,
            GetProcessHandleCount(process, &raw mut handles) != 0,
        )
    };
    let seconds = |time: FILETIME| (u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime)) as f64 / 1e7;
    ProcessUsage {
        processor_time: has_times.then(|| seconds(kernel) + seconds(user)),
        started: has_times.then(|| seconds(started) - UNIX_EPOCH),
        open_files: has_handles.then_some(handles.into()),
        virtual_memory: None,
        resident_memory: has_memory.then_some(memory.WorkingSetSize as u64),
        private_memory: has_memory.then_some(memory.PagefileUsage as u64),
    }
}
