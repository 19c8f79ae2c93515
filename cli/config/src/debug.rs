//! The configuration under `DebugConfig` in `/v1/agent/self`, with Consul's names. It shows which settings are in
//! force. Secrets are omitted.
//!
//! A setting shown as configured declares its name in `SettingKey::debug`. This module adds values that follow from
//! several settings or from the host.

use std::{net::SocketAddr, path::PathBuf};

use serde_json::{Map, Value, json};
use usher_gossip::membership::API_VERSION;
use usher_net::tls::certificate::CertificateFiles;

use super::{
    Config, HttpListenAddr,
    key::{KeyTable, ValueType},
    keys::AGENT_TABLE,
};

/// Adds the settings of `table` that are shown as configured.
fn add_as_configured(table: &KeyTable, values: &Map<String, Value>, shown: &mut Map<String, Value>) {
    for key in table.effective {
        let value = values.get(key.name);
        if let (ValueType::Object(table), Some(Value::Object(values))) = (key.value_type, value) {
            add_as_configured(table, values, shown);
        }
        if key.debug.is_empty() {
            continue;
        }
        let value = match (key.value_type, value) {
            (ValueType::Duration, Some(value)) => ValueType::Duration.format_value(value).into(),
            (ValueType::DurationMap, Some(Value::Object(times))) => {
                let times =
                    times.iter().map(|(name, time)| (name.clone(), ValueType::Duration.format_value(time).into()));
                times.collect::<Map<_, _>>().into()
            }
            (_, Some(value)) => value.clone(),
            (ValueType::Bool, None) => false.into(),
            (ValueType::Int, None) => 0.into(),
            (ValueType::StringList, None) => json!([]),
            (ValueType::StringMap | ValueType::DurationMap, None) => json!({}),
            (_, None) => "".into(),
        };
        shown.insert(key.debug.to_owned(), value);
    }
}

fn path(path: Option<&PathBuf>) -> String {
    path.map_or_default(|path| path.display().to_string())
}

fn port(port: Option<u16>) -> i64 {
    port.map_or(-1, i64::from)
}

impl Config {
    /// All settings in force, by Consul's names.
    pub fn debug_config(&self, node_id: &str) -> Value {
        let mut shown = Map::new();
        add_as_configured(AGENT_TABLE, &self.values, &mut shown);
        for part in [self.debug_agent(node_id), self.debug_addresses(), self.debug_dns(), debug_absent()] {
            if let Value::Object(part) = part {
                shown.extend(part);
            }
        }
        Value::Object(shown)
    }

    fn debug_agent(&self, node_id: &str) -> Value {
        let agent = &self.agent;
        let process = &self.process;
        let tls = &self.tls;
        let identity = tls.identity.as_ref();
        // As in Consul, the agent's own datacenter if none is configured.
        let primary = &agent.acl.primary_datacenter;
        let primary = if primary.is_empty() { &agent.datacenter } else { primary };
        json!({
            "ACLsEnabled": agent.acl.settings.enabled,
            "Bootstrap": self.bootstrap,
            "BootstrapExpect": if agent.bootstrap_expect > 1 { agent.bootstrap_expect } else { 0 },
            "CAFile": path(tls.authorities.file.as_ref()),
            "CAPath": path(tls.authorities.directory.as_ref()),
            "CertFile": path(identity.map(|files| &files.certificate)),
            "DataDir": path(agent.data_dir.as_ref()),
            "Datacenter": agent.datacenter,
            "DevMode": self.dev,
            "EnableLocalScriptChecks": agent.enable_local_script_checks,
            "EnableRemoteScriptChecks": agent.enable_remote_script_checks,
            "EnableUI": self.http.options.ui.path.is_some(),
            "EncryptKey": if agent.encrypt.is_some() { "hidden" } else { "" },
            "KeyFile": path(identity.map(|files| &files.key)),
            "LeaveOnTerm": process.leave_on_terminate,
            "Logging": {
                "EnableSyslog": self.log.syslog.is_some(),
                "LogFilePath": self.log.file.as_ref().map_or("", |file| file.path.as_str()),
                "LogJSON": self.log.json,
                "LogLevel": self.log.level.as_str(),
            },
            "NodeID": node_id,
            "NodeName": agent.node_name,
            "PrimaryDatacenter": primary,
            "RetryJoinLAN": agent.lan.retry_join.addresses,
            "RetryJoinWAN": agent.wan.retry_join.addresses,
            "SkipLeaveOnInt": process.skip_leave_on_interrupt,
            "TaggedAddresses": agent.tagged_addresses,
            "UnixSocketMode": self.http.sockets.mode.map_or_default(|mode| format!("{mode:o}")),
            "VerifyIncoming": tls.verify_incoming && self.http.encrypted.tls.verify_incoming,
            "VerifyIncomingHTTPS": self.http.encrypted.tls.verify_incoming,
            "VerifyIncomingRPC": tls.verify_incoming,
            "VerifyOutgoing": tls.verify_outgoing,
            "VerifyServerHostname": tls.verify_server_hostname,
            "Version": API_VERSION,
            "Watches": self.watches.iter().map(|watching| watching.watch.to_string()).collect::<Vec<_>>(),
        })
    }

    fn debug_addresses(&self) -> Value {
        let agent = &self.agent;
        let dns = |protocol: &str| self.dns.addrs.iter().map(|address| format!("{protocol}://{address}")).collect();
        let dns: [Vec<String>; 2] = [dns("tcp"), dns("udp")];
        let encrypted_port = |addresses: &[SocketAddr]| port(addresses.first().map(SocketAddr::port));
        let tcp = |ip, port| format!("tcp://{}", SocketAddr::new(ip, port));
        let wan = |ip| agent.serf_wan_port.map_or_default(|port| tcp(ip, port));
        let http = |addresses: &[HttpListenAddr]| -> Vec<String> {
            let listen = |listen: &HttpListenAddr| match listen {
                HttpListenAddr::Tcp(address) => format!("tcp://{address}"),
                HttpListenAddr::Unix(path) => format!("unix://{}", path.display()),
            };
            addresses.iter().map(listen).collect()
        };
        json!({
            "AdvertiseAddrLAN": agent.advertise,
            "AdvertiseAddrWAN": agent.advertise_wan,
            "BindAddr": agent.bind,
            "ClientAddrs": self.http.client_addrs,
            "DNSAddrs": dns.concat(),
            "DNSHTTPSPort": encrypted_port(&self.dns.encrypted.https),
            "DNSPort": port(self.dns.port),
            "DNSQUICPort": encrypted_port(&self.dns.encrypted.quic),
            "DNSTLSPort": encrypted_port(&self.dns.encrypted.tls),
            "GRPCAddrs": [],
            "GRPCPort": -1,
            "HTTPAddrs": http(&self.http.addrs),
            "HTTPPort": port(self.http.port),
            "HTTPSAddrs": http(&self.http.encrypted.addrs),
            "HTTPSPort": port(self.http.encrypted.port),
            "RPCAdvertiseAddr": tcp(agent.advertise, agent.server_port),
            "RPCBindAddr": tcp(agent.bind, agent.server_port),
            "SerfAdvertiseAddrLAN": tcp(agent.advertise, agent.serf_lan_port),
            "SerfAdvertiseAddrWAN": wan(agent.advertise_wan),
            "SerfBindAddrLAN": tcp(agent.serf_lan.unwrap_or(agent.bind), agent.serf_lan_port),
            "SerfBindAddrWAN": wan(agent.serf_wan.unwrap_or(agent.bind)),
            "SerfPortLAN": agent.serf_lan_port,
            "SerfPortWAN": port(agent.serf_wan_port),
            "ServerPort": agent.server_port,
        })
    }

    fn debug_dns(&self) -> Value {
        let policy = &self.dns.policy;
        let file = |field: fn(&CertificateFiles) -> &PathBuf| path(self.dns.encrypted.certificate.as_ref().map(field));
        json!({
            "DNSCertFile": file(|files| &files.certificate),
            "DNSDomain": format!("{}.", policy.domain),
            "DNSKeyFile": file(|files| &files.key),
            "DNSRecursorCacheSize": policy.recursor_cache_size,
            "DNSRecursors": policy.recursors,
            "DNSSOA": {
                "Expire": policy.soa.expire,
                "Minttl": policy.soa.min_ttl,
                "Refresh": policy.soa.refresh,
                "Retry": policy.soa.retry,
            },
            "DNSServiceMetaTXT": policy.service_meta_txt != Some(false),
            "DNSUDPPayloadSize": policy.udp_payload_size,
        })
    }
}

/// Features that are absent here. Clients look at these fields to detect them.
fn debug_absent() -> Value {
    json!({
        "ConnectEnabled": false,
        "Revision": "",
        "SegmentName": "",
        "VersionPrerelease": "",
    })
}
