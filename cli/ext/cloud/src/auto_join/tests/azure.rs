//! Tests of auto-join on Azure. All servers are mock servers on loopback addresses.

use aws_lc_rs::{digest, signature};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::{assert_sent, cloud, found_with, requests_to, write};

fn interfaces(next: Option<String>) -> Value {
    let interface = |tag: &str, ip: &str| json!({"tags": {"role": tag}, "properties": {"ipConfigurations": [{"properties": {"privateIPAddress": ip}}]}});
    json!({"value": [interface("usher", "10.2.0.1"), interface("other", "10.2.0.2"), {"id": "x"}], "nextLink": next})
}

#[tokio::test]
async fn interfaces_of_azure_are_found_with_the_secret_of_an_application() {
    let (address, serving) = cloud(vec![interfaces(Some("https://x/y?skip=1".to_owned())), interfaces(None)]);
    let (login, asked) = cloud(vec![json!({"access_token": "APPLICATION"})]);
    let entry = format!(
        "provider=azure tag_name=role tag_value=usher tenant_id=t client_id=c subscription_id=s \
         secret_access_key=\"x=\" url=http://{address}"
    );
    let found = found_with(&entry, &[("AZURE_AUTHORITY_HOST", &format!("http://{login}/"))]).await;
    assert_eq!(found.unwrap(), ["10.2.0.1"; 2]);
    let requests = requests_to(&serving);
    let list = "get /subscriptions/s/providers/microsoft.network/networkinterfaces?api-version=2023-09-01 ";
    assert_sent(&requests, &[list, "get /y?skip=1 "]);
    assert_sent(&requests, &["authorization: bearer application"; 2]);
    let asked = requests_to(&asked);
    assert_sent(&asked, &["post /t/oauth2/v2.0/token "]);
    assert_sent(&asked, &["grant_type=client_credentials&scope=https%3a%2f%2f127.0.0.1"]);
    assert_sent(&asked, &["&client_id=c&client_secret=x%3d"]);
}

#[tokio::test]
async fn scale_sets_of_azure_are_found_with_the_identity_of_this_instance() {
    let (address, serving) = cloud(vec![interfaces(None)]);
    let (metadata, asked) = cloud(vec![json!({"access_token": "MACHINE"})]);
    let entry = format!("provider=azure resource_group=shop vm_scale_set=usher url=http://{address}");
    let metadata = format!("http://{metadata}");
    let variables = [("AZURE_POD_IDENTITY_AUTHORITY_HOST", metadata.as_str()), ("ARM_SUBSCRIPTION_ID", "s")];
    assert_eq!(found_with(&entry, &variables).await.unwrap(), ["10.2.0.1", "10.2.0.2"]);
    let path = "/subscriptions/s/resourcegroups/shop/providers/microsoft.compute/virtualmachinescalesets/usher/";
    assert_sent(&requests_to(&serving), &[path]);
    let asked = requests_to(&asked);
    assert_sent(
        &asked,
        &["get /metadata/identity/oauth2/token?api-version=2018-02-01&resource=https%3a%2f%2f127.0.0.1"],
    );
    assert_sent(&asked, &["metadata: true"]);
}

const SCALE_SET: &str = "provider=azure resource_group=shop vm_scale_set=usher subscription_id=s";

#[tokio::test]
async fn an_app_gets_its_token_from_its_own_endpoint() {
    let (address, serving) = cloud(vec![json!({"access_token": "APP"}), interfaces(None)]);
    let url = format!("http://{address}/msi/token");
    let variables = [("IDENTITY_ENDPOINT", url.as_str()), ("IDENTITY_HEADER", "h"), ("AZURE_CLIENT_ID", "c")];
    found_with(&format!("{SCALE_SET} url=http://{address}"), &variables).await.unwrap();
    let requests = requests_to(&serving);
    assert_sent(&requests, &["get /msi/token?api-version=2019-08-01&resource=https", "authorization: bearer app"]);
    assert!(requests[0].contains("&client_id=c ") && requests[0].contains("x-identity-header: h"), "{requests:?}");
}

#[tokio::test]
async fn an_application_signs_with_the_key_of_its_certificate() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = write(&directory, "app.pem", &(certificate.pem() + &key.serialize_pem()));
    let (_, login) = cloud(vec![json!({"access_token": "a"})]);
    let authority = login.url("");
    let (address, _serving) = cloud(vec![interfaces(None)]);
    let entry = format!("{SCALE_SET} tenant_id=t client_id=c url=http://{address}");
    let variables = [("AZURE_CLIENT_CERTIFICATE_PATH", file.as_str()), ("AZURE_AUTHORITY_HOST", &authority)];
    assert_eq!(found_with(&entry, &variables).await.unwrap().len(), 2);

    let request = login.requests()[0].to_string();
    let assertion = request.split('&').find_map(|field| field.strip_prefix("client_assertion=")).unwrap();
    let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).unwrap();
    let (signed, signature) = assertion.rsplit_once('.').unwrap();
    let public_key = signature::UnparsedPublicKey::new(&signature::RSA_PKCS1_2048_8192_SHA256, key.public_key_raw());
    public_key.verify(signed.as_bytes(), &decode(signature)).unwrap();
    let parts: Vec<Value> = signed.split('.').map(|part| serde_json::from_slice(&decode(part)).unwrap()).collect();
    let thumbprint = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, certificate.der());
    assert_eq!(parts[0]["x5t"], BASE64_URL_SAFE_NO_PAD.encode(thumbprint));
    assert_eq!((&parts[1]["sub"], &parts[1]["aud"]), (&json!("c"), &json!(format!("{authority}/t/oauth2/v2.0/token"))));
}

#[tokio::test]
async fn a_login_that_cannot_be_made_is_not_replaced_by_that_of_the_instance() {
    for variable in [
        "AZURE_CLIENT_CERTIFICATE_PATH",
        "AZURE_FEDERATED_TOKEN_FILE",
        "AZURE_PASSWORD",
        "IDENTITY_ENDPOINT",
        "IDENTITY_SERVER_THUMBPRINT",
        "IMDS_ENDPOINT",
        "MSI_ENDPOINT",
    ] {
        let entry = format!("{SCALE_SET} url=http://127.0.0.1:1");
        let problem = found_with(&entry, &[(variable, "http://127.0.0.1:1")]).await.unwrap_err();
        assert!(problem.starts_with(&format!("no access token: {variable} ")), "{problem}");
    }
}
