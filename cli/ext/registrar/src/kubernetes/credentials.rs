//! Keeps credentials as client-go does: those of a plugin until they expire, and those of files for a minute. Either kind is
//! replaced when the server refuses it. All requests share one login.

use std::{
    cell::RefCell,
    rc::Rc,
    time::{Duration, SystemTime},
};

use futures_util::{
    FutureExt as _,
    future::{LocalBoxFuture, Shared},
};
use tokio::time::Instant;
use usher_cloud::{
    cluster_access::{ClusterAccess, ClusterLogin, CredentialOrigin},
    lookup_error::LookupError,
};

/// Age at which files are read again, because their tokens are rotated.
const MAX_FILE_AGE: Duration = Duration::from_secs(60);

type LoginResult = Result<Rc<ClusterLogin>, Rc<LookupError>>;
/// Its start and its result. Unlike the holder of a lock, any request that waits for it can complete it.
type LoginAttempt = (Instant, Shared<LocalBoxFuture<'static, LoginResult>>);

pub(super) struct CredentialCache {
    access: Rc<ClusterAccess>,
    latest: RefCell<LoginAttempt>,
}

impl CredentialCache {
    pub(super) fn new(access: ClusterAccess) -> Self {
        let access = Rc::new(access);
        Self { latest: RefCell::new(log_in(access.clone())), access }
    }

    /// Current credentials, other than those that the server has `refused`.
    pub(super) async fn get(&self, refused: Option<&Rc<ClusterLogin>>) -> LoginResult {
        let (started, attempt) = self.latest.borrow().clone();
        let is_outdated = attempt.peek().is_some_and(|result| match result {
            Ok(login) if refused.is_some_and(|refused| Rc::ptr_eq(refused, login)) => true,
            Ok(login) => match login.origin {
                CredentialOrigin::Files => started.elapsed() >= MAX_FILE_AGE,
                CredentialOrigin::Plugin { expires_at } => expires_at.is_some_and(|end| end <= SystemTime::now()),
            },
            Err(_) => true,
        });
        if is_outdated {
            *self.latest.borrow_mut() = log_in(self.access.clone());
        }
        let (_, attempt) = self.latest.borrow().clone();
        attempt.await
    }
}

fn log_in(access: Rc<ClusterAccess>) -> LoginAttempt {
    (Instant::now(), async move { access.log_in().await.map(Rc::new).map_err(Rc::new) }.boxed_local().shared())
}
