//! Datagrams of any size, and the errors of receiving them, as on Linux.

use std::io;

use socket2::Socket;
use tokio::net::UdpSocket;

/// Lets a UDP socket send datagrams of any size. Unlike [`super::unbound_udp`] it leaves the reports of closed ports on.
#[cfg_attr(windows, expect(unused_variables, reason = "the send buffer does not limit a datagram on Windows"))]
pub fn allow_large_datagrams(socket: &Socket) {
    #[cfg(unix)]
    super::unix::prepare_udp(socket);
}

/// Receives a datagram on a connected socket. One that exceeds `buffer` is truncated, and a closed port of the peer is
/// `ConnectionRefused`.
pub async fn receive_datagram(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<usize> {
    match socket.recv(buffer).await {
        // Windows fills the buffer, and reports the rest as an error.
        Err(error) if cfg!(windows) && crate::error_codes::is_too_large(&error) => Ok(buffer.len()),
        received => received.map_err(as_on_linux),
    }
}

/// The same for a datagram of any size.
pub async fn receive_whole_datagram(socket: &UdpSocket) -> io::Result<Vec<u8>> {
    // Not zeroed, so that thousands of waiting sockets do not occupy this much memory each.
    let mut datagram = Vec::with_capacity(u16::MAX.into());
    socket.recv_buf(&mut datagram).await.map_err(as_on_linux)?;
    // A copy frees the buffer in one piece. Shrinking it would leave holes that are too small for the next one.
    Ok(datagram.as_slice().into())
}

fn as_on_linux(error: io::Error) -> io::Error {
    if cfg!(windows) && error.kind() == io::ErrorKind::ConnectionReset {
        return io::ErrorKind::ConnectionRefused.into();
    }
    error
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::*;

    #[tokio::test]
    async fn a_large_datagram_is_sent_and_truncated() {
        let sender = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let receiver = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        receiver.connect(sender.local_addr().unwrap()).await.unwrap();
        let socket = SockRef::from(&sender);
        // The default of macOS.
        socket.set_send_buffer_size(9216).unwrap();
        allow_large_datagrams(&socket);
        assert!(cfg!(windows) || socket.send_buffer_size().unwrap() > 65_535);

        sender.send_to(&[7; 20_000], receiver.local_addr().unwrap()).await.unwrap();
        let mut buffer = [0; 2];
        assert_eq!(receive_datagram(&receiver, &mut buffer).await.unwrap(), 2);
        assert_eq!(buffer, [7, 7]);
    }
}
