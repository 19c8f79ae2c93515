//! Trusted certificate authorities: those of PEM files, or the system's.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use rustls::{RootCertStore, pki_types::CertificateDer};

use super::{
    TlsError,
    pem::{self, PemError},
};

/// The system's authorities. Read once, as these hundreds of certificates take milliseconds and much memory.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    for error in found.errors {
        tracing::warn!(target: "agent.checks", %error, "The system's certificate authorities could not all be read");
    }
    let _ = roots.add_parsable_certificates(found.certs);
    Arc::new(roots)
});

/// Certificate authorities in PEM files. As in Consul, the directory counts only if there is no file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateAuthorities {
    pub file: Option<PathBuf>,
    pub directory: Option<PathBuf>,
    /// Names of the settings for file and directory, for error messages.
    pub settings: [&'static str; 2],
}

/// The authorities that were read.
#[derive(Debug)]
pub struct TrustedRoots {
    /// Their names and keys, which verify certificates.
    pub roots: RootCertStore,
    pub certificates: Vec<CertificateDer<'static>>,
}

impl TrustedRoots {
    /// The authorities in a text, as certificates in PEM.
    pub fn parse(text: &str) -> Result<Self, TlsError> {
        let certificates = pem::certificates_in(text).map_err(TlsError::unusable)?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(TlsError::unusable)?;
        }
        Ok(Self { roots, certificates })
    }
}

impl CertificateAuthorities {
    /// Whether any are configured.
    pub fn is_configured(&self) -> bool {
        self.file.is_some() || self.directory.is_some()
    }

    /// The file or the directory that is read.
    pub(super) fn path(&self) -> Option<&Path> {
        self.file.as_deref().or(self.directory.as_deref())
    }

    fn used_directory(&self) -> Option<&PathBuf> {
        self.directory.as_ref().filter(|_| self.file.is_none())
    }

    /// The files that [`Self::read`] reads.
    pub fn files(&self) -> Vec<PathBuf> {
        let in_directory = self.used_directory().and_then(|directory| pem::list_files(directory).ok());
        self.file.iter().cloned().chain(in_directory.into_iter().flatten()).collect()
    }

    /// Reads the configured authorities. Blocks.
    pub fn read(&self) -> Result<TrustedRoots, TlsError> {
        let [file_setting, directory_setting] = self.settings;
        let unreadable = |setting: &'static str, path: &PathBuf, reason: &dyn std::fmt::Display| {
            TlsError::Authorities { setting, path: path.display().to_string(), reason: reason.to_string() }
        };
        let mut paths: Vec<(&str, PathBuf)> = self.file.iter().map(|path| (file_setting, path.clone())).collect();
        if let Some(directory) = self.used_directory() {
            let files = pem::list_files(directory).map_err(|error| unreadable(directory_setting, directory, &error))?;
            paths.extend(files.into_iter().map(|path| (directory_setting, path)));
        }
        let mut roots = RootCertStore::empty();
        let mut all = Vec::new();
        for (setting, path) in &paths {
            let is_named = Some(path) == self.file.as_ref();
            // A directory may have other files, too.
            let certificates = if is_named { pem::read_certificates(path) } else { pem::find_certificates(path) };
            for certificate in certificates.map_err(|error| unreadable(setting, path, &error))? {
                roots.add(certificate.clone()).map_err(|error| unreadable(setting, path, &error))?;
                all.push(certificate);
            }
        }
        match self.used_directory() {
            Some(directory) if roots.is_empty() => {
                Err(unreadable(directory_setting, directory, &PemError::NoCertificate))
            }
            _ => Ok(TrustedRoots { roots, certificates: all }),
        }
    }

    /// Reads the configured authorities; without any, the system's are trusted. Blocks.
    pub fn read_or_system(&self) -> Result<Arc<RootCertStore>, TlsError> {
        if self.is_configured() { Ok(Arc::new(self.read()?.roots)) } else { Ok(SYSTEM_ROOTS.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::issuing::create_authority;

    #[test]
    fn the_directory_counts_only_without_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let [file, _] = ["one.pem", "other.pem"].map(|name| {
            let path = directory.path().join(name);
            std::fs::write(&path, create_authority(1, &[]).unwrap().certificate).unwrap();
            path
        });
        let count = |file, directory| {
            CertificateAuthorities { file, directory, ..CertificateAuthorities::default() }
                .read()
                .unwrap()
                .certificates
                .len()
        };
        let (file, directory, none) =
            (Some(file), Some(directory.path().to_owned()), Some(PathBuf::from("no directory")));
        assert_eq!([count(None, directory.clone()), count(file.clone(), directory), count(file, none)], [2, 1, 1]);
    }
}
