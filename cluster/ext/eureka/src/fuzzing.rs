//! Entry points that fuzz registrations and the lists that show them, for `tests/fuzz`.

use std::time::UNIX_EPOCH;

use usher_catalog::{CatalogState, command::Command};

use super::{
    leased_instance::LeasedInstance,
    listing::{self, EurekaFormat},
};

/// The command for a body of `POST apps/WEB`, if that is accepted.
pub fn registration(body: &[u8], state: &CatalogState) -> Option<Command> {
    let registered = LeasedInstance::parse("WEB", &super::parse_body(body).ok()?, UNIX_EPOCH).ok()?;
    Some(registered.into_command("dc1", state))
}

/// The responses to `GET apps`: in JSON, and in XML.
pub fn listings(state: &CatalogState) -> [Vec<u8>; 2] {
    let hash = listing::apps_hashcode(&listing::count_statuses(Default::default(), &state.clone().into(), &|_| true));
    [EurekaFormat::Json, EurekaFormat::Xml]
        .map(|format| listing::write_applications(format, listing::all_instances(state, &|_| true), &hash))
}
