//! A container engine's API on a Unix socket, with the calls that run a command in a container: create an exec, start
//! it and read its output (in the engine's frames), and inspect its exit code. As current engines do, it rejects
//! requests that do not name a supported API version, and reports its own version on `/_ping`.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use http_body_util::BodyExt as _;
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{net::UnixListener, task::JoinSet};

use super::{BackendTask, lock, response_body::BackendBody, runtime};
use crate::binary::is_ours;

/// The only API version it supports.
const VERSION: &str = "1.47";

/// A command that was run in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerExec {
    pub container: String,
    pub command: Vec<String>,
}

#[derive(Debug, Default)]
struct State {
    /// Exit code and output of commands, by container. Other containers do not exist.
    containers: BTreeMap<String, (i64, String)>,
    runs: Vec<ContainerExec>,
}

/// A running engine.
#[derive(Debug)]
pub struct DockerBackend {
    state: Arc<Mutex<State>>,
    directory: TempDir,
    task: Option<BackendTask>,
}

impl DockerBackend {
    /// Starts an engine without containers.
    pub fn start() -> Self {
        let directory = tempfile::Builder::new().prefix("usher-docker-").tempdir().expect("a directory can be made");
        let state = Arc::<Mutex<State>>::default();
        let _entered = runtime().enter();
        let task = BackendTask::spawn(|| {
            let listener = UnixListener::bind(directory.path().join("docker.sock")).expect("a socket can be made");
            let shared = Arc::clone(&state);
            async move {
                let mut connections = JoinSet::new();
                loop {
                    let Ok((stream, _)) = listener.accept().await else { continue };
                    let shared = Arc::clone(&shared);
                    connections.spawn(async move {
                        let answer = service_fn(move |request| answer(Arc::clone(&shared), request));
                        // The client may disconnect at any time.
                        let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), answer).await;
                    });
                }
            }
        });
        Self { state, directory, task: Some(task) }
    }

    /// Sets the exit code and output of commands in this container.
    pub fn set(&self, container: &str, exit_code: i64, output: &str) {
        lock(&self.state).containers.insert(container.to_owned(), (exit_code, output.to_owned()));
    }

    /// The path of its socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("docker.sock")
    }

    /// The address for clients, as in `DOCKER_HOST`.
    pub fn host(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The commands run so far.
    pub fn runs(&self) -> Vec<ContainerExec> {
        lock(&self.state).runs.clone()
    }

    /// Stops the engine. Its socket refuses connections.
    pub fn down(&mut self) {
        if let Some(task) = self.task.take() {
            task.end();
        }
    }
}

impl Drop for DockerBackend {
    fn drop(&mut self) {
        self.down();
    }
}

async fn answer(state: Arc<Mutex<State>>, request: Request<Incoming>) -> Result<Response<BackendBody>, !> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.map_or_default(|body| body.to_bytes());
    let body: Value = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let words: Vec<&str> = path.split('/').filter(|word| !word.is_empty()).collect();
    let (version, words) = match words.split_first() {
        Some((first, rest)) if first.starts_with("v1.") => (&first[1..], rest),
        _ => ("", &words[..]),
    };
    // Consul 1.8, which runs here for comparison, sends no version.
    let is_known = || version == VERSION || (version.is_empty() && !is_ours());
    Ok(match words {
        ["_ping"] => {
            let mut response = response(200, BackendBody::whole("OK"));
            response.headers_mut().insert("Api-Version", VERSION.parse().expect("a value"));
            response
        }
        _ if !is_known() => {
            let text = format!("client version {version:?} is not supported: speak {VERSION}");
            response(400, BackendBody::whole(json!({ "message": text }).to_string()))
        }
        ["containers", container, "exec"] => create(&state, container, &body),
        ["exec", container, "start"] => start(&state, container),
        ["exec", container, "json"] => inspect(&state, container),
        _ => response(404, BackendBody::whole(json!({"message": "page not found"}).to_string())),
    })
}

/// Creates an exec. Its id is that of its container.
fn create(state: &Mutex<State>, container: &str, body: &Value) -> Response<BackendBody> {
    let mut state = lock(state);
    if !state.containers.contains_key(container) {
        let text = json!({"message": format!("No such container: {container}")});
        return response(404, BackendBody::whole(text.to_string()));
    }
    let words = body["Cmd"].as_array().map_or_default(Vec::as_slice);
    let command = words.iter().map(|word| word.as_str().unwrap_or_default().to_owned()).collect();
    state.runs.push(ContainerExec { container: container.to_owned(), command });
    response(201, BackendBody::whole(json!({"Id": container}).to_string()))
}

/// Returns the output in the engine's frame: one byte for the stream, three zero bytes and four bytes of length.
fn start(state: &Mutex<State>, container: &str) -> Response<BackendBody> {
    let output = lock(state).containers.get(container).map_or_default(|(_, output)| output.clone());
    let mut frame = vec![1, 0, 0, 0];
    frame.extend_from_slice(&u32::try_from(output.len()).unwrap_or(u32::MAX).to_be_bytes());
    frame.extend_from_slice(output.as_bytes());
    response(200, BackendBody::whole(frame))
}

fn inspect(state: &Mutex<State>, container: &str) -> Response<BackendBody> {
    let code = lock(state).containers.get(container).map(|(code, _)| *code);
    response(200, BackendBody::whole(json!({"ID": container, "Running": false, "ExitCode": code}).to_string()))
}

fn response(status: u16, body: BackendBody) -> Response<BackendBody> {
    let response = Response::builder().status(status).header("Content-Type", "application/json");
    response.body(body).expect("these statuses exist")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::{HttpClient, Request};

    #[test]
    fn runs_a_command_in_a_container() {
        let mut engine = DockerBackend::start();
        engine.set("web", 1, "not well");
        let client = HttpClient::Unix(engine.socket());
        let put = |path: &str, body: Value| client.send(&Request::new("POST", path).body(body.to_string())).unwrap();
        assert_eq!(client.get("/_ping").unwrap().header("Api-Version"), Some(VERSION));
        assert_eq!(put("/v1.24/containers/web/exec", json!({})).status, 400);
        assert_eq!(put("/v1.47/containers/none/exec", json!({})).status, 404);
        let created = put("/v1.47/containers/web/exec", json!({"Cmd": ["sh", "-c", "true"]}));
        assert_eq!((created.status, created.json()["Id"].as_str()), (201, Some("web")));
        assert_eq!(put("/v1.47/exec/web/start", json!({})).body, b"\x01\0\0\0\0\0\0\x08not well");
        assert_eq!(client.get("/v1.47/exec/web/json").unwrap().json()["ExitCode"], 1);
        assert_eq!(engine.runs()[0].command, ["sh", "-c", "true"]);
        engine.down();
        assert!(client.get("/v1.47/exec/web/json").is_err());
    }
}
