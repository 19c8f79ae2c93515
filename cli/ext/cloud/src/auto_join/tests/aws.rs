//! Tests of auto-join on AWS. All servers are mock servers on loopback addresses.

use std::fs;

use serde_json::{Value, json};

use super::{assert_sent, cloud, found_with, requests_to, write};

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
        let (address, serving) = cloud(pages);
        let entry = format!("provider=aws tag_key=role tag_value=usher region=eu-central-1 addr_type={kind}");
        let url = format!("http://{address}");
        let variables =
            [("AWS_ENDPOINT_URL", url.as_str()), ("AWS_ACCESS_KEY_ID", "KEY"), ("AWS_SECRET_ACCESS_KEY", "SECRET")];
        assert_eq!(found_with(&entry, &variables).await.unwrap(), [expected; 2]);
        let requests = requests_to(&serving);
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
    let (metadata, asked) = cloud(vec![json!("t1"), json!("eu-west-1"), json!("t2"), json!("agents"), role]);
    let (address, serving) = cloud(vec![instances("")]);
    let metadata = format!("http://{metadata}");
    let entry = format!("provider=aws tag_key=role tag_value=usher endpoint=http://{address}");
    let found = found_with(&entry, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &metadata)]).await;
    assert_eq!(found.unwrap(), ["10.0.0.1"]);
    let token = "put /latest/api/token ";
    assert_sent(
        &requests_to(&asked),
        &[
            token,
            "x-aws-ec2-metadata-token: t1",
            token,
            "get /latest/meta-data/iam/security-credentials/ ",
            "get /latest/meta-data/iam/security-credentials/agents ",
        ],
    );
    let requests = requests_to(&serving);
    assert_sent(&requests, &["credential=role/"]);
    assert_sent(&requests, &["x-amz-security-token: session"]);
}

#[tokio::test]
async fn keys_of_aws_are_read_from_files_and_for_containers() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join(".aws")).unwrap();
    let keys = "[default]\naws_access_key_id = OTHER\n\n[usher]\naws_access_key_id = FILE\naws_secret_access_key = x\n";
    fs::write(directory.path().join(".aws/credentials"), keys).unwrap();
    fs::write(directory.path().join(".aws/config"), "[profile usher]\nregion = eu-north-1\n").unwrap();
    let home = directory.path().display().to_string();
    let (address, serving) = cloud(vec![instances("")]);
    let entry = format!("provider=aws tag_key=role tag_value=usher endpoint=http://{address}");
    found_with(&entry, &[("HOME", &home), ("AWS_PROFILE", "usher")]).await.unwrap();
    assert_sent(&requests_to(&serving), &["/eu-north-1/ec2/"]);

    let role = json!({"AccessKeyId": "CONTAINER", "SecretAccessKey": "x", "Token": "y"});
    let (credentials, asked) = cloud(vec![role]);
    let (address, serving) = cloud(vec![instances("")]);
    let entry = format!("provider=aws tag_key=role tag_value=usher region=a endpoint=http://{address}");
    let url = format!("http://{credentials}/v1/credentials");
    let variables =
        [("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str()), ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "permit")];
    found_with(&entry, &variables).await.unwrap();
    assert_sent(&requests_to(&serving), &["credential=container/"]);
    let asked = requests_to(&asked);
    assert_sent(&asked, &["get /v1/credentials "]);
    assert_sent(&asked, &["authorization: permit"]);
}

/// The response of STS with this access key.
fn key_of_role(id: &str) -> Value {
    json!(format!(
        "<R xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><R><Credentials><AccessKeyId>{id}</AccessKeyId>\
         <SecretAccessKey>x</SecretAccessKey><SessionToken>OF-{id}</SessionToken></Credentials></R></R>"
    ))
}

/// The request that EC2 gets for an entry with these further parameters.
async fn request_to_ec2(parameters: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let (address, serving) = cloud(vec![instances("")]);
    let entry = format!("provider=aws tag_key=role tag_value=usher endpoint=http://{address} {parameters}");
    found_with(&entry, variables).await?;
    Ok(requests_to(&serving).concat())
}

#[tokio::test]
async fn a_session_token_goes_only_with_its_own_key() {
    let variables = [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_SESSION_TOKEN", "OF-ENV")];
    for (parameters, key, token) in [
        ("", "env", Some("of-env")),
        ("access_key_id=ENV", "env", Some("of-env")),
        ("access_key_id=ENTRY secret_access_key=t", "entry", None),
        ("access_key_id=ENTRY secret_access_key=t session_token=OF-ENTRY", "entry", Some("of-entry")),
    ] {
        let request = request_to_ec2(&format!("region=a {parameters}"), &variables).await.unwrap();
        assert!(request.contains(&format!("credential={key}/")), "{request}");
        assert_eq!(request.lines().find_map(|line| line.strip_prefix("x-amz-security-token: ")), token, "{parameters}");
    }
}

#[tokio::test]
async fn half_a_key_in_the_environment_is_passed_over() {
    let directory = tempfile::tempdir().unwrap();
    let file = write(&directory, "credentials", "[default]\naws_access_key_id = FILE\naws_secret_access_key = s\n");
    let variables = [("AWS_ACCESS_KEY_ID", "OLD"), ("AWS_SHARED_CREDENTIALS_FILE", file.as_str())];
    let request = request_to_ec2("region=a", &variables).await.unwrap();
    assert!(request.contains("credential=file/"), "{request}");
}

#[tokio::test]
async fn roles_of_profiles_are_assumed_one_after_the_other() {
    let directory = tempfile::tempdir().unwrap();
    let token = write(&directory, "token", "A.B.C\n");
    let config = format!(
        "[default]\nregion = eu-west-1\nrole_arn = second\nexternal_id = e\nrole_session_name = n\nsource_profile = pod\n\
         [profile pod]\nrole_arn = first\nweb_identity_token_file = {token}\n"
    );
    let (sts, asked) = cloud(vec![key_of_role("FIRST"), key_of_role("SECOND")]);
    let (config, sts) = (write(&directory, "config", &config), format!("http://{sts}"));
    let request = request_to_ec2("", &[("AWS_CONFIG_FILE", &config), ("AWS_ENDPOINT_URL_STS", &sts)]).await.unwrap();
    assert!(request.contains("credential=second/") && request.contains("token: of-second"), "{request}");
    let asked = requests_to(&asked);
    let forms = [
        "action=assumerolewithwebidentity&version=2011-06-15&rolearn=first&rolesessionname=usher-auto-join&webidentitytoken=a.b.c",
        "action=assumerole&version=2011-06-15&rolearn=second&rolesessionname=n&externalid=e",
    ];
    assert_sent(&asked, &forms);
    assert!(!asked[0].contains("authorization") && asked[1].contains("credential=first/"), "{asked:?}");
    assert!(asked[1].contains("/eu-west-1/sts/aws4_request"), "{asked:?}");
}

#[cfg(unix)]
#[tokio::test]
async fn a_program_prints_the_key() {
    let directory = tempfile::tempdir().unwrap();
    let key = json!({"Version": 1, "AccessKeyId": "PROGRAM", "SecretAccessKey": "x", "SessionToken": "y"});
    let config = write(&directory, "config", &format!("[default]\ncredential_process = echo '{key}'\n"));
    let request = request_to_ec2("region=a", &[("AWS_CONFIG_FILE", &config)]).await.unwrap();
    assert!(request.contains("credential=program/") && request.contains("security-token: y"), "{request}");
    write(&directory, "config", "[default]\ncredential_process = echo '\"SECRET\"'\n");
    let problem = request_to_ec2("region=a", &[("AWS_CONFIG_FILE", &config)]).await.unwrap_err();
    assert_eq!(problem, "credential_process: it printed no JSON with AccessKeyId and SecretAccessKey");
}

#[tokio::test]
async fn credentials_that_fail_are_not_replaced_by_those_of_the_instance() {
    let directory = tempfile::tempdir().unwrap();
    let token = write(&directory, "token", "a.b.c");
    let token = ("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str());
    let config = write(&directory, "config", "[default]\nsso_session = s\n");
    for (variables, expected) in [
        (&[token][..], "AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not"),
        (&[token, ("AWS_ROLE_ARN", "r")], "AssumeRoleWithWebIdentity for r: "),
        (&[("AWS_PROFILE", "typo")], "profile \"typo\" is not in the AWS config file"),
        (&[("AWS_CONFIG_FILE", &config)], "profile \"default\" has sso_session, which is not supported"),
    ] {
        let problem = request_to_ec2("region=a", variables).await.unwrap_err();
        assert!(problem.starts_with(expected), "{problem}");
    }
}

#[tokio::test]
async fn an_instance_that_gives_no_token_is_asked_without_one() {
    let ask = async |pages: Vec<Value>, only_v2: &str| {
        let (metadata, _serving) = cloud(pages);
        let metadata = format!("http://{metadata}");
        let variables = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*metadata), ("AWS_EC2_METADATA_V1_DISABLED", only_v2)];
        request_to_ec2("access_key_id=a secret_access_key=b", &variables).await
    };
    for status in [403, 404, 405] {
        assert!(ask(vec![json!(status), json!("eu-west-1")], "false").await.unwrap().contains("/eu-west-1/ec2/"));
    }
    assert!(ask(vec![json!(404), json!("eu-west-1")], "true").await.unwrap_err().contains("404"));
    assert!(ask(vec![json!(404), json!(401)], "false").await.unwrap_err().contains("HttpPutResponseHopLimit"));
}

#[tokio::test]
async fn tasks_of_ecs_are_found_in_the_region_of_this_one() {
    let task = |tag: &str, status: &str, ip: &str| {
        let details = json!([{"name": "subnetId", "value": "s"}, {"name": "privateIPv4Address", "value": ip}]);
        json!({"desiredStatus": status, "tags": [{"key": "role", "value": tag}], "attachments": [{"details": details}]})
    };
    let (metadata, asked) = cloud(vec![json!({"TaskARN": "arn:aws:ecs:eu-south-1:111122223333:task/shop/1"})]);
    let (address, serving) = cloud(vec![
        json!({"clusterArns": ["empty"], "nextToken": "n"}),
        json!({"clusterArns": ["shop"]}),
        json!({"taskArns": []}),
        json!({"taskArns": (0..101).map(|number| format!("t{number}")).collect::<Vec<_>>()}),
        json!({"tasks": [task("usher", "RUNNING", "10.0.0.1"), task("other", "RUNNING", "10.0.0.2"), {}]}),
        json!({"tasks": [task("usher", "STOPPED", "10.0.0.3"), task("usher", "RUNNING", "10.0.0.4")]}),
    ]);
    let entry =
        "provider=aws service=ecs ecs_family=f tag_key=role tag_value=usher access_key_id=a secret_access_key=b";
    let (metadata, url) = (format!("http://{metadata}/v4/x"), format!("http://{address}"));
    let found =
        found_with(entry, &[("ECS_CONTAINER_METADATA_URI_V4", &metadata), ("AWS_ENDPOINT_URL_ECS", &url)]).await;
    assert_eq!(found.unwrap(), ["10.0.0.1", "10.0.0.4"]);
    assert_sent(&requests_to(&asked), &["get /v4/x/task "]);
    let requests = requests_to(&serving);
    assert_sent(
        &requests,
        &["/eu-south-1/ecs/aws4_request, signedheaders=content-type;host;x-amz-date;x-amz-target,"; 6],
    );
    let bodies =
        ["\n{}", "{\"nexttoken\":\"n\"}", "\"family\":\"f\"", "\"cluster\":\"shop\"", "\"t99\"]", "[\"t100\"]"];
    assert_sent(&requests, &bodies);

    let (address, serving) = cloud(vec![json!({})]);
    let found = found_with(&format!("{entry} ecs_cluster=one region=a endpoint=http://{address}"), &[]).await;
    assert_eq!(found.unwrap(), [""; 0]);
    assert_sent(&requests_to(&serving), &["x-amz-target: amazonec2containerservicev20141113.listtasks"]);
}
