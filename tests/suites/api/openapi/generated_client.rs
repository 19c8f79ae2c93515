//! A client that openapi-python-client generates from the document works against an agent.

use std::{env, path::PathBuf, time::Duration};

use usher_tests::{
    agent::AgentBuilder,
    command::{RunOptions, run},
    environment::{clean_command, run_in},
    programs::find_program,
    workspace,
};

/// The generator computes for many seconds, on CPUs that it shares with all other tests.
const TIMEOUT: Duration = Duration::from_secs(600);

const PROGRAM: &str = r#"
import io, sys
from generated import Client
from generated.api.discovery import list_instances
from generated.api.keys import create_session, put_key
from generated.api.registration import register_service
from generated.models import ServiceDefinition, SessionRequest
from generated.types import File

client = Client(base_url=sys.argv[1], raise_on_unexpected_status=True)
register_service.sync_detailed(client=client, body=ServiceDefinition(name="web", port=8080))
print("port", list_instances.sync("web", client=client, passing=True)[0].service.port)
for holder in "first", "second":
    session = create_session.sync(client=client, body=SessionRequest(name=holder))
    print(holder, put_key.sync("lock", client=client, acquire=session.id, body=File(payload=io.BytesIO(b"me"))))
"#;

#[test]
#[ignore = "needs python3, and openapi-python-client in USHER_CLIENTS/openapi"]
fn it_registers_a_service_finds_it_and_takes_a_lock() {
    let directory = tempfile::tempdir().unwrap();
    let libraries = PathBuf::from(env::var_os("USHER_CLIENTS").unwrap_or_default()).join("openapi");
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
    assert_eq!(python(&["-c", PROGRAM, &format!("http://{}", agent.http())]), "port 8080\nfirst True\nsecond False\n");
}
