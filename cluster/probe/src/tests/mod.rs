//! Tests for all types of probes.

mod tls;

use super::*;

#[test]
#[cfg(unix)]
fn a_lack_of_resources_is_inconclusive() {
    use rustix::io::Errno;
    use usher_net::dial::{ConnectError, DialError};
    use usher_platform::net::resolver::ResolveError;

    let of = |code: Errno| io::Error::from_raw_os_error(code.raw_os_error());
    let connect = |code| DialError::Connect { network: "tcp", address: ([127, 0, 0, 1], 1).into(), source: of(code) };
    let refused = error_outcome("it failed".to_owned(), &ConnectError::from(connect(Errno::CONNREFUSED)));
    assert_eq!(refused, CheckOutcome { was_refused: true, ..critical("it failed".to_owned()) });
    let lookup =
        |code| DialError::Lookup { network: "tcp", host: "db".to_owned(), source: ResolveError::Io(of(code).into()) };
    for code in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM] {
        assert!(error_outcome(String::new(), &ConnectError::from(connect(code))).inconclusive, "{code}");
        assert!(error_outcome(String::new(), &lookup(code)).inconclusive, "{code}");
        assert!(error_outcome(String::new(), &of(code)).inconclusive, "{code}");
    }
    assert!(!error_outcome(String::new(), &lookup(Errno::NETUNREACH)).inconclusive);
}
