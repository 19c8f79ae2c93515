//! The IDs that `usher services register -exec` gives instances without one. They follow from the definition alone, so a
//! program knows its ID before any agent does.

use super::{ServiceDefinition, ServiceOrigin};
use crate::{ServiceId, ServiceName};

/// Follows the name in the ID of an instance at a free port.
const FREE_PORT_WORD: &str = "auto";

impl ServiceDefinition {
    /// The name, the address or the socket, and the port.
    pub fn exec_id(&self, has_free_port: bool) -> ServiceId {
        let socket = self.locality.as_ref().map_or("", |locality| &locality.socket_path);
        let place =
            [self.address.as_str(), socket].map(|text| text.replace(|it: char| !it.is_ascii_alphanumeric(), "-"));
        let mut words = vec![self.name.as_str()];
        words.extend(has_free_port.then_some(FREE_PORT_WORD));
        words.extend(place.iter().map(String::as_str).filter(|word| !word.is_empty()));
        format!("{}-{}", words.join("-"), self.port).into()
    }

    pub fn has_exec_id(&self) -> bool {
        self.origin == ServiceOrigin::Exec && [false, true].into_iter().any(|is_free| self.id == self.exec_id(is_free))
    }
}

/// Whether the ID of an instance that has ended does not tell which copy of its program it was.
pub fn names_no_copy(id: &ServiceId, service: &ServiceName) -> bool {
    id.is_spelled(service) || id.starts_with(&format!("{service}-{FREE_PORT_WORD}-"))
}
