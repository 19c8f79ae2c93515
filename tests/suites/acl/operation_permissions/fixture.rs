//! The data on which the operations work.

use serde_json::{Value, json};

use super::acl_cluster::{AclCluster, policy_without};

#[derive(Clone, Copy)]
pub(super) enum DataFixture {
    /// The key `dir/k`, locked by a session.
    Key,
    /// A session of the node `holder`.
    Session,
    /// The node `box` with the check `disk`, and its instance `web1` with the check `alive`.
    Node,
    /// The instance `i1` of the application `SHOP`, with an operator's status.
    Eureka,
    /// A record from a DNS update: `NAME TYPE`.
    DnsRecord(&'static str),
    /// The node, and the prepared query `q` for its service.
    Query,
}

/// Values for the placeholders in requests.
#[derive(Default)]
pub(super) struct FixtureIds {
    index: Value,
    session: String,
    query: String,
}

impl FixtureIds {
    pub(super) fn fill_in(&self, text: &str) -> String {
        text.replace("\"$INDEX\"", "$INDEX")
            .replace("$INDEX", &self.index.to_string())
            .replace("$SESSION", &self.session)
            .replace("$QUERY", &self.query)
    }
}

impl DataFixture {
    /// Writes the data, over whatever an operation has left of it.
    pub(super) fn create(self, cluster: &AclCluster) -> FixtureIds {
        let manage = |line: &str| cluster.manage(line, &Value::Null);
        let create = |line, body| cluster.manage(line, &body).json()["ID"].as_str().unwrap().to_owned();
        let mut ids = FixtureIds::default();
        match self {
            Self::Key => {
                ids = Self::Session.create(cluster);
                manage("DELETE /v1/kv/dir/k");
                cluster.manage(&format!("PUT /v1/kv/dir/k?acquire={}", ids.session), &json!("classified"));
                ids.index = self.read(cluster)[0]["ModifyIndex"].clone();
            }
            Self::Session => {
                let session = json!({"Name": "classified", "Node": "holder", "Checks": []});
                ids.session = create("PUT /v1/session/create", session);
            }
            Self::Node => {
                let service = json!({"ID": "web1", "Service": "web", "Tags": ["classified"]});
                let checks = json!([
                    {"CheckID": "disk", "Notes": "disk-notes", "Status": "passing"},
                    {"CheckID": "alive", "ServiceID": "web1", "Status": "passing"},
                ]);
                let node = json!({"Node": "box", "Address": "10.42.42.42", "Service": service, "Checks": checks});
                cluster.manage("PUT /v1/catalog/deregister", &json!({"Node": "box"}));
                cluster.manage("PUT /v1/catalog/register", &node);
                ids.index = manage("GET /v1/catalog/node/box?consistent").json()["Node"]["ModifyIndex"].clone();
            }
            Self::Eureka => {
                let instance = json!({
                    "instanceId": "i1",
                    "ipAddr": "10.0.0.1",
                    "vipAddress": "shop",
                    "metadata": {"note": "classified"},
                    "leaseInfo": {"durationInSecs": 3600},
                });
                manage("DELETE /eureka/apps/SHOP/i1");
                cluster.manage("POST /eureka/apps/SHOP", &instance);
                manage("PUT /eureka/apps/SHOP/i1/status?value=OUT_OF_SERVICE");
            }
            Self::DnsRecord(record) => {
                for change in ["Clear", "Create"] {
                    assert_eq!(cluster.update(&cluster.hosts()[0], &policy_without([]), change, record), "NOERROR");
                }
            }
            Self::Query => {
                Self::Node.create(cluster);
                for query in self.read(cluster) {
                    manage(&format!("DELETE /v1/query/{}", query["ID"].as_str().unwrap()));
                }
                ids.query = create("POST /v1/query", json!({"Name": "q", "Service": {"Service": "web"}}));
            }
        }
        cluster.wait_until_applied();
        ids
    }

    /// All data of its kind, without the nodes of the agents.
    pub(super) fn read(self, cluster: &AclCluster) -> Vec<Value> {
        let line = match self {
            Self::Key => "GET /v1/kv/dir/?recurse&consistent",
            Self::Session => "GET /v1/session/list?consistent",
            Self::Node | Self::Eureka | Self::DnsRecord(_) => "GET /v1/internal/ui/nodes?consistent",
            Self::Query => "GET /v1/query?consistent",
        };
        let response = cluster.manage(line, &Value::Null);
        if response.status == 404 {
            return Vec::new();
        }
        let mut items: Vec<Value> = serde_json::from_slice(&response.body).unwrap();
        items.retain(|item| cluster.hosts().iter().all(|host| item["Node"] != host.name));
        items
    }
}
