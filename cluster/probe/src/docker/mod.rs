//! `docker_container_id`: runs `args` in a container through the engine's API (`DOCKER_HOST`, or
//! `unix:///var/run/docker.sock`). The exit code decides as for a script.
//!
//! Uses the newest API version that both sides support, as Docker's own clients do: engines refuse old versions, and
//! some refuse requests without one.
//!
//! The arguments are run directly; as in Consul `shell` has no effect with arguments. The engine cannot end a program
//! in a container: at the timeout the run ends here, but the program may continue. Engines that require TLS are not
//! supported.

mod engine;
mod frame_decoder;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout_at};
use usher_model::check::CheckSpec;
use usher_net::dial::TimeLimit;

use self::{
    engine::{DockerEngine, EngineError},
    frame_decoder::FrameDecoder,
};
use super::{
    CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, critical, error_outcome,
    output_tail::{OutputTail, THROTTLE_PAUSE},
    passing, warning,
};

/// Environment variable with the engine's address.
const HOST_VARIABLE: &str = "DOCKER_HOST";
/// Default address of the engine.
const HOST: &str = "unix:///var/run/docker.sock";

/// A Docker check.
pub(super) struct DockerProbe {
    engine: DockerEngine,
    container: Box<str>,
    args: Box<[String]>,
    output_max: usize,
}

/// A run without an exit code. The texts are Consul's.
#[derive(Debug, thiserror::Error)]
enum DockerError {
    #[error("create exec failed for container {0}: {1}")]
    CreateExec(String, #[source] EngineError),
    #[error("create exec failed for unknown container {0}")]
    UnknownContainer(String),
    #[error("{1} exec failed since container {0} is paused or stopped")]
    Stopped(String, &'static str),
    #[error("{step} exec failed for container {container} with status {code}: {answer}")]
    Status { step: &'static str, container: String, code: u16, answer: String },
    #[error("start exec failed for container {0}: {1}")]
    StartExec(String, #[source] EngineError),
    #[error("inspect exec failed for container {0}: {1}")]
    InspectExec(String, #[source] EngineError),
    #[error("{1} exec response for container {0} cannot be parsed: {2}")]
    Answer(String, &'static str, String),
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CreateExecRequest<'a> {
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    tty: bool,
    cmd: &'a [String],
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CreateExecResponse {
    id: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StartExecRequest {
    detach: bool,
    tty: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectExecResponse {
    #[serde(default)]
    running: bool,
    exit_code: Option<i64>,
}

impl DockerProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        let host = std::env::var(HOST_VARIABLE).ok().filter(|host| !host.is_empty());
        Self::at(host.as_deref().unwrap_or(HOST), spec, options.output_max(spec))
    }

    fn at(host: &str, spec: &CheckSpec, output_max: usize) -> Result<Self, ProbeError> {
        let engine = DockerEngine::parse(host).map_err(|error| ProbeError::field(HOST_VARIABLE, host, error))?;
        if spec.args.is_empty() {
            return Err(ProbeError("Missing Args: a Docker check runs them in the container".to_owned()));
        }
        let container = spec.docker_container_id.as_str().into();
        Ok(Self { engine, container, args: spec.args.as_slice().into(), output_max })
    }

    async fn exit_code(&self, limit: TimeLimit, tail: &mut OutputTail) -> Result<i64, DockerError> {
        let version = self.engine.version(limit).await;
        let id = self.create(&version, limit).await?;
        self.start(&version, &id, limit, tail).await?;
        self.inspect(&version, &id, limit).await
    }

    async fn create(&self, version: &str, limit: TimeLimit) -> Result<String, DockerError> {
        let container = || self.container.to_string();
        let create = CreateExecRequest {
            attach_stdin: false,
            attach_stdout: true,
            attach_stderr: true,
            tty: false,
            cmd: &self.args,
        };
        let path = format!("{version}/containers/{}/exec", engine::escaped(&self.container));
        let answer = self.engine.call(&path, Some(&create), limit).await;
        let (code, answer) = answer.map_err(|error| DockerError::CreateExec(container(), error))?;
        match code {
            201 => serde_json::from_slice(&answer)
                .map(|created: CreateExecResponse| created.id)
                .map_err(|error| DockerError::Answer(container(), "create", error.to_string())),
            404 => Err(DockerError::UnknownContainer(container())),
            409 => Err(DockerError::Stopped(container(), "create")),
            code => Err(self.refused("create", code, &answer)),
        }
    }

    /// Runs the program, and returns when it has ended.
    async fn start(&self, version: &str, id: &str, limit: TimeLimit, tail: &mut OutputTail) -> Result<(), DockerError> {
        let path = format!("{version}/exec/{}/start", engine::escaped(id));
        let mut frames = FrameDecoder::default();
        let answer = self.engine.stream(&path, &StartExecRequest { detach: false, tty: false }, limit, |bytes| {
            frames.read(bytes, |printed| tail.push(printed));
            tail.total()
        });
        let (code, answer) = answer.await.map_err(|error| DockerError::StartExec(self.container.to_string(), error))?;
        match code {
            200 => Ok(()),
            409 => Err(DockerError::Stopped(self.container.to_string(), "start")),
            code => Err(self.refused("start", code, &answer)),
        }
    }

    async fn inspect(&self, version: &str, id: &str, limit: TimeLimit) -> Result<i64, DockerError> {
        let path = format!("{version}/exec/{}/json", engine::escaped(id));
        let container = || self.container.to_string();
        // The engine may know the exit code a moment later than the end of the output. The timeout ends this loop.
        loop {
            let answer = self.engine.call(&path, None::<&()>, limit).await;
            let (code, answer) = answer.map_err(|error| DockerError::InspectExec(container(), error))?;
            if code != 200 {
                return Err(self.refused("inspect", code, &answer));
            }
            let inspected: InspectExecResponse = serde_json::from_slice(&answer)
                .map_err(|error| DockerError::Answer(container(), "inspect", error.to_string()))?;
            if let Some(code) = inspected.exit_code.filter(|_| !inspected.running) {
                return Ok(code);
            }
            sleep(10 * THROTTLE_PAUSE).await;
        }
    }

    fn refused(&self, step: &'static str, code: u16, answer: &[u8]) -> DockerError {
        let answer = String::from_utf8_lossy(answer).trim().to_owned();
        DockerError::Status { step, container: self.container.to_string(), code, answer }
    }
}

#[async_trait]
impl ProbeRunner for DockerProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        let mut tail = OutputTail::new(self.output_max);
        let ended = timeout_at(limit.deadline, self.exit_code(limit, &mut tail)).await;
        match ended {
            Ok(Ok(0)) => passing(tail.into_text()),
            Ok(Ok(1)) => warning(tail.into_text()),
            Ok(Ok(_)) => critical(tail.into_text()),
            Ok(Err(error)) => error_outcome(error.to_string(), &error),
            Err(_) => {
                let message = format!("Timed out ({}) running check", usher_syntax::duration::format(limit.timeout));
                let printed = tail.into_text();
                critical(if printed.is_empty() { message } else { format!("{message}\n\n{printed}") })
            }
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests;
