//! Runs tests of the DNS server's sockets with each of its backends for UDP.

/// Makes the tests `recvmmsg::NAME` and `io_uring::NAME` of each function that takes a `DatagramBackend`. The function
/// has to assert that this backend ran. With `async` in front, the functions are async.
#[macro_export]
macro_rules! test_each_datagram_backend {
    (async $($name:ident),+ $(,)?) => {
        $crate::test_each_datagram_backend!(@modules $($name(#[tokio::test] async)(.await))+);
    };
    ($($name:ident),+ $(,)?) => {
        $crate::test_each_datagram_backend!(@modules $($name(#[test])())+);
    };
    (@modules $($name:ident($($head:tt)+)($($tail:tt)*))+) => {
        #[cfg(target_os = "linux")]
        mod recvmmsg {
            $($($head)+ fn $name() {
                super::$name(super::DatagramBackend::Mmsg) $($tail)*;
            })+
        }

        #[cfg(target_os = "linux")]
        mod io_uring {
            $(#[ignore = "needs io_uring"] $($head)+ fn $name() {
                super::$name(super::DatagramBackend::IoUring) $($tail)*;
            })+
        }
    };
}
