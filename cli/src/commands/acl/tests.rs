//! Tests of complete command lines against an agent that responds from a table. Results for responses of Consul's own
//! agents are in recorded cases.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

use serde_json::{Value, json};

use crate::{
    commands::{parse, report_result},
    output::Output,
};

/// An agent with a table of responses. It refuses any other request with 403.
struct FakeAgent {
    address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

/// Result of a command.
#[derive(Debug)]
struct CommandRun {
    code: String,
    out: String,
    err: String,
    /// Method, path, secret and body of each request.
    requests: Vec<String>,
}

impl FakeAgent {
    fn answering(responses: &[(&str, Value)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let responses: Vec<(String, String)> =
            responses.iter().map(|(request, response)| ((*request).to_owned(), response.to_string())).collect();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&requests);
        // The thread ends with the process.
        thread::spawn(move || {
            for stream in listener.incoming() {
                respond(stream.unwrap(), &responses, &log);
            }
        });
        Self { address, requests }
    }

    fn runs(&self, words: &[&str]) -> CommandRun {
        self.requests.lock().unwrap().clear();
        let address = format!("-http-addr={}", self.address);
        let words = ["usher"].into_iter().chain(words.iter().copied()).chain([address.as_str()]);
        let (out, err) = (Buffer::default(), Buffer::default());
        let mut output = Output::new(out.clone(), err.clone());
        let code = match parse(words.map(Into::into).collect(), &mut output) {
            Ok(command) => report_result(command.run(&mut output), &mut output),
            Err(message) => message.print(&mut output),
        };
        let requests = self.requests.lock().unwrap().clone();
        CommandRun { code: format!("{code:?}"), out: out.text(), err: err.text(), requests }
    }
}

fn respond(stream: TcpStream, responses: &[(String, String)], log: &Mutex<Vec<String>>) {
    let mut reader = BufReader::new(&stream);
    let (mut first, mut length, mut secret) = (String::new(), 0, String::new());
    reader.read_line(&mut first).unwrap();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        match line.trim().to_lowercase().split_once(": ") {
            Some(("content-length", value)) => length = value.parse().unwrap(),
            Some(("x-consul-token", value)) => secret = value.to_owned(),
            Some(_) => {}
            None => break,
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    let request_line = first.trim_end().trim_end_matches(" HTTP/1.1").to_owned();
    let known = responses
        .iter()
        .find(|(request, _)| *request == request_line || *request == format!("{request_line} as {secret}"));
    log.lock()
        .unwrap()
        .push(format!("{request_line} {secret} {}", String::from_utf8(body).unwrap()).trim_end().to_owned());
    let (status, text) = known.map_or((403, "ACL not found"), |(_, text)| (200, text.as_str()));
    let head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n", text.len());
    (&stream).write_all(&[head.as_bytes(), text.as_bytes()].concat()).unwrap();
}

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Buffer {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

const WEB: &str = "aaaa1111-0001-4000-8000-000000000001";
const DB: &str = "aaaa2222-0001-4000-8000-000000000001";

fn tokens() -> (&'static str, Value) {
    ("GET /v1/acl/tokens", json!([{"AccessorID": WEB}, {"AccessorID": DB}]))
}

fn is_code(done: &CommandRun, code: u8) -> bool {
    done.code == format!("{:?}", std::process::ExitCode::from(code))
}

#[test]
fn a_token_is_explained_by_the_beginning_of_its_id() {
    let response = json!({
        "Allowed": true, "Permission": "service:write", "Name": "web",
        "Token": {"AccessorID": WEB, "Description": "web servers"},
        "Rule": "service_prefix \"\" { policy = \"write\" }",
        "Sources": ["policy web-write", "role team, policy x"], "Words": "It may write the service web.",
    });
    let path = format!("GET /v1/acl/explain/{WEB}?permission=service%3Awrite&name=web");
    let agent = FakeAgent::answering(&[tokens(), (&path, response)]);
    let done = agent.runs(&["acl", "explain", "aaaa1", "service:write", "web"]);
    let expected = format!(
        "It may write the service web.\nToken:   {WEB} (web servers)\n\
         Rule:    service_prefix \"\" {{ policy = \"write\" }}\nFrom:    policy web-write\nFrom:    role team, policy x\n"
    );
    assert!(is_code(&done, 0), "{done:?}");
    assert_eq!(done.out, expected);
    let done = agent.runs(&["acl", "explain", "anonymous", "operator:read"]);
    let path = "GET /v1/acl/explain/00000000-0000-0000-0000-000000000002?permission=operator%3Aread";
    assert_eq!(done.requests, [path]);
    let done = agent.runs(&["acl", "explain", "aaaa", "service:write", "web"]);
    assert!(is_code(&done, 1) && done.err.contains("Several accessor IDs"), "{done:?}");
}

#[test]
fn a_secret_is_explained_without_being_shown() {
    let refused = json!({"Allowed": false, "Words": "It may not.", "Rule": "", "Sources": [], "Token": null});
    let answers = [tokens(), ("GET /v1/acl/explain/self?permission=operator%3Aread as hidden", refused)];
    for answers in [&answers[..], &answers[1..]] {
        let agent = FakeAgent::answering(answers);
        let done = agent.runs(&["acl", "explain", "hidden", "operator:read", "-token=mine"]);
        assert!(is_code(&done, 2), "{done:?}");
        assert_eq!(done.out, "It may not.\n");
        assert!(done.requests.iter().all(|request| !request.split(' ').nth(1).unwrap().contains("hidden")), "{done:?}");
        let done = agent.runs(&["acl", "explain", "unknown-secret", "operator:read"]);
        assert!(is_code(&done, 1) && done.err.contains("ACL not found"), "{done:?}");
        assert!(!done.err.contains("unknown-secret"), "{done:?}");
    }
}

#[test]
fn an_accessor_id_is_not_sent_as_a_secret_if_the_list_of_tokens_fails() {
    let agent = FakeAgent::answering(&[("GET /v1/acl/tokens", json!("no list"))]);
    let done = agent.runs(&["acl", "explain", WEB, "operator:read"]);
    assert!(is_code(&done, 1) && done.err.contains("Error listing tokens"), "{done:?}");
    assert_eq!(done.requests, ["GET /v1/acl/tokens"]);
}

#[test]
fn refused_requests_are_a_table() {
    let refused = json!([{
        "AccessorID": WEB, "Description": "web", "Permission": "service:read", "Name": "db", "Times": 12,
        "Last": "2026-12-21T00:00:00Z", "Way": "http",
    }]);
    let done = FakeAgent::answering(&[("GET /v1/acl/refused", refused)]).runs(&["acl", "refused"]);
    let expected = format!(
        "Times  Permission    Name  By    Last                  Token                                 Description\n\
         12     service:read  db    http  2026-12-21T00:00:00Z  {WEB}  web\n"
    );
    assert_eq!(done.out, expected);
    let agent = FakeAgent::answering(&[("GET /v1/acl/refused", json!([]))]);
    assert_eq!(agent.runs(&["acl", "refused"]).out, "No request would have been refused.\n");
    assert_eq!(agent.runs(&["acl", "refused", "-format=json"]).out, "[]\n");
}

#[test]
fn templated_policies_are_shown_and_previewed() {
    let service = json!({
        "TemplateName": "builtin/service", "Description": "For a service.", "Template": "service \"{{.Name}}\" {}",
        "Schema": json!({"type": "object", "properties": {"name": {"type": "string"}}}).to_string(),
    });
    let made = json!({"ID": "1", "Name": "synthetic", "Description": "", "Rules": "service \"web\" {}"});
    let agent = FakeAgent::answering(&[
        ("GET /v1/acl/templated-policies", json!({"builtin/service": service, "builtin/dns": {}})),
        ("GET /v1/acl/templated-policy/name/builtin%2Fservice", service.clone()),
        ("POST /v1/acl/templated-policy/preview/builtin%2Fservice", made),
    ]);
    assert_eq!(agent.runs(&["acl", "templated-policy", "list"]).out, "builtin/dns\nbuiltin/service\n");
    let done = agent.runs(&["acl", "templated-policy", "read", "-name=builtin/service"]);
    let expected = "\
Name:            builtin/service
Description:     For a service.
Input variables: name
Example usage:   usher acl token create -templated-policy=builtin/service -var=name:VALUE
";
    assert_eq!(done.out, expected);
    let done = agent.runs(&["acl", "templated-policy", "preview", "-name", "builtin/service", "-var", "name:web"]);
    assert!(done.out.ends_with("Rules:\nservice \"web\" {}\n"), "{done:?}");
    assert!(done.requests[0].ends_with("{\"Name\":\"web\"}"), "{done:?}");
}

/// Body of the request that updates a token, without the fields that always stay.
fn updated(flags: &[&str]) -> Value {
    let held = json!({
        "AccessorID": WEB, "New": 1, "Policies": [{"ID": "p", "Name": "x"}], "Roles": [{"ID": "r", "Name": "team"}],
    });
    let path = format!("/v1/acl/token/{WEB}");
    let agent = FakeAgent::answering(&[(&format!("GET {path}"), held), (&format!("PUT {path}"), json!({}))]);
    let done = agent.runs(&[&["acl", "token", "update"], flags].concat());
    let sent = done.requests.last().unwrap();
    let mut sent: Value = serde_json::from_str(&sent[sent.find('{').unwrap_or_else(|| panic!("{done:?}"))..]).unwrap();
    let fields = sent.as_object_mut().unwrap();
    assert_eq!((fields.remove("AccessorID"), fields.remove("New")), (Some(json!(WEB)), Some(json!(1))));
    sent
}

#[test]
fn an_update_removes_links_that_older_scripts_expect_to_go() {
    let (id, accessor) = (format!("-id={WEB}"), format!("-accessor-id={WEB}"));
    let (x, y) = (json!({"ID": "p", "Name": "x"}), json!({"Name": "y"}));
    let team = json!([{"ID": "r", "Name": "team"}]);
    for (flags, expected) in [
        ([id.as_str(), "-policy-name=y"], json!({"Policies": [y]})),
        ([&id, "-append-policy-name=y"], json!({"Policies": [x, y], "Roles": team})),
        ([&accessor, "-policy-name=y"], json!({"Policies": [y], "Roles": team})),
        ([&accessor, "-description=d"], json!({"Policies": [x], "Roles": team, "Description": "d"})),
    ] {
        assert_eq!(updated(&flags), expected, "{flags:?}");
    }
    assert_eq!(updated(&[&id, "-policy-name=y", "-merge-policies"]), json!({"Policies": [x, y]}));
}

#[test]
fn an_expanded_token_shows_rules() {
    let token = json!({
        "AccessorID": WEB, "Policies": [{"ID": "p", "Name": "x"}], "AgentACLDefaultPolicy": "deny",
        "ExpandedPolicies": [{"ID": "p", "Name": "x", "Rules": "key \"a\" {}"}],
    });
    let agent = FakeAgent::answering(&[tokens(), (&format!("GET /v1/acl/token/{WEB}?expanded"), token)]);
    let done = agent.runs(&["acl", "token", "read", "-expanded", "-accessor-id=aaaa1"]);
    assert!(done.out.contains("   Rules:\n   key \"a\" {}\n\nDefault policy: deny\n"), "{}", done.out);
}

// Misplaced arguments may be secrets.
#[test]
fn no_error_shows_a_secret() {
    let agent = FakeAgent::answering(&[]);
    for words in [
        &["acl", "set-agent-token", "hidden", "default"][..],
        &["acl", "set-agent-token", "default", "hidden"],
        &["acl", "set-agent-token", "default", "hidden", "x"],
        &["acl", "bootstrap", "hidden"],
        &["acl", "explain", "hidden", "service:write"],
        &["acl", "token", "create", "-secret=hidden", "-policy-name=x"],
        &["acl", "token", "list", "-token=hidden"],
        &["logout", "hidden"],
        &["acl", "auth-method", "create", "-type=jwt", "-name=x", "-config={\"a\": hidden}"],
    ] {
        let done = agent.runs(words);
        assert!(is_code(&done, 1) && !done.err.is_empty() && !done.err.contains("hidden"), "{words:?}: {done:?}");
    }
}

#[test]
fn binding_rules_are_listed_by_their_method() {
    let rule =
        |id: &str, method: &str| json!({"ID": id, "AuthMethod": method, "BindType": "service", "BindName": "web"});
    let agent = FakeAgent::answering(&[("GET /v1/acl/binding-rules", json!([rule("1", "corp"), rule("2", "other")]))]);
    let listed = |flags: &[&str]| {
        let done = agent.runs(&[&["acl", "binding-rule", "list"], flags].concat());
        ["corp", "other"].map(|method| done.out.contains(method))
    };
    assert_eq!((listed(&[]), listed(&["-method=corp"])), ([true, true], [true, false]));
}
