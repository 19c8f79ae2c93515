//! A forward as it stands in the configuration and on the command line. Pure.

use crate::forward::{InvalidListenAddress, ListenAddress};

/// A forward as it is configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardSpec {
    pub listen: ListenAddress,
    pub target: String,
    /// The version of the PROXY protocol that its instances expect, if any.
    pub proxy_protocol: Option<ProxyVersion>,
}

/// The texts are no [`ForwardSpec`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidForward {
    #[error(transparent)]
    Listen(#[from] InvalidListenAddress),
    #[error("{0:?} has an unknown option: give NAME, NAME,send-proxy or NAME,send-proxy-v2")]
    UnknownOption(String),
    /// Version 1 of the PROXY protocol has no datagrams.
    #[error("{0} cannot have send-proxy, which is for streams: give send-proxy-v2")]
    ProxyV1WithUdp(ListenAddress),
}

impl ForwardSpec {
    /// Reads both sides of a forward. The right one is `NAME` or `NAME,OPTION`; the name is not checked.
    pub fn parse(listen: &str, target: &str) -> Result<Self, InvalidForward> {
        let listen: ListenAddress = listen.parse()?;
        let Some((name, option)) = target.split_once(',') else {
            return Ok(Self { listen, target: target.to_owned(), proxy_protocol: None });
        };
        let version = [ProxyVersion::V1, ProxyVersion::V2].into_iter().find(|it| it.option() == option.trim());
        let version = version.ok_or_else(|| InvalidForward::UnknownOption(target.to_owned()))?;
        if version == ProxyVersion::V1 && listen.is_udp() {
            return Err(InvalidForward::ProxyV1WithUdp(listen));
        }
        Ok(Self { listen, target: name.trim().to_owned(), proxy_protocol: Some(version) })
    }
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyVersion {
    /// A line of text, for streams only.
    V1,
    /// Binary.
    V2,
}

impl ProxyVersion {
    /// The option that asks for it, as in HAProxy.
    pub fn option(self) -> &'static str {
        match self {
            Self::V1 => "send-proxy",
            Self::V2 => "send-proxy-v2",
        }
    }
}
