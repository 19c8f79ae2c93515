//! Access control: what tokens permit over the API, in commands and in a whole cluster; logins; the audit log.

mod agent_tokens;
mod api_permissions;
mod applied_files;
#[cfg(unix)]
mod audit_log;
mod catalog_permissions;
mod command_permissions;
mod jwt_issuers;
#[cfg(target_os = "linux")]
mod new_tokens;
#[cfg(target_os = "linux")]
mod operation_permissions;
#[cfg(target_os = "linux")]
mod whole_cluster;
