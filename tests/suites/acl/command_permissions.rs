//! The permissions that each command needs with access control: it works with exactly these, and not with all others.
//! Those of each route are tested beside the table of routes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::Finished,
    http::{Request, Response},
    poll::eventually,
};

const MANAGEMENT: &str = "11111111-2222-4333-8444-555555555555";
/// All resources with permissions.
const ALL: [&str; 10] = ["acl", "agent", "event", "key", "keyring", "node", "operator", "query", "service", "session"];

/// A command with `@` in place of its token, the permissions it needs, and its expected output if the exit code is not
/// conclusive.
type Sample = (&'static str, &'static [&'static str], &'static str);

const COMMANDS: [Sample; 34] = [
    ("acl token list @", &["acl"], ""),
    ("acl policy list @", &["acl"], "global-management"),
    ("acl role list @", &["acl"], ""),
    ("acl auth-method list @", &["acl"], ""),
    ("acl binding-rule list @", &["acl"], ""),
    ("acl templated-policy list @", &["acl"], "builtin/dns"),
    ("acl refused @", &["acl"], ""),
    ("acl set-agent-token @ replication x", &["agent"], ""),
    ("catalog datacenters @", &[], "dc1"),
    ("catalog nodes @", &["node"], "n1"),
    ("catalog services @", &["service"], "web"),
    ("dns explain @ n1.node.consul", &["agent"], ""),
    ("event @ -name=go", &["event"], ""),
    ("force-leave @ nobody", &["operator"], "No node found"),
    ("info @", &["agent"], ""),
    ("join @ 127.0.0.1", &["agent"], ""),
    ("keyring @ -list", &["keyring"], ""),
    ("kv put @ a 1", &["key"], ""),
    ("kv get @ a", &["key"], ""),
    ("kv export @ a", &["key"], "\"a\""),
    ("kv delete @ a", &["key"], ""),
    ("lock @ l true", &["agent", "key", "session"], ""),
    ("maint @", &["agent"], ""),
    ("maint @ -disable", &["node"], ""),
    ("members @", &["node"], "n1"),
    ("operator raft list-peers @", &["operator"], "n1"),
    ("operator autopilot get-config @", &["operator"], ""),
    ("operator autopilot state @", &["operator"], ""),
    ("reload @", &["agent"], ""),
    ("secure check @", &["operator"], ""),
    ("services register @ -name=db", &["service"], ""),
    ("services deregister @ -id=db", &["service"], ""),
    ("snapshot save @ all.snap", &["acl"], ""),
    ("snapshot restore @ all.snap", &["acl"], ""),
];

struct AgentWithAcl {
    agent: TestAgent,
    tokens: BTreeMap<Vec<&'static str>, String>,
}

impl AgentWithAcl {
    fn start() -> Self {
        let tokens = json!({"initial_management": MANAGEMENT, "agent": MANAGEMENT});
        let agent = AgentBuilder::dev()
            .config(json!({
                "node_name": "n1", "encrypt": "MDEyMzQ1Njc4OWFiY2RlZg==",
                "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
            }))
            .spawn();
        let closed = Self { agent, tokens: BTreeMap::new() };
        let web = json!({"Name": "web"});
        eventually("the first token", || match closed.put("/v1/agent/service/register", &web) {
            Ok(done) if done.status == 200 => Ok(()),
            other => Err(other),
        });
        eventually("the catalog", || match closed.run("catalog services @", MANAGEMENT).out() {
            out if out.contains("web") => Ok(()),
            out => Err(out),
        });
        closed
    }

    fn put(&self, path: &str, body: &Value) -> std::io::Result<Response> {
        let request = Request::new("PUT", &format!("{path}?token={MANAGEMENT}")).body(body.to_string());
        self.agent.http().send(&request)
    }

    /// The secret of a token with write permission for all of these resources.
    fn token(&mut self, rights: Vec<&'static str>) -> String {
        if let Some(known) = self.tokens.get(&rights) {
            return known.clone();
        }
        let rule = |right: &&str| match *right {
            "acl" | "keyring" | "operator" => format!("{right} = \"write\"\n"),
            right => format!("{right}_prefix \"\" {{ policy = \"write\" }}\n"),
        };
        let name = format!("p{}", self.tokens.len());
        let rules: String = rights.iter().map(rule).collect();
        self.put("/v1/acl/policy", &json!({"Name": name, "Rules": rules})).unwrap();
        let token = self.put("/v1/acl/token", &json!({"Policies": [{"Name": name}]})).unwrap().json();
        let secret = token["SecretID"].as_str().unwrap().to_owned();
        self.tokens.insert(rights, secret.clone());
        secret
    }

    fn run(&self, command: &str, token: &str) -> Finished {
        let token = format!("-token={token}");
        let words: Vec<&str> = command.split(' ').map(|word| if word == "@" { &token } else { word }).collect();
        self.agent.cli(&words)
    }
}

#[test]
#[ignore = "needs time"]
fn each_command_works_with_what_it_needs_and_not_without() {
    let mut closed = AgentWithAcl::start();
    let works = |ended: &Finished, printed: &str| match printed {
        "" => ended.code == 0,
        _ => (ended.out() + &ended.err()).contains(printed),
    };
    let mut wrong = Vec::new();
    for (command, needs, printed) in COMMANDS {
        for missing in needs {
            let others = ALL.into_iter().filter(|right| right != missing).collect();
            let token = closed.token(others);
            if works(&closed.run(command, &token), printed) {
                wrong.push(format!("{command}: works without {missing}"));
            }
        }
        let token = closed.token(needs.to_vec());
        let ended = closed.run(command, &token);
        if !works(&ended, printed) {
            wrong.push(format!("{command}: {needs:?} are not enough: {}{}", ended.out(), ended.err()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
