//! The policies that always exist.

use usher_model::permission::{AccessLevel, AclRule, Resource};

use super::AclPolicy;

/// Text of the policy that allows everything. Clients compare it.
const MANAGEMENT_TEXT: &str = "\nacl = \"write\"\nagent_prefix \"\" {\n\tpolicy = \"write\"\n}\nevent_prefix \"\" {\n\tpolicy = \"write\"\n}\nkey_prefix \"\" {\n\tpolicy = \"write\"\n}\nkeyring = \"write\"\nnode_prefix \"\" {\n\tpolicy = \"write\"\n}\noperator = \"write\"\nquery_prefix \"\" {\n\tpolicy = \"write\"\n}\nservice_prefix \"\" {\n\tpolicy = \"write\"\n\tintentions = \"write\"\n}\nsession_prefix \"\" {\n\tpolicy = \"write\"\n}";

/// The policy that allows everything.
pub(crate) fn management_policy() -> AclPolicy {
    AclPolicy {
        id: AclPolicy::MANAGEMENT,
        name: "global-management".to_owned(),
        description: "Builtin Policy that grants unlimited access".to_owned(),
        text: MANAGEMENT_TEXT.to_owned(),
        rules: Resource::ALL.map(|resource| AclRule::all(resource, AccessLevel::Write)).into(),
        ..AclPolicy::default()
    }
}

/// The policy that allows reading everything.
pub(crate) fn read_only_policy() -> AclPolicy {
    let rules = Resource::ALL.map(|resource| AclRule::all(resource, AccessLevel::Read));
    AclPolicy {
        id: AclPolicy::READ_ONLY,
        name: "builtin/global-read-only".to_owned(),
        description: "Grants read access to everything".to_owned(),
        text: rules.iter().map(|rule| format!("{rule}\n")).collect(),
        rules: rules.into(),
        ..AclPolicy::default()
    }
}
