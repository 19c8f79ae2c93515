//! Addresses of the running instances of EC2 that have a tag.

use roxmltree::Document;

use super::{
    super::{
        args::AddressType,
        cloud_api::{form, read_pages},
        lookup_error::LookupError,
    },
    endpoint::{PROVIDER, ServiceEndpoint, child_text, parse_xml},
    signature::AccessKey,
};

pub(super) async fn find_instances(
    ec2: &ServiceEndpoint,
    key: &AccessKey,
    (tag_key, tag_value): &(String, String),
    address: AddressType,
) -> Result<Vec<String>, LookupError> {
    let page = |next: String| async move {
        // In the order that the signature needs.
        let query = form(&[
            ("Action", "DescribeInstances"),
            ("Filter.1.Name", &format!("tag:{tag_key}")),
            ("Filter.1.Value.1", tag_value),
            ("Filter.2.Name", "instance-state-name"),
            ("Filter.2.Value.1", "running"),
            ("NextToken", &next),
            ("Version", "2016-11-15"),
        ]);
        let response = ec2.get(key, &query).await?;
        let page = parse_xml(&response)?;
        Ok((addresses_in(&page, address), child_text(page.root_element(), "nextToken").map(str::to_owned)))
    };
    read_pages(PROVIDER, String::new(), page).await
}

fn addresses_in(page: &Document<'_>, address: AddressType) -> Vec<String> {
    let sets = page.descendants().filter(|node| node.has_tag_name("instancesSet"));
    let instances = sets.flat_map(|set| set.children()).filter(|node| node.has_tag_name("item"));
    let addresses = instances.flat_map(|instance| match address {
        AddressType::Private => Vec::from_iter(child_text(instance, "privateIpAddress")),
        AddressType::Public => Vec::from_iter(child_text(instance, "ipAddress")),
        AddressType::PublicV6 => {
            let lists = instance.descendants().filter(|node| node.has_tag_name("ipv6AddressesSet"));
            lists.flat_map(|list| list.children()).filter_map(|item| child_text(item, "ipv6Address")).collect()
        }
    });
    addresses.map(str::to_owned).collect()
}
