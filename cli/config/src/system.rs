//! Refuses settings that need what this system lacks.

use std::io;

use usher_model::forward::ListenAddress;
use usher_platform::{
    net::{ReplyingSocket, local},
    service::SyslogSocket,
    system::unavailable,
};

use super::{Config, ConfigError, HttpListenAddr, invalid, keys::Settings};

fn refusal(key: &str) -> impl FnOnce(io::Error) -> ConfigError {
    move |lacking| invalid(format!("{key}: {lacking}"))
}

/// Checks the settings that would otherwise fail with a misleading error.
pub(crate) fn check_settings(settings: &Settings) -> Result<(), ConfigError> {
    let sockets = &settings.unix_sockets;
    if [&sockets.user, &sockets.group, &sockets.mode].iter().any(|it| !it.is_empty()) {
        local::check_available().map_err(refusal("unix_sockets"))?;
    }
    if settings.enable_syslog {
        SyslogSocket::default_path().map_err(refusal("enable_syslog"))?;
    }
    Ok(())
}

pub(crate) fn check_listeners(config: &Config) -> Result<(), ConfigError> {
    for (key, addresses) in [("addresses.http", &config.http.addrs), ("addresses.https", &config.http.encrypted.addrs)]
    {
        if addresses.iter().any(|it| matches!(it, HttpListenAddr::Unix(_))) {
            local::check_available().map_err(refusal(key))?;
        }
    }
    for forward in &config.forward.forwards {
        let available = match forward.listen {
            ListenAddress::Unix(_) => local::check_available(),
            ListenAddress::Udp(address) if address.ip().is_unspecified() && !ReplyingSocket::TAKES_WILDCARD => {
                Err(unavailable("UDP on all addresses"))
            }
            _ => Ok(()),
        };
        available.map_err(refusal(&format!("forward \"{}\"", forward.listen)))?;
    }
    Ok(())
}
