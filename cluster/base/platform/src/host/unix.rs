//! The host on Unix.

use std::{fs, io};

use rustix::system::uname;

use super::resolvers::ResolverSettings;

pub fn name() -> String {
    uname().nodename().to_string_lossy().into_owned()
}

pub fn kernel_version() -> String {
    uname().release().to_string_lossy().into_owned()
}

/// macOS keeps the resolvers of its primary network in the file, too.
pub fn resolver_settings() -> io::Result<ResolverSettings> {
    fs::read("/etc/resolv.conf").map(|text| ResolverSettings::parse(&text))
}

/// Limits lookups, for a statically linked program, to `/etc/hosts` and DNS, whose code is part of glibc. Must be called
/// before a second thread starts.
///
/// glibc loads a module for each other source in `/etc/nsswitch.conf`, such as `myhostname` or `resolve`. These modules need
/// the C library they were built for. In a program that contains another version of it, they crash the process.
pub fn use_builtin_name_sources() {
    #[cfg(target_env = "gnu")]
    {
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const libc::c_char, sources: *const libc::c_char) -> libc::c_int;
        }
        // SAFETY: both arguments are strings with static lifetime, and no other thread runs yet.
        let _ = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
