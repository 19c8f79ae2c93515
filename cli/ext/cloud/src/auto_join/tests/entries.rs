//! Tests of reading entries of `retry_join`.

use crate::auto_join::*;

fn describe(entry: &str) -> String {
    match parse_entry_in(entry, &|_| None) {
        Ok(JoinEntry::Address) => "address".to_owned(),
        Ok(JoinEntry::Provider(address_provider)) => address_provider.name().to_owned(),
        Ok(JoinEntry::UnknownProvider(provider)) => format!("unknown {provider}"),
        Err(problem) => problem,
    }
}

#[test]
fn entries() {
    for (entry, expected) in [
        ("10.0.0.1:8301", "address"),
        ("exec=/usr/bin/find-agents --secret x", "exec=/usr/bin/find-agents"),
        ("exec= ", "exec= needs a command that prints addresses"),
        ("provider=k8s label_selector=\"app=usher,component=server\"", "provider=k8s"),
        ("provider=digitalocean region=fra1 tag_name=usher api_token=SECRET", "provider=digitalocean"),
        ("api_token=SECRET provider=linode", "provider=linode"),
        ("provider=digitalocean tag_name=usher", "provider=digitalocean: api_token is missing"),
        ("provider=k8s colour=red", "provider=k8s has no parameter \"colour\""),
        ("provider=k8s host_network=T", "provider=k8s"),
        ("provider=k8s host_network=on", "provider=k8s: host_network is \"on\": expected true or false"),
        (
            "provider=linode tag_name=usher",
            "provider=linode: api_token is missing, and LINODE_TOKEN is not set in the environment",
        ),
        ("provider=aws tag_key=x tag_value=y region=eu-central-1", "provider=aws"),
        ("provider=aws tag_key=x", "provider=aws: tag_value is missing"),
        ("provider=aws tag_key=x tag_value=y service=ecs ecs_cluster=a ecs_family=b", "provider=aws"),
        ("provider=aws service=eks", "provider=aws: service is \"eks\": expected ec2 or ecs"),
        ("provider=aws ecs_family=b", "provider=aws: ecs_cluster and ecs_family need service=ecs"),
        ("provider=aws endpoint=ftp://a", "provider=aws: endpoint: the scheme of a URL must be https or http"),
        (
            "provider=gce tag_value=x url=https://a:SECRET@b",
            "provider=gce: a URL is invalid: the port is not a number from 0 to 65535",
        ),
        ("provider = aws tag_key = x tag_value= y service=\"\"", "provider=aws"),
        ("provider.example:8301", "address"),
        ("provider=azure tag_name=x tag_value=y subscription_id=s msft_telemetry_opt_in=true", "provider=azure"),
        ("provider=gce label_key=x label_value=y", "provider=gce"),
        ("provider=gce tag_value=x label_key=y", "provider=gce: label_key needs label_value"),
        ("provider=gce", "provider=gce: tag_value, or label_key and label_value are needed"),
        ("provider=k8s kubeconfig=/etc/kubeconfig", "provider=k8s"),
        (
            "provider=k8s kubeconfig=a url=b",
            "provider=k8s: kubeconfig cannot be combined with url, token_file or ca_file",
        ),
        (
            "provider=linode address_type=private_v6",
            "provider=linode: address_type is \"private_v6\", but link-local addresses cannot be joined: use private_v4 or \
             public_v6",
        ),
        ("provider=k8s SECRET namespace=a", "a parameter has no value: expected key=value"),
        ("provider=aws access_key_id=x", "provider=aws: access_key_id needs secret_access_key"),
        (
            "provider=azure tag_name=x tag_value=y vm_scale_set=z",
            "provider=azure: either tag_name and tag_value or resource_group and vm_scale_set are needed",
        ),
        ("provider=gce tag_value=x project_name=shop zone_pattern=europe-.*", "provider=gce"),
        (
            "provider=gce tag_value=x zone_pattern=(",
            "provider=gce: zone_pattern is \"(\": expected a regular expression",
        ),
        ("provider=aliyun tag_key=x", "unknown aliyun"),
        ("provider=k8s SECRET", "a parameter has no value: expected key=value"),
        ("provider=k8s namespace=\"a", "the quotation mark of namespace is not closed"),
    ] {
        assert_eq!(describe(entry), expected, "{entry}");
    }
}
