//! The steps of a request that differ for a browser. The UI provides them.

use std::borrow::Cow;

use http::{HeaderMap, request::Parts};

use super::{
    options::Options,
    reply::{ApiError, Reply, RequestSource},
};

pub trait WebPages: Send + Sync {
    /// Maps a path from the configured location of the pages to that of their routes.
    fn resolve<'p>(&self, options: &Options, peer: RequestSource, head: &'p Parts) -> Result<PathTarget<'p>, ApiError>;

    /// The ID of the login in a request's cookies; empty if there is none.
    fn login(&self, headers: &HeaderMap) -> String;

    /// The secret of the token that a login was opened with; empty if there is no such login.
    fn token(&self, login: &str) -> String;

    /// Renders the refusal of a page as a page. Other outcomes stay as they are.
    fn explain_refusal(
        &self,
        options: &Options,
        datacenter: &str,
        path: &str,
        outcome: Result<Reply, ApiError>,
    ) -> Result<Reply, ApiError>;
}

pub enum PathTarget<'p> {
    /// The path to look up among the routes.
    Path(Cow<'p, str>),
    Reply(Reply),
}
