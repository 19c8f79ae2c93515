//! The API as the server sees it. Handlers get only the state.

use std::{ops::Deref, sync::Arc};

use crate::{router::Router, state::ApiState, web_pages::WebPages};

pub struct RoutedApi {
    pub state: Arc<ApiState>,
    pub router: Router,
    pub web_pages: Option<Arc<dyn WebPages>>,
}

impl Deref for RoutedApi {
    type Target = ApiState;

    fn deref(&self) -> &ApiState {
        &self.state
    }
}
