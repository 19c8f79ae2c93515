//! Runs a file step: records the mode of a file that a command has written, and the contents of a certificate.

use std::fs;

use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::Observation;
use crate::conformance::{certificate_info, sandbox::Sandbox};

pub(super) fn observe(sandbox: &Sandbox, name: &str) -> anyhow::Result<Observation> {
    let path = sandbox.directory().join(sandbox.bindings.text(name));
    let mut seen = Observation::default();
    seen.set("exists", path.exists());
    if !path.exists() {
        return Ok(seen);
    }
    #[cfg(unix)]
    seen.set("mode", format!("{:o}", std::os::unix::fs::MetadataExt::mode(&fs::metadata(&path)?) & 0o777));
    let text = fs::read_to_string(&path)?;
    let first = text.lines().next().unwrap_or_default();
    let Some(kind) = first.strip_circumfix("-----BEGIN ", "-----") else {
        return Ok(seen);
    };
    seen.set("pem", kind);
    if kind == "CERTIFICATE" {
        let told = certificate_info::read(&CertificateDer::from_pem_slice(text.as_bytes())?)?;
        seen.set("subject", told.subject);
        seen.set("issuer", told.issuer);
        seen.set("days", told.days);
        seen.set("names", told.names);
    }
    Ok(seen)
}
