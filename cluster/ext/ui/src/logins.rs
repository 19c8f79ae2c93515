//! Logins at the UI. The browser gets a random ID in a cookie, and the token's secret stays in this agent's
//! memory: browsers send cookies to every port of a host, so that other programs there would learn the secret.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use http::{HeaderMap, header::COOKIE};
use parking_lot::Mutex;
use usher_catalog::acl::Secret;
use uuid::Uuid;

/// Limit of logins; a further one ends the one that was not used for the longest time.
const MAX_LOGINS: usize = 10_000;
/// Time without a request after which a login ends.
const MAX_IDLE: Duration = Duration::from_hours(24);

/// The logins at this agent.
pub struct Logins {
    /// The cookie's name. Agents on one host share the browser's cookies, so each has its own.
    cookie: String,
    open: Mutex<HashMap<String, Login>>,
}

struct Login {
    token: Secret,
    last_use: Instant,
}

impl Default for Logins {
    fn default() -> Self {
        let id = Uuid::new_v4().simple().to_string();
        let cookie = format!("usher-login-{}", id.get(..8).unwrap_or_default());
        Self { cookie, open: Mutex::default() }
    }
}

impl Logins {
    /// The cookie's name.
    pub(crate) fn cookie(&self) -> &str {
        &self.cookie
    }

    /// The ID of the login in a request's cookies; empty if there is none.
    pub(crate) fn id_in(&self, headers: &HeaderMap) -> String {
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs = cookies.flat_map(|text| text.split(';')).filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(name, _)| *name == self.cookie).map_or_default(|(_, id)| id.to_owned())
    }

    /// Opens a login with this token, and returns its ID.
    pub fn open(&self, token: &str, now: Instant) -> String {
        let mut open = self.open.lock();
        open.retain(|_, login| !login.has_ended(now));
        if open.len() >= MAX_LOGINS
            && let Some(oldest) = open.iter().min_by_key(|(_, login)| login.last_use).map(|(id, _)| id.clone())
        {
            open.remove(&oldest);
        }
        let id = Uuid::new_v4().simple().to_string();
        open.insert(id.clone(), Login { token: Secret::new(token), last_use: now });
        id
    }

    /// The secret of the token that a login was opened with; empty if there is no such login.
    pub(crate) fn token_at(&self, id: &str, now: Instant) -> String {
        if id.is_empty() {
            return String::new();
        }
        let mut open = self.open.lock();
        let Some(login) = open.get_mut(id).filter(|login| !login.has_ended(now)) else { return String::new() };
        login.last_use = now;
        login.token.reveal().to_owned()
    }

    /// Ends a login.
    pub fn close(&self, id: &str) {
        self.open.lock().remove(id);
    }
}

impl Login {
    fn has_ended(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_use) >= MAX_IDLE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_browser_has_an_id_and_the_agent_the_secret() {
        let (logins, now) = (Logins::default(), Instant::now());
        let id = logins.open("s3cret", now);
        let headers = |text: String| HeaderMap::from_iter([(COOKIE, text.parse().unwrap())]);
        let sent = headers(format!("a=b; {}={id}; c=d", logins.cookie()));
        assert_eq!(logins.id_in(&sent), id);
        assert_eq!(logins.id_in(&headers(format!("x{}={id}", logins.cookie()))), "");
        assert_eq!(Logins::default().id_in(&sent), "", "another agent on the host has its own");
        assert_eq!(logins.token_at(&id, now + MAX_IDLE / 2), "s3cret");
        assert_eq!(logins.token_at(&id, now + MAX_IDLE), "s3cret", "it was used since");
        assert_eq!(logins.token_at(&id, now + MAX_IDLE * 2), "");
        let other = logins.open("other", now);
        logins.close(&other);
        assert_eq!((logins.token_at(&other, now), logins.token_at("", now)), (String::new(), String::new()));
    }

    #[test]
    fn the_one_least_used_makes_room() {
        let (logins, now) = (Logins::default(), Instant::now());
        let first = logins.open("first", now);
        let second = logins.open("second", now + Duration::from_secs(1));
        for _ in 2..=MAX_LOGINS {
            logins.open("more", now + Duration::from_secs(2));
        }
        let later = now + Duration::from_secs(3);
        assert_eq!((logins.token_at(&first, later).as_str(), logins.token_at(&second, later).as_str()), ("", "second"));
    }
}
