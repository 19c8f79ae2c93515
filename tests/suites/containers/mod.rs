//! The image, the Compose files, the manifests and the registrar on real Docker and Kubernetes.

mod docker;
mod kubernetes;
pub(crate) mod sandbox;
