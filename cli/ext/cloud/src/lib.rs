//! Clients for the APIs of cloud providers and Kubernetes, with their credentials. Auto-join and the registrar use them.

#![forbid(unsafe_code)]

pub mod auto_join;
pub(crate) mod cloud_api;
pub mod cluster_access;
mod kubeconfig;
pub(crate) mod local;
pub mod lookup_error;
pub mod yaml;
