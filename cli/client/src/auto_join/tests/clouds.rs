//! Tests of auto-join on AWS, Google Cloud and Azure, with credentials from each place where they can be. All servers are
//! mock servers on loopback addresses, those of metadata too.

use std::fs;

use serde_json::{Value, json};

use super::{assert_sent, cloud, found_with};

fn instances(next: &str) -> Value {
    let instance = "<privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>3.0.0.1</ipAddress><ipv6Address>x</ipv6Address>\
                    <networkInterfaceSet><item><ipv6AddressesSet><item><ipv6Address>2a05::1</ipv6Address></item>\
                    </ipv6AddressesSet></item></networkInterfaceSet>";
    json!(format!(
        "<?xml version=\"1.0\"?><DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\">\
         <reservationSet><item><instancesSet><item>{instance}</item><item/></instancesSet></item></reservationSet>\
         {next}</DescribeInstancesResponse>"
    ))
}

#[tokio::test]
async fn instances_of_ec2_are_found_by_the_address_that_is_wanted() {
    for (kind, expected) in [("private_v4", "10.0.0.1"), ("public_v4", "3.0.0.1"), ("public_v6", "2a05::1")] {
        let pages = vec![instances("<nextToken>a/b</nextToken>"), instances("")];
        let (address, serving) = cloud(pages).await;
        let entry = format!("provider=aws tag_key=role tag_value=usher region=eu-central-1 addr_type={kind}");
        let url = format!("http://{address}");
        let variables =
            [("AWS_ENDPOINT_URL", url.as_str()), ("AWS_ACCESS_KEY_ID", "KEY"), ("AWS_SECRET_ACCESS_KEY", "SECRET")];
        assert_eq!(found_with(&entry, &variables).await.unwrap(), [expected; 2]);
        let requests = serving.await.unwrap();
        let first = "get /?action=describeinstances&filter.1.name=tag%3arole&filter.1.value.1=usher&filter.2.name=\
                     instance-state-name&filter.2.value.1=running&version=2016-11-15 ";
        assert_sent(&requests, &[first, "&nexttoken=a%2fb&"]);
        assert_sent(&requests, &["credential=key/", "/eu-central-1/ec2/aws4_request, signedheaders=host;x-amz-date,"]);
        assert!(!requests.concat().contains("secret"), "{requests:?}");
    }
}

#[tokio::test]
async fn an_instance_of_ec2_uses_its_role_and_its_region() {
    let role = json!({"Code": "Success", "AccessKeyId": "ROLE", "SecretAccessKey": "x", "Token": "SESSION"});
    let (metadata, asked) =
        cloud(vec![json!("t1"), json!("eu-west-1"), json!("t2"), json!("agents"), json!("t3"), role]).await;
    let (address, serving) = cloud(vec![instances("")]).await;
    let metadata = format!("http://{metadata}");
    let entry = format!("provider=aws tag_key=role tag_value=usher endpoint=http://{address}");
    let found = found_with(&entry, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &metadata)]).await;
    assert_eq!(found.unwrap(), ["10.0.0.1"]);
    let token = "put /latest/api/token ";
    assert_sent(
        &asked.await.unwrap(),
        &[
            token,
            "x-aws-ec2-metadata-token: t1",
            token,
            "get /latest/meta-data/iam/security-credentials/ ",
            token,
            "get /latest/meta-data/iam/security-credentials/agents ",
        ],
    );
    let requests = serving.await.unwrap();
    assert_sent(&requests, &["credential=role/"]);
    assert_sent(&requests, &["x-amz-security-token: session"]);
}

#[tokio::test]
async fn keys_of_aws_are_read_from_files_and_for_containers() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join(".aws")).unwrap();
    let keys = "[default]\naws_access_key_id = OTHER\n\n[usher]\naws_access_key_id = FILE\naws_secret_access_key = x\n";
    fs::write(folder.path().join(".aws/credentials"), keys).unwrap();
    fs::write(folder.path().join(".aws/config"), "[profile usher]\nregion = eu-north-1\n").unwrap();
    let home = folder.path().display().to_string();
    let (address, serving) = cloud(vec![instances("")]).await;
    let entry = format!("provider=aws tag_key=role tag_value=usher endpoint=http://{address}");
    found_with(&entry, &[("HOME", &home), ("AWS_PROFILE", "usher")]).await.unwrap();
    assert_sent(&serving.await.unwrap(), &["/eu-north-1/ec2/"]);

    let role = json!({"AccessKeyId": "CONTAINER", "SecretAccessKey": "x", "Token": "y"});
    let (credentials, asked) = cloud(vec![role]).await;
    let (address, serving) = cloud(vec![instances("")]).await;
    let entry = format!("provider=aws tag_key=role tag_value=usher region=a endpoint=http://{address}");
    let url = format!("http://{credentials}/v1/credentials");
    let variables =
        [("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()), ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "permit")];
    found_with(&entry, &variables).await.unwrap();
    assert_sent(&serving.await.unwrap(), &["credential=container/"]);
    let asked = asked.await.unwrap();
    assert_sent(&asked, &["get /v1/credentials "]);
    assert_sent(&asked, &["authorization: permit"]);
}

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
    let (metadata, asked) = cloud(vec![token, json!("shop")]).await;
    let (address, serving) = cloud(vec![json!({"nextPageToken": "n"}), google_instances()]).await;
    let entry = format!("provider=gce tag_value=usher zone_pattern=europe-west3-. url=http://{address}");
    let found = found_with(&entry, &[("GCE_METADATA_HOST", &metadata.to_string())]).await;
    assert_eq!(found.unwrap(), ["10.1.0.1"]);
    let requests = serving.await.unwrap();
    assert_sent(&requests, &["get /compute/v1/projects/shop/aggregated/instances?", "&pagetoken=n "]);
    assert_sent(&requests, &["authorization: bearer machine"; 2]);
    assert_sent(&asked.await.unwrap(), &["metadata-flavor: google"; 2]);
}

#[tokio::test]
async fn credentials_of_google_cloud_are_exchanged_for_a_token() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let account = json!({"type": "service_account", "client_email": "a@b", "private_key": key, "project_id": "shop"});
    let person = json!({"type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "r/1"});
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials.json").display().to_string();
    for (mut credentials, expected) in [
        (account, "grant_type=urn%3aietf%3aparams%3aoauth%3agrant-type%3ajwt-bearer&assertion=ey"),
        (person, "grant_type=refresh_token&client_id=c&client_secret=s&refresh_token=r%2f1"),
    ] {
        let (server, asked) = cloud(vec![json!({"access_token": "FILE"})]).await;
        credentials["token_uri"] = json!(format!("http://{server}/token"));
        fs::write(&file, credentials.to_string()).unwrap();
        let (address, serving) = cloud(vec![google_instances()]).await;
        let entry = format!("provider=gce tag_value=usher project_name=shop url=http://{address}");
        let found = found_with(&entry, &[("GOOGLE_APPLICATION_CREDENTIALS", &file)]).await;
        assert_eq!(found.unwrap(), ["10.1.0.1", "10.1.0.4"]);
        assert_sent(&asked.await.unwrap(), &[expected]);
        assert_sent(&serving.await.unwrap(), &["authorization: bearer file"]);
    }
}

fn interfaces(next: Option<String>) -> Value {
    let interface = |tag: &str, ip: &str| json!({"tags": {"role": tag}, "properties": {"ipConfigurations": [{"properties": {"privateIPAddress": ip}}]}});
    json!({"value": [interface("usher", "10.2.0.1"), interface("other", "10.2.0.2"), {"id": "x"}], "nextLink": next})
}

#[tokio::test]
async fn interfaces_of_azure_are_found_with_the_secret_of_an_application() {
    let (address, serving) = cloud(vec![interfaces(Some("https://x/y?skip=1".to_owned())), interfaces(None)]).await;
    let (login, asked) = cloud(vec![json!({"access_token": "APPLICATION"})]).await;
    let entry = format!(
        "provider=azure tag_name=role tag_value=usher tenant_id=t client_id=c subscription_id=s \
         secret_access_key=\"x=\" url=http://{address}"
    );
    let found = found_with(&entry, &[("AZURE_AUTHORITY_HOST", &format!("http://{login}/"))]).await;
    assert_eq!(found.unwrap(), ["10.2.0.1"; 2]);
    let requests = serving.await.unwrap();
    let list = "get /subscriptions/s/providers/microsoft.network/networkinterfaces?api-version=2023-09-01 ";
    assert_sent(&requests, &[list, "get /y?skip=1 "]);
    assert_sent(&requests, &["authorization: bearer application"; 2]);
    let asked = asked.await.unwrap();
    assert_sent(&asked, &["post /t/oauth2/v2.0/token "]);
    assert_sent(&asked, &["grant_type=client_credentials&scope=https%3a%2f%2f127.0.0.1"]);
    assert_sent(&asked, &["&client_id=c&client_secret=x%3d"]);
}

#[tokio::test]
async fn scale_sets_of_azure_are_found_with_the_identity_of_this_instance() {
    let (address, serving) = cloud(vec![interfaces(None)]).await;
    let (metadata, asked) = cloud(vec![json!({"access_token": "MACHINE"})]).await;
    let entry = format!("provider=azure resource_group=shop vm_scale_set=usher url=http://{address}");
    let metadata = format!("http://{metadata}");
    let variables = [("AZURE_POD_IDENTITY_AUTHORITY_HOST", metadata.as_str()), ("ARM_SUBSCRIPTION_ID", "s")];
    assert_eq!(found_with(&entry, &variables).await.unwrap(), ["10.2.0.1", "10.2.0.2"]);
    let path = "/subscriptions/s/resourcegroups/shop/providers/microsoft.compute/virtualmachinescalesets/usher/";
    assert_sent(&serving.await.unwrap(), &[path]);
    let asked = asked.await.unwrap();
    assert_sent(
        &asked,
        &["get /metadata/identity/oauth2/token?api-version=2018-02-01&resource=https%3a%2f%2f127.0.0.1"],
    );
    assert_sent(&asked, &["metadata: true"]);
}
