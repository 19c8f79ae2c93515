//! Entry points that fuzz private modules, for `tests/fuzz`.

use usher_platform::net::InterfaceFlags;

use crate::{
    AgentFlags, ConfigFiles,
    address::{self, HostInterface},
    files::{ConfigFile, ConfigFormat},
    sources,
};

/// Reads a file in HCL.
pub fn hcl_file(text: &str) {
    read_file(text, ConfigFormat::Hcl);
}

/// Reads a file in JSON.
pub fn json_file(text: &str) {
    read_file(text, ConfigFormat::Json);
}

/// Stops at the typed settings: what follows them opens the files and looks up the accounts that they name.
fn read_file(text: &str, format: ConfigFormat) {
    let file = ConfigFile { name: "file".to_owned(), text: text.to_owned(), format };
    let files = ConfigFiles { all: vec![file], warnings: Vec::new() };
    let settings = sources::merge(&AgentFlags::default(), &files).and_then(|it| sources::parse_settings(&it.value));
    let _ = settings.map_err(|error| error.to_string());
}

/// Expands the templates of a setting on a host with addresses of every kind.
pub fn address_template(text: &str) {
    let addresses = [
        ("lo", "127.0.0.1/8", InterfaceFlags::UP | InterfaceFlags::LOOPBACK),
        ("eth0", "10.0.0.7/24", InterfaceFlags::UP | InterfaceFlags::BROADCAST),
        ("eth0", "fe80::1/64", InterfaceFlags::UP),
        ("eth1", "8.0.0.1/31", InterfaceFlags::UP | InterfaceFlags::MULTICAST),
        ("eth1", "2600::1/128", InterfaceFlags::UP),
        ("tun0", "255.255.255.255/0", InterfaceFlags::POINT_TO_POINT),
    ];
    let interface = |(name, address, flags): (&str, &str, _)| {
        Some(HostInterface { name: name.to_owned(), address: address.parse().ok()?, flags, default: name == "eth1" })
    };
    let host: Vec<HostInterface> = addresses.into_iter().filter_map(interface).collect();
    let _ = address::client_addresses(text, &host).map_err(|error| error.to_string());
}
