//! The access list of private files: this process's user, the administrators and the system, and nothing inherited.

use std::{
    ffi::c_void,
    io,
    os::windows::io::{AsRawHandle as _, FromRawHandle as _, OwnedHandle},
    ptr, slice,
};

use windows_sys::Win32::{
    Foundation::LocalFree,
    Globalization::lstrlenW,
    Security::{
        Authorization::{
            ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
        },
        DACL_SECURITY_INFORMATION, GetTokenInformation, PROTECTED_DACL_SECURITY_INFORMATION, SECURITY_ATTRIBUTES,
        SetFileSecurityW, TOKEN_QUERY, TOKEN_USER, TokenUser,
    },
    System::Threading::{GetCurrentProcess, OpenProcessToken},
};

use crate::error_codes::check;

/// A security descriptor with that list. What is created in a directory that has it inherits it.
pub(super) struct PrivateAccess(*mut c_void);

impl PrivateAccess {
    pub(super) fn new() -> io::Result<Self> {
        let text = format!("D:P(A;OICI;FA;;;{})(A;OICI;FA;;;BA)(A;OICI;FA;;;SY)\0", own_user()?);
        let text = text.encode_utf16().collect::<Vec<_>>();
        let mut descriptor = ptr::null_mut();
        // SAFETY: the text ends with a zero. The call writes to `descriptor` alone.
        check(unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                text.as_ptr(),
                SDDL_REVISION_1,
                &raw mut descriptor,
                ptr::null_mut(),
            )
        })?;
        Ok(Self(descriptor))
    }

    /// For the calls that create. They are valid as long as `self` is.
    pub(super) fn attributes(&self) -> SECURITY_ATTRIBUTES {
        SECURITY_ATTRIBUTES {
            nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
            lpSecurityDescriptor: self.0,
            bInheritHandle: 0,
        }
    }

    /// Replaces the list of a file or directory, whose path ends with a zero.
    pub(super) fn apply_to(&self, path: &[u16]) -> io::Result<()> {
        let parts = DACL_SECURITY_INFORMATION | PROTECTED_DACL_SECURITY_INFORMATION;
        // SAFETY: the descriptor is valid, and the path ends with a zero.
        check(unsafe { SetFileSecurityW(path.as_ptr(), parts, self.0) })
    }
}

impl Drop for PrivateAccess {
    fn drop(&mut self) {
        // SAFETY: the system has allocated the descriptor, and it is freed once.
        unsafe { LocalFree(self.0) };
    }
}

/// The security identifier of this process's user, such as `S-1-5-21-…`.
fn own_user() -> io::Result<String> {
    let mut token = ptr::null_mut();
    // SAFETY: the call writes to `token` alone.
    check(unsafe { OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &raw mut token) })?;
    // SAFETY: the handle is valid, and nothing else has it.
    let token = unsafe { OwnedHandle::from_raw_handle(token) };
    // Aligned room for a `TOKEN_USER` and the longest identifier, which has 68 bytes.
    let mut user = [0_u64; 16];
    let mut length = 0;
    let mut text = ptr::null_mut();
    let size = size_of_val(&user) as u32;
    // SAFETY: the call writes at most `size` bytes to `user`.
    check(unsafe {
        GetTokenInformation(token.as_raw_handle(), TokenUser, user.as_mut_ptr().cast(), size, &raw mut length)
    })?;
    // SAFETY: `user` begins with a `TOKEN_USER`, whose identifier lies in it, too.
    check(unsafe { ConvertSidToStringSidW((*user.as_ptr().cast::<TOKEN_USER>()).User.Sid, &raw mut text) })?;
    // SAFETY: the system has allocated a text that ends with a zero. It is copied before it is freed.
    unsafe {
        let identifier = String::from_utf16_lossy(slice::from_raw_parts(text, lstrlenW(text) as usize));
        LocalFree(text.cast());
        Ok(identifier)
    }
}
