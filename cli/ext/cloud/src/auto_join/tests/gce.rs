//! Tests of auto-join on Google Cloud. All servers are mock servers on loopback addresses.

use std::fs;

use serde_json::{Value, json};

use super::{assert_sent, cloud, found_with, requests_to, write};

fn google_instances() -> Value {
    let instance = |tag: &str, status: &str, ip: &str| json!({"status": status, "tags": {"items": ["x", tag]}, "networkInterfaces": [{"networkIP": ip}]});
    json!({"items": {
        "zones/europe-west3-a": {"instances": [
            instance("usher", "RUNNING", "10.1.0.1"),
            instance("other", "RUNNING", "10.1.0.2"),
            instance("usher", "TERMINATED", "10.1.0.3"),
            {"status": "RUNNING"},
        ]},
        "zones/europe-west30-a": {"instances": [instance("usher", "RUNNING", "10.1.0.4")]},
        "zones/us-east1-b": {"warning": {"code": "NO_RESULTS_ON_PAGE"}},
    }})
}

#[tokio::test]
async fn instances_of_google_cloud_are_found_with_the_account_of_this_one() {
    let token = json!({"access_token": "MACHINE", "expires_in": 3599});
    let (metadata, asked) = cloud(vec![token, json!("shop")]);
    let (address, serving) = cloud(vec![json!({"nextPageToken": "n"}), google_instances()]);
    let entry = format!("provider=gce tag_value=usher zone_pattern=europe-west3-. url=http://{address}");
    let found = found_with(&entry, &[("GCE_METADATA_HOST", &metadata.to_string())]).await;
    assert_eq!(found.unwrap(), ["10.1.0.1"]);
    let requests = requests_to(&serving);
    assert_sent(&requests, &["get /compute/v1/projects/shop/aggregated/instances?", "&pagetoken=n "]);
    assert_sent(&requests, &["authorization: bearer machine"; 2]);
    assert_sent(&requests_to(&asked), &["metadata-flavor: google"; 2]);
}

#[tokio::test]
async fn credentials_of_google_cloud_are_exchanged_for_a_token() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let account = json!({"type": "service_account", "client_email": "a@b", "private_key": key, "project_id": "shop"});
    let person = json!({"type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "r/1"});
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("credentials.json").display().to_string();
    for (mut credentials, expected) in [
        (account, "grant_type=urn%3aietf%3aparams%3aoauth%3agrant-type%3ajwt-bearer&assertion=ey"),
        (person, "grant_type=refresh_token&client_id=c&client_secret=s&refresh_token=r%2f1"),
    ] {
        let (server, asked) = cloud(vec![json!({"access_token": "FILE"})]);
        credentials["token_uri"] = json!(format!("http://{server}/token"));
        fs::write(&file, credentials.to_string()).unwrap();
        let (address, serving) = cloud(vec![google_instances()]);
        let entry = format!("provider=gce tag_value=usher project_name=shop url=http://{address}");
        let found = found_with(&entry, &[("GOOGLE_APPLICATION_CREDENTIALS", &file)]).await;
        assert_eq!(found.unwrap(), ["10.1.0.1", "10.1.0.4"]);
        assert_sent(&requests_to(&asked), &[expected]);
        assert_sent(&requests_to(&serving), &["authorization: bearer file"]);
    }
}

#[tokio::test]
async fn the_project_of_the_key_counts_only_outside_google_cloud() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let directory = tempfile::tempdir().unwrap();
    let (server, _serving) = cloud(vec![json!({"access_token": "FILE"}); 3]);
    let account = json!({
        "type": "service_account", "client_email": "a@b", "private_key": key, "project_id": "accounts",
        "token_uri": format!("http://{server}"),
    });
    let file = write(&directory, "key.json", &account.to_string());
    let (address, serving) = cloud(vec![json!({}); 2]);
    let entry = format!("provider=gce tag_value=usher credentials_file={file} url=http://{address}");
    let (metadata, _serving) = cloud(vec![json!(503), json!("shop")]);
    let metadata = metadata.to_string();
    assert!(found_with(&entry, &[("GCE_METADATA_HOST", &metadata)]).await.unwrap_err().contains("503"));
    found_with(&entry, &[("GCE_METADATA_HOST", &metadata)]).await.unwrap();
    found_with(&entry, &[]).await.unwrap();
    assert_sent(&requests_to(&serving), &["/projects/shop/", "/projects/accounts/"]);
}

#[tokio::test]
async fn instances_need_both_the_label_and_the_tag() {
    let instance = |tag: &str, label: &str, ip: &str| json!({"status": "RUNNING", "tags": {"items": [tag]}, "labels": {"role": label}, "networkInterfaces": [{"networkIP": ip}]});
    let instances =
        [instance("a", "usher", "10.1.0.1"), instance("b", "usher", "10.1.0.2"), instance("a", "x", "10.1.0.3")];
    for (tag, expected) in [("", &["10.1.0.1", "10.1.0.2"][..]), ("a", &["10.1.0.1"])] {
        let (metadata, _serving) = cloud(vec![json!({"access_token": "MACHINE"})]);
        let (address, serving) = cloud(vec![json!({"items": {"zones/a": {"instances": instances}}})]);
        let entry = format!(
            "provider=gce project_name=p tag_value={tag} label_key=role label_value=usher url=http://{address}"
        );
        assert_eq!(found_with(&entry, &[("GCE_METADATA_HOST", &metadata.to_string())]).await.unwrap(), expected);
        let filter = "filter=%28status%20%3d%20running%29%20and%20%28labels.role%20%3d%20%22usher%22%29&";
        assert_sent(&requests_to(&serving), &[filter]);
    }
}

#[tokio::test]
async fn the_token_of_another_issuer_is_exchanged() {
    let directory = tempfile::tempdir().unwrap();
    let pages = vec![
        json!({"access_token": "FEDERATED"}),
        json!({}),
        json!({"id": "FROM-URL"}),
        json!({"access_token": "FEDERATED"}),
        json!({"accessToken": "ACCOUNT"}),
        json!({}),
    ];
    let (address, serving) = cloud(pages);
    let url = |path: &str| format!("http://{address}/{path}");
    let log_in = async |source: Value, impersonation: Option<String>| {
        let account = json!({
            "type": "external_account", "audience": "pool", "subject_token_type": "jwt", "token_url": url("sts"),
            "credential_source": source, "service_account_impersonation_url": impersonation,
        });
        let file = write(&directory, "account.json", &account.to_string());
        let entry = format!("provider=gce project_name=p tag_value=a credentials_file={file} url={}", url(""));
        found_with(&entry, &[]).await
    };
    log_in(json!({"file": write(&directory, "token", "FROM-FILE\n")}), None).await.unwrap();
    let format = json!({"type": "json", "subject_token_field_name": "id"});
    log_in(json!({"url": url("id?a=b"), "headers": {"Metadata": "True"}, "format": format}), Some(url("iam")))
        .await
        .unwrap();
    let expected = [
        "&subject_token_type=jwt&subject_token=from-file",
        "authorization: bearer federated",
        "metadata: true",
        "&subject_token=from-url",
        "authorization: bearer federated",
        "authorization: bearer account",
    ];
    assert_sent(&requests_to(&serving), &expected);
    for source in [json!({"environment_id": "aws1", "url": url("")}), json!({"executable": {"command": "x"}})] {
        assert!(log_in(source, None).await.unwrap_err().contains("this credential_source is not supported"));
    }
}
