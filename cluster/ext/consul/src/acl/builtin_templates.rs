//! The list of built-in policy templates.

/// Name, description, and whether the template takes a name.
pub(super) const TEMPLATES: [(&str, &str, bool); 10] = [
    ("builtin/agents", "All agents of a cluster: write nodes, and answer DNS", false),
    ("builtin/dns", "Answers DNS: reads nodes, services and prepared queries", false),
    ("builtin/dnssec", "Signs DNS responses: reads the DNSSEC keys", false),
    ("builtin/image-ticket", "Lets new hosts join until it expires, and grants no other permission", false),
    ("builtin/node", "A node's agent: writes its node and reads services", true),
    ("builtin/nomad-client", "A Nomad client", false),
    ("builtin/nomad-server", "A Nomad server", false),
    ("builtin/service", "A service's instances: write their service and find others", true),
    ("builtin/ticket", "Lets one host join, and grants no other permission", false),
    ("builtin/workload-identity", "Identities of the service mesh: grants no permission", true),
];

/// Whether a template takes a name.
pub(super) fn takes_name(template: &str) -> bool {
    TEMPLATES.iter().any(|(name, _, takes_name)| *name == template && *takes_name)
}
