//! Makes the host's resolver send the agent's domains to the agent, and undoes that.
//!
//! ```text
//!   local_host ─► ResolverFacts ─► detection ─► HostResolver ─► plan, with a DnsRoute ─► steps ─► executor
//! ```
//!
//! Detection and plan are pure. `executor` changes files and keeps the record from which they are restored. `installation`
//! puts these in order, verifies the result, and rolls back. Only `local_host` runs programs and looks up names.
//! `relay` and `keeper` are the processes that a plan starts on a host without a resolver.

mod detection;
mod executor;
mod facts;
mod former_servers;
mod hidden_servers;
mod installation;
mod keeper;
mod local_host;
mod name_server_line;
mod plan;
mod relay;
mod route;
mod shared_file;
mod step;

pub use self::{
    detection::{
        HostResolver, InstallMode, RelayObstacle, ResolverHarm, ResolverRefusal, ResolverWarning, SHARED_ADDRESS,
        detect, lost_file, warnings,
    },
    executor::{CommandFailure, ExecutorError, InstallRecord, StateLocation, UndoReport},
    facts::ResolverFacts,
    installation::{
        ExpectedNames, InstallError, InstallOutcome, InstallRequest, PlanObserver, install, preview, uninstall,
    },
    keeper::{
        OtherNames, check_other_names, close_firewall, containers_with_relay, keep_relay_alone, keep_relay_first,
    },
    local_host::LocalHost,
    plan::ResolverPlan,
    relay::{DnsRelay, RelayPlacement},
    route::{DNS_PORT, DnsRoute, DomainName, InvalidDomain},
    step::PlanStep,
};
