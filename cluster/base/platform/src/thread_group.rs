//! Threads for urgent work, which no load on the agent's main runtime can delay.
//!
//! Raft and gossip run on them. tokio has no task priorities, so hundreds of large responses would delay heartbeats and
//! cause elections.

use std::{io, panic, sync::Arc};

use futures_util::FutureExt as _;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// A runtime with its own threads, sockets, timers and blocking pool. It ends with the last clone. The default has no
/// threads and uses the caller's runtime, as tests and the simulation need.
#[derive(Clone, Debug, Default)]
pub struct ThreadGroup(Option<Arc<OwnRuntime>>);

/// `None` only while it is dropped.
#[derive(Debug)]
struct OwnRuntime(Option<Runtime>);

impl ThreadGroup {
    /// Starts one worker thread with this name.
    pub fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name(name).enable_all().build()?;
        Ok(Self(Some(Arc::new(OwnRuntime(Some(runtime))))))
    }

    /// The group's runtime; `None` if it uses the caller's.
    pub fn handle(&self) -> Option<&Handle> {
        self.0.as_ref()?.0.as_ref().map(Runtime::handle)
    }

    /// Runs a future in the group. The tasks that it spawns and the sockets that it opens stay there. Dropping the call
    /// cancels the future.
    pub async fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        let future = future.boxed();
        let Some(handle) = self.handle() else { return future.await };
        // Nothing else cancels the task, since `self` keeps its runtime alive.
        AbortOnDropHandle::new(handle.spawn(future))
            .await
            .unwrap_or_else(|error| panic::resume_unwind(error.into_panic()))
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        // Waiting for the threads is not allowed in a task, where the last clone may be dropped.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::{net, tasks::TaskSet};

    #[tokio::test]
    async fn a_moved_connection_is_served_while_the_runtime_that_accepted_it_is_blocked() {
        let listener = net::listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        let group = ThreadGroup::start("urgent").unwrap();
        let (moved, has_moved) = mpsc::channel();
        TaskSet::default().on(&group).spawn(async move {
            net::move_to_current_runtime(&mut stream).unwrap();
            moved.send(()).unwrap();
            let byte = stream.read_u8().await.unwrap();
            stream.write_u8(byte + 1).await.unwrap();
        });

        // From here on the only thread of the test's runtime is blocked.
        has_moved.recv().unwrap();
        client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        io::Write::write_all(&mut client, &[7]).unwrap();
        let mut reply = [0];
        io::Read::read_exact(&mut client, &mut reply).unwrap();
        assert_eq!(reply, [8]);
    }
}
