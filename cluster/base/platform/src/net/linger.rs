//! TCP connections that are reset when their socket is closed (`SO_LINGER` with a time of zero).

use std::{io, time::Duration};

use socket2::Socket;

use crate::optional_call::SO_LINGER;

/// Makes closing the socket reset its connection. `set_linger(None)` undoes that, also after both directions have ended.
///
/// An accepted connection needs this even if its listener has it: macOS replaces the time by a long one, and gVisor does not
/// pass it on.
pub fn reset_on_close(socket: &Socket) -> io::Result<()> {
    #[cfg(target_vendor = "apple")]
    allow_options_after_shutdown(socket)?;
    SO_LINGER.unless_refused(socket.set_linger(Some(Duration::ZERO))).map(drop)
}

/// By default macOS refuses all options once both directions are shut down, although bytes may still wait to be sent. A
/// listener passes this option on.
#[cfg(target_vendor = "apple")]
fn allow_options_after_shutdown(socket: &Socket) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;

    const SONPX_SETOPTSHUT: u32 = 1;
    // `struct so_np_extensions`: the flags, and the mask of those to change.
    let extensions = [SONPX_SETOPTSHUT; 2];
    let length = size_of_val(&extensions) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the call reads `length` bytes of `extensions`.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_NP_EXTENSIONS,
            extensions.as_ptr().cast(),
            length,
        )
    };
    (result == 0).ok_or_else(io::Error::last_os_error)
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener, TcpStream};

    use socket2::SockRef;

    use super::*;

    #[test]
    fn an_accepted_connection_is_reset_until_that_is_undone_after_its_end() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        reset_on_close(&SockRef::from(&listener)).unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let accepted = Socket::from(listener.accept().unwrap().0);
        // As macOS does.
        accepted.set_linger(Some(Duration::from_secs(120))).unwrap();
        reset_on_close(&accepted).unwrap();
        assert_eq!(accepted.linger().unwrap(), Some(Duration::ZERO));

        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(io::Read::read(&mut &accepted, &mut [0]).unwrap(), 0);
        accepted.shutdown(Shutdown::Write).unwrap();
        accepted.set_linger(None).unwrap();
    }
}
