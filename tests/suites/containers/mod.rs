//! The image, the Compose files, the manifests, the registrar and the relay on real Docker and Kubernetes.

mod docker;
mod kubernetes;
mod relay;
pub(crate) mod sandbox;
