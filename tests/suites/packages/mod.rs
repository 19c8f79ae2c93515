//! The files of a release, installed and run, and the files for Compose and Kubernetes.

mod debian_package;
mod debian_settings;
mod docker;
mod kubernetes;
mod podman_compose;
mod podman_service;
mod release_files;
mod sandbox;
mod scripts;
