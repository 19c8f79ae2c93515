//! Tests of auto-join against a server that responds as the documents of each cloud's API describe.

mod aws;
mod azure;
mod entries;
mod gce;
mod kubernetes;

use std::net::SocketAddr;

use serde_json::{Value, json};
use usher_tests::backends::http::{HttpBackend, HttpBehavior};

use super::{JoinEntry, parse_entry_in};

/// Responds to each request with the next of `pages`. A string is sent as text, a number as the status, the rest as JSON.
fn cloud(pages: Vec<Value>) -> (SocketAddr, HttpBackend) {
    let (server, mut pages) = (HttpBackend::start(), pages.into_iter());
    server.set_script(move |_| match pages.next().unwrap_or(json!(404)) {
        Value::String(text) => HttpBehavior::Status(200, text),
        page => HttpBehavior::Status(page.as_u64().unwrap_or(200).try_into().unwrap(), page.to_string()),
    });
    (server.acceptor().address(), server)
}

/// The requests so far, in lower case.
fn requests_to(server: &HttpBackend) -> Vec<String> {
    server
        .requests()
        .iter()
        .map(|request| request.to_string().replacen('\n', " HTTP/1.1\n", 1).to_lowercase())
        .collect()
}

/// Writes a file and returns its path.
fn write(directory: &tempfile::TempDir, name: &str, text: &str) -> String {
    let path = directory.path().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

async fn found(entry: &str) -> Result<Vec<String>, String> {
    found_with(entry, &[]).await
}

/// Variables that set the address of each server to one where nobody answers. Tests must not ask a real one.
const NO_CLOUD: [(&str, &str); 6] = [
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1"),
    ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
    ("AZURE_AUTHORITY_HOST", "http://127.0.0.1:1"),
    ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1"),
    ("GCE_METADATA_HOST", "127.0.0.1:1"),
    ("KUBERNETES_SERVICE_HOST", "127.0.0.1"),
];

/// Finds addresses with these environment variables.
pub(super) async fn found_with(entry: &str, variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
    let value = |name: &str| {
        let mut variables = variables.iter().chain(&NO_CLOUD);
        variables.find(|(variable, _)| *variable == name).map(|(_, value)| (*value).to_owned())
    };
    match parse_entry_in(entry, &value) {
        Ok(JoinEntry::Provider(provider)) => provider.addresses().await.map_err(|error| error.to_string()),
        Ok(_) => panic!("{entry} asks nobody"),
        Err(problem) => panic!("{problem}"),
    }
}

/// Asserts that each request has a text. Requests are in lower case.
pub(super) fn assert_sent(requests: &[String], expected: &[&str]) {
    assert_eq!(requests.len(), expected.len(), "{requests:?}");
    for (request, expected) in requests.iter().zip(expected) {
        assert!(request.contains(expected), "{expected} in {request}");
    }
}

#[tokio::test]
async fn droplets_of_a_region_are_found_by_their_private_addresses() {
    let droplet = |region: &str, address: &str| {
        let networks = json!([{"ip_address": "1.2.3.4", "type": "public"}, {"ip_address": address, "type": "private"}]);
        json!({"id": 1, "region": {"slug": region, "name": "x"}, "networks": {"v4": networks, "v6": []}})
    };
    let full = vec![droplet("fra1", "10.0.0.1"); 200];
    let new = [json!({"id": 1, "networks": {}}), json!({"id": 2, "region": {"slug": "fra1"}})];
    let mut droplets = vec![droplet("fra1", "10.0.0.2"), droplet("nyc1", "10.0.0.3")];
    droplets.extend(new);
    let last = json!({"droplets": droplets, "links": {}});
    let (address, serving) = cloud(vec![json!({ "droplets": full }), last]);
    let entry = format!("provider=digitalocean region=fra1 tag_name=usher api_token=SECRET url=http://{address}");
    let addresses = found(&entry).await.unwrap();
    assert_eq!((addresses.len(), addresses.last().map(String::as_str)), (201, Some("10.0.0.2")));
    let requests = requests_to(&serving);
    assert!(requests[1].starts_with("get /v2/droplets?per_page=200&page=2&tag_name=usher "), "{requests:?}");
    assert!(requests[0].contains("authorization: bearer secret"), "{requests:?}");
}

#[tokio::test]
async fn linodes_are_found_by_the_address_that_is_wanted() {
    let linode = |tag: &str, private: &str| json!({"region": "eu-central", "tags": [tag], "ipv4": ["45.0.0.1", private], "ipv6": "2a01::1/128"});
    let page =
        json!({"data": [linode("usher", "192.168.130.1"), linode("other", "192.168.130.2")], "page": 1, "pages": 1});
    for (kind, expected) in [("private_v4", "192.168.130.1"), ("public_v4", "45.0.0.1"), ("public_v6", "2a01::1")] {
        let (address, _serving) = cloud(vec![page.clone()]);
        let entry = format!("provider=linode tag_name=usher address_type={kind} api_token=x url=http://{address}");
        assert_eq!(found(&entry).await.unwrap(), [expected]);
    }
}

#[tokio::test]
async fn a_list_without_an_end_is_cut() {
    let page = json!({"data": [{"ipv4": ["192.168.130.1"]}], "pages": 51});
    let (address, _serving) = cloud(vec![page; 50]);
    assert_eq!(found(&format!("provider=linode api_token=x url=http://{address}")).await.unwrap().len(), 50);
}
