//! The guards of a closed cluster: access control, TLS between its agents, and encrypted gossip.

use std::{fs, path::Path};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use usher_catalog::authz::{AclSettings, AgentTokens, EntryPoint};
use usher_cluster::agent::{Agent, Datacenter, Options, acl};
use usher_gossip::KeyringOperation;
use usher_net::tls::{
    CertificateAuthorities, Options as TlsOptions, TlsConfig, TlsConfigurator, certificate::CertificateFiles,
};

use super::board::SimulationBoard;

/// Secret of the token with all permissions. Clusters without access control ignore it.
pub(crate) const MANAGEMENT: &str = "a5c1f0b4-93d2-4e07-8f6a-1b7d20c3e9f8";
/// Key that encrypts gossip.
pub(super) const GOSSIP_KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";
/// Key that replaces it.
pub(super) const NEXT_GOSSIP_KEY: &str = "EBESExQVFhcYGRobHB0eHw==";

/// Certificates for the agents of a cluster, signed by an authority of its own.
pub(super) struct AgentCertificates {
    server: TlsConfigurator,
    client: TlsConfigurator,
}

/// A guard that an agent's configuration lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingGuard {
    AccessControl,
    Tls,
}

/// Access control without permissions for requests without a token.
pub(super) fn access_control() -> acl::Options {
    acl::Options {
        settings: AclSettings { enabled: true, allow_by_default: false, ..AclSettings::default() },
        agent_tokens: AgentTokens {
            agent: MANAGEMENT.into(),
            replication: MANAGEMENT.into(),
            ..AgentTokens::default()
        },
        initial_management: Some(MANAGEMENT.into()),
        ..acl::Options::default()
    }
}

/// Replaces the gossip key of all members that are alive, through a server.
pub(super) async fn rotate_key(shared: SimulationBoard, server: Agent) {
    let (old, new) = (GOSSIP_KEY.to_owned(), NEXT_GOSSIP_KEY.to_owned());
    for operation in [KeyringOperation::Install(new.clone()), KeyringOperation::Use(new), KeyringOperation::Remove(old)]
    {
        let reports = server.pools().keyring(operation).await;
        shared.note(format_args!("a key operation has the result {:?}", reports[0].report.messages));
    }
    shared.set_rotating(false);
}

impl AgentCertificates {
    /// Creates them in that directory.
    pub(super) fn create(directory: &Path) -> Self {
        fs::create_dir_all(directory).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let authority = directory.join("authority.pem");
        fs::write(&authority, issuer.pem()).unwrap();
        let [server, client] = ["server", "client"].map(|role| {
            let key = KeyPair::generate().unwrap();
            let signed = CertificateParams::new(vec![format!("{role}.dc1.consul")]).unwrap().signed_by(&key, &issuer);
            let files = CertificateFiles {
                certificate: directory.join(format!("{role}.pem")),
                key: directory.join(format!("{role}.key")),
                setting_names: ["cert_file", "key_file"],
            };
            fs::write(&files.certificate, signed.unwrap().pem()).unwrap();
            fs::write(&files.key, key.serialize_pem()).unwrap();
            let tls = TlsConfigurator::default();
            let authorities =
                CertificateAuthorities { file: Some(authority.clone()), ..CertificateAuthorities::default() };
            let options = TlsOptions {
                identity: Some(files),
                authorities,
                verify_incoming: true,
                verify_outgoing: true,
                verify_server_hostname: true,
                domain: "consul".to_owned(),
                ..TlsOptions::default()
            };
            tls.replace(TlsConfig::read(&options).unwrap());
            tls
        });
        Self { server, client }
    }

    /// Adds all guards to an agent's options.
    pub(super) fn close(&self, options: &mut Options) {
        options.acl = access_control();
        options.encrypt = Some(GOSSIP_KEY.to_owned());
        options.tls = if options.server { self.server.clone() } else { self.client.clone() };
    }
}

/// Access to a datacenter with all permissions.
pub(crate) trait AsManagement {
    /// The agent's own datacenter; with access control by [`MANAGEMENT`].
    fn local_datacenter(&self) -> Datacenter;
}

impl AsManagement for Agent {
    fn local_datacenter(&self) -> Datacenter {
        self.datacenter("", &self.acl_resolver().resolve_token_offline(MANAGEMENT, EntryPoint::Http)).unwrap()
    }
}
