//! Other projects' tools accept the document, and a client that is generated from it works against an agent.

use std::{env, path::PathBuf, time::Duration};

use usher_tests::{
    agent::AgentBuilder,
    command::{RunOptions, run},
    environment::{clean_command, run_in},
    programs::{find_program, python_package},
    workspace,
};

/// The generator computes for many seconds, on CPUs that it shares with all other tests.
const TIMEOUT: Duration = Duration::from_secs(600);

const PROGRAM: &str = r#"
import base64, io, sys, threading
from generated import Client
from generated.api.discovery import list_instances
from generated.api.keys import create_session, delete_key, get_key, put_key
from generated.api.registration import register_service
from generated.models import PrefixSwitch, RemovalSwitch, ServiceDefinition, SessionRequest
from generated.types import File

client = Client(base_url=sys.argv[1], raise_on_unexpected_status=True)
register_service.sync_detailed(client=client, body=ServiceDefinition(name="web", port=8080))
found = list_instances.sync_detailed("web", client=client, passing=True)
print("port", found.parsed[0].service.port)
moved = ServiceDefinition(name="web", port=8081)
threading.Timer(0.2, lambda: register_service.sync_detailed(client=client, body=moved)).start()
while found.parsed[0].service.port == 8080:
    index = int(found.headers["X-Consul-Index"])
    found = list_instances.sync_detailed("web", client=client, passing=True, index=index, wait="5m")
    assert int(found.headers["X-Consul-Index"]) > index
print("port", found.parsed[0].service.port)
for holder in "first", "second":
    session = create_session.sync(client=client, body=SessionRequest(name=holder))
    print(holder, put_key.sync("lock", client=client, acquire=session.id, body=File(payload=io.BytesIO(b"me"))))
for operation in delete_key, get_key:
    try:
        operation.sync("lo", client=client, recurse=False)
        print("false is sent")
    except AttributeError:
        pass
print("value", base64.b64decode(get_key.sync("lo", client=client, recurse=PrefixSwitch.TRUE)[0].value).decode())
delete_key.sync("lo", client=client, recurse=RemovalSwitch.TRUE)
print("value", get_key.sync("lock", client=client))
"#;

#[test]
#[ignore = "needs python3, and openapi-python-client in USHER_PYTHON"]
fn it_follows_a_service_takes_a_lock_and_reads_a_key() {
    let directory = tempfile::tempdir().unwrap();
    let libraries = python_package("openapi-python-client");
    let python = |arguments: &[&str]| {
        let mut command = clean_command(find_program("python3"));
        run_in(&mut command, directory.path()).args(arguments).env("PYTHONPATH", &libraries);
        let ended = run(&mut command, &RunOptions { timeout: Some(TIMEOUT), ..RunOptions::default() }).unwrap();
        assert_eq!(ended.code, 0, "{}\n{}", ended.out(), ended.err());
        ended.out() + &ended.err()
    };
    // Without the hooks that format the generated code.
    std::fs::write(directory.path().join("options.yaml"), "post_hooks: []").unwrap();
    let document = format!("--path={}", workspace().join("docs/openapi.yaml").display());
    let options = ["--meta=none", "--output-path=generated", "--config=options.yaml"];
    let report = python(&[&["-m", "openapi_python_client", "generate", &document][..], &options].concat());
    assert!(!report.contains("Unable to process"), "{report}");
    let agent = AgentBuilder::dev().start();
    let printed = python(&["-c", PROGRAM, &format!("http://{}", agent.http())]);
    assert_eq!(printed, "port 8080\nport 8081\nfirst True\nsecond False\nvalue me\nvalue None\n");
}

#[test]
#[ignore = "needs node, and Redocly's CLI in USHER_CLIENTS/redocly"]
fn it_passes_the_default_rules_of_redocly() {
    let directory = tempfile::tempdir().unwrap();
    let program = PathBuf::from(env::var_os("USHER_CLIENTS").unwrap_or_default())
        .join("redocly/node_modules/@redocly/cli/bin/cli.js");
    let mut command = clean_command(find_program("node"));
    run_in(&mut command, directory.path())
        .envs([("REDOCLY_TELEMETRY", "off"), ("REDOCLY_SUPPRESS_UPDATE_NOTICE", "true")])
        .arg(program)
        .args(["lint", "--format=summary"])
        .arg(workspace().join("docs/openapi.yaml"));
    let ended = run(&mut command, &RunOptions { timeout: Some(TIMEOUT), ..RunOptions::default() }).unwrap();
    assert_eq!(ended.code, 0, "{}\n{}", ended.out(), ended.err());
}
