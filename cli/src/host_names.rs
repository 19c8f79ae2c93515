//! Lookups of host names in a statically linked program.
//!
//! glibc loads a module for each source of names in `/etc/nsswitch.conf`, such as `myhostname` or `resolve`. These modules
//! need the C library they were built for. In a program that contains another version of it, they crash the process.

#[cfg(target_env = "gnu")]
unsafe extern "C" {
    /// Sets the sources of a database, in place of those in `/etc/nsswitch.conf`.
    fn __nss_configure_lookup(database: *const std::ffi::c_char, sources: *const std::ffi::c_char) -> std::ffi::c_int;
}

/// Limits lookups of a statically linked program to `/etc/hosts` and DNS, whose code is part of the C library. Must be
/// called before the first lookup.
pub fn use_builtin_sources() {
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        // SAFETY: both arguments are strings with static lifetime, and no other thread runs yet.
        let _ = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
