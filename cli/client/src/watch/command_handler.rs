//! Runs a command for a change. The command gets the JSON on standard input. It has its own process group, which is
//! killed as a whole when the future is dropped.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use usher_probe::output_tail::OutputTail;

use super::{engine::WatchUpdate, spec::OUTPUT_SIZE};
use crate::subprocess::{ChildCommand, ChildProcess, describe_exit};

/// Maximum wait for output after the command has ended. A process that it left running may hold the output open.
const LAST_WORDS: Duration = Duration::from_millis(200);

/// Reason why a handler failed.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    #[error("cannot run {command}: {source}")]
    Start { command: String, source: io::Error },
    /// Waiting for the command failed.
    #[error("cannot wait for the handler: {0}")]
    Wait(io::Error),
    #[error("{}", describe_exit(*.0))]
    Failed(ExitStatus),
    /// The request cannot be built or sent.
    #[error("{url}: {problem}")]
    Http { url: String, problem: String },
}

/// Destination of a command's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandlerOutput {
    /// Output of this process.
    Inherit,
    /// A buffer that keeps the end of the output.
    Capture,
}

/// Runs a command for `change` and waits for its end. Returns its output if that is captured. When the future is
/// dropped, the command and all processes that it has started are killed.
pub async fn run_command(
    command: &ChildCommand,
    change: &WatchUpdate,
    destination: HandlerOutput,
) -> Result<String, HandlerError> {
    let (name, mut process) = command.to_process();
    let output = || if destination == HandlerOutput::Capture { Stdio::piped() } else { Stdio::inherit() };
    process.stdin(Stdio::piped()).stdout(output()).stderr(output());
    process.env("CONSUL_INDEX", change.index.to_string()).env("USHER_INDEX", change.index.to_string());
    let mut child = ChildProcess::start_tied(&mut process, false)
        .map_err(|source| HandlerError::Start { command: usher_syntax::program_name(&name).to_owned(), source })?;
    let (stdin, stdout, stderr) = child.take_pipes();
    let mut captured = OutputTail::new(OUTPUT_SIZE);
    let write_input = async {
        if let Some(mut stdin) = stdin {
            // A command may end without reading its input.
            let _closed = stdin.write_all(change.json.as_bytes()).await;
            let _closed = stdin.write_all(b"\n").await;
        }
    };
    let status = {
        let read_output = read_all(&mut captured, stdout, stderr);
        tokio::pin!(write_input, read_output);
        let mut input_done = false;
        let mut output_done = false;
        let status = loop {
            tokio::select! {
                () = &mut write_input, if !input_done => input_done = true,
                () = &mut read_output, if !output_done => output_done = true,
                status = child.wait() => break status.map_err(HandlerError::Wait)?,
            }
        };
        if !output_done {
            let _over = timeout(LAST_WORDS, read_output).await;
        }
        status
    };
    let text = captured.into_text().trim_end().to_owned();
    if status.success() {
        return Ok(text);
    }
    if !text.is_empty() {
        tracing::debug!(target: "agent.watch", output = text, "watch handler output");
    }
    Err(HandlerError::Failed(status))
}

/// Reads both streams until they end.
async fn read_all(
    captured: &mut OutputTail,
    mut out: Option<impl AsyncRead + Unpin>,
    mut err: Option<impl AsyncRead + Unpin>,
) {
    let mut from_out = [0; 1024];
    let mut from_err = [0; 1024];
    while out.is_some() || err.is_some() {
        let (count, buffer) = tokio::select! {
            count = read_some(&mut out, &mut from_out), if out.is_some() => (count, &from_out),
            count = read_some(&mut err, &mut from_err), if err.is_some() => (count, &from_err),
        };
        captured.push(buffer.get(..count).unwrap_or_default());
    }
}

/// Reads the next bytes of a stream. At the end, the stream becomes `None`.
async fn read_some(stream: &mut Option<impl AsyncRead + Unpin>, buffer: &mut [u8]) -> usize {
    let Some(open) = stream else { return 0 };
    let count = open.read(buffer).await.unwrap_or_else(|error| {
        tracing::warn!(target: "agent.watch", %error, "Cannot read the output of a watch handler");
        0
    });
    if count == 0 {
        *stream = None;
    }
    count
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    /// Not [`ChildCommand::Shell`], which depends on the developer's `SHELL`.
    fn script(line: &str) -> ChildCommand {
        ChildCommand::Program(["/bin/sh", "-c", line].map(str::to_owned).into())
    }

    fn change() -> WatchUpdate {
        WatchUpdate { index: 7, json: "[1,2]".into() }
    }

    #[tokio::test]
    async fn a_command_gets_the_json_and_the_index() {
        let shell = script("/bin/cat; echo $CONSUL_INDEX >&2");
        let captured = run_command(&shell, &change(), HandlerOutput::Capture).await.unwrap();
        let mut lines: Vec<&str> = captured.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, ["7", "[1,2]"]);
        let program = ChildCommand::Program(vec!["/bin/cat".into()]);
        assert_eq!(run_command(&program, &change(), HandlerOutput::Capture).await.unwrap(), "[1,2]");
    }

    #[tokio::test]
    async fn a_command_that_does_not_read_or_fails() {
        let large = WatchUpdate { index: 1, json: "x".repeat(1 << 20) };
        let program = script(":");
        assert_eq!(run_command(&program, &large, HandlerOutput::Capture).await.unwrap(), "");
        let failing = script("exit 3");
        let error = run_command(&failing, &change(), HandlerOutput::Capture).await.unwrap_err();
        assert_eq!(error.to_string(), "exit status 3");
        let missing = ChildCommand::Program(vec!["/nonexistent/program".into()]);
        let error = run_command(&missing, &change(), HandlerOutput::Capture).await.unwrap_err().to_string();
        assert!(error.starts_with("cannot run /nonexistent/program: "), "{error}");
    }

    #[tokio::test]
    async fn processes_left_running_do_not_block_the_watch() {
        let shell = script("/bin/sleep 600 & echo $!");
        let left = run_command(&shell, &change(), HandlerOutput::Capture).await.unwrap();
        let kill = script(&format!("kill -9 {left}"));
        run_command(&kill, &change(), HandlerOutput::Capture).await.expect("it still runs");
    }
}
