//! Docker's event stream, reduced to the containers that have changed.

use serde::Deserialize;
use serde_json::json;
use usher_client::{ApiClient, ResponseStream, request_target::RequestTarget};

use super::engine_error::EngineError;
use crate::line_buffer::LineBuffer;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerEvent {
    #[serde(rename = "Type")]
    kind: String,
    action: String,
    actor: EventActor,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EventActor {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Attributes")]
    attributes: EventAttributes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EventAttributes {
    /// The container that joined or left a network.
    container: String,
    /// The number of the signal of a `kill` event.
    signal: String,
}

/// A change of a container.
pub(super) struct ContainerEvent {
    pub(super) id: String,
    /// The signal that the engine has sent to it.
    pub(super) signal: Option<u8>,
}

impl DockerEvent {
    /// `None` if no container has changed.
    fn into_container(self) -> Option<ContainerEvent> {
        let signal = self.actor.attributes.signal.parse().ok().filter(|_| self.action == "kill");
        let id = if self.kind == "network" { self.actor.attributes.container } else { self.actor.id };
        // Health checks cause `exec_` events all the time.
        (!id.is_empty() && !self.action.is_empty() && !self.action.starts_with("exec_"))
            .then_some(ContainerEvent { id, signal })
    }
}

pub(super) struct DockerEvents {
    stream: ResponseStream,
    lines: LineBuffer,
}

impl DockerEvents {
    pub(super) async fn subscribe(docker: &ApiClient) -> Result<Self, EngineError> {
        let filters = json!({"type": ["container", "network"]}).to_string();
        let stream = docker.stream(RequestTarget::new("/events").with("filters", &filters)).await?;
        Ok(Self { stream, lines: LineBuffer::default() })
    }

    /// The next change of a container. Dropping the future loses no event.
    pub(super) async fn next(&mut self) -> Result<ContainerEvent, EngineError> {
        loop {
            while let Some(line) = self.lines.next_line() {
                let event: DockerEvent = serde_json::from_slice(&line).map_err(EngineError::InvalidEvent)?;
                if let Some(container) = event.into_container() {
                    return Ok(container);
                }
            }
            self.lines.push(&self.stream.next().await?.ok_or(EngineError::Stopped)?)?;
        }
    }
}
