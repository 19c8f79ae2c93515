//! The Enter key of the demo's terminal.

use std::{
    io::{self, IsTerminal},
    thread,
    time::Duration,
};

use tokio::sync::mpsc::{self, Receiver};
use usher_platform::process::fail_reads_in_background;

/// Pause after a read without a line, as in a background job, which may return to the foreground.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Gets a message for each press of Enter. `None` if the standard input is no terminal, which is then left unread.
pub(super) fn enter_key() -> Option<Receiver<()>> {
    if !io::stdin().is_terminal() {
        return None;
    }
    let (sender, presses) = mpsc::channel(1);
    // A read cannot be cancelled, and the runtime would wait for one on a thread of its own before it ends.
    thread::spawn(move || {
        fail_reads_in_background();
        while !sender.is_closed() {
            match io::stdin().read_line(&mut String::new()) {
                Ok(1..) => _ = sender.blocking_send(()),
                Ok(0) | Err(_) => thread::sleep(RETRY_PAUSE),
            }
        }
    });
    Some(presses)
}
