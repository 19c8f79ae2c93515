//! The files of a release, installed and run.

mod debian_package;
mod debian_settings;
mod podman_compose;
mod podman_service;
mod release_files;
pub(crate) mod scripts;
