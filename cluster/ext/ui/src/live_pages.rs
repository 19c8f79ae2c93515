//! The pages that browsers follow.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::watch;

/// Web pages that are open in browsers.
#[derive(Default)]
pub(crate) struct LivePages {
    /// The pages that windows follow.
    pub(crate) followed: Mutex<HashMap<PageKey, Arc<watch::Sender<RenderedPage>>>>,
}

/// The path of a page, and the token that it is rendered with.
pub(crate) type PageKey = (String, String);

/// The newest version of a page.
#[derive(Clone, Default)]
pub(crate) struct RenderedPage {
    /// Its content, in the parts that changes are sent in.
    pub(crate) pieces: Arc<Vec<Box<str>>>,
    /// The reason why it is not current.
    pub(crate) behind: Option<String>,
}
