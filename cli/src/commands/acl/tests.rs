//! Tests of complete command lines against an agent that responds from a table. Results for responses of Consul's own
//! agents are in recorded cases.

use std::{
    io::{self, Write},
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use usher_tests::backends::http::{HttpBackend, HttpBehavior, ReceivedRequest};

use crate::{
    commands::{parse, report_result},
    output::Output,
};

/// An agent with a table of responses. It refuses any other request with 403.
struct FakeAgent(HttpBackend);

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
        let responses: Vec<(String, String)> =
            responses.iter().map(|(request, response)| ((*request).to_owned(), response.to_string())).collect();
        let server = HttpBackend::start();
        server.set_script(move |request| {
            let line = format!("{} {}", request.method, request.target);
            let with_secret = format!("{line} as {}", secret_of(request));
            match responses.iter().find(|(known, _)| *known == line || *known == with_secret) {
                Some((_, body)) => HttpBehavior::Status(200, body.clone()),
                None => HttpBehavior::Status(403, "ACL not found".to_owned()),
            }
        });
        Self(server)
    }

    fn runs(&self, words: &[&str]) -> CommandRun {
        let earlier = self.0.count();
        let address = format!("-http-addr={}", self.0.acceptor().address());
        let words = ["usher"].into_iter().chain(words.iter().copied()).chain([address.as_str()]);
        let (out, err) = (Buffer::default(), Buffer::default());
        let mut output = Output::new(out.clone(), err.clone());
        let code = match parse(words.map(Into::into).collect(), &mut output) {
            Ok(command) => report_result(command.run(&mut output), &mut output),
            Err(message) => message.print(&mut output),
        };
        let requests = self.0.requests()[earlier..].iter().map(describe).collect();
        CommandRun { code: format!("{code:?}"), out: out.text(), err: err.text(), requests }
    }
}

fn secret_of(request: &ReceivedRequest) -> &str {
    request.headers.get("x-consul-token").map_or("", String::as_str)
}

fn describe(request: &ReceivedRequest) -> String {
    let ReceivedRequest { method, target, body, .. } = request;
    format!("{method} {target} {} {}", secret_of(request), String::from_utf8_lossy(body)).trim_end().to_owned()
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
