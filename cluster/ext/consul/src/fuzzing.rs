//! Entry points that fuzz private modules, for `tests/fuzz`.

use std::time::{Duration, SystemTime};

use usher_api::v1::catalog::write;
use usher_catalog::{command::Command, prepared_query::QueryChange, session::SessionChange};

use crate::{
    jwt::{self, JwtConfig, KeySet},
    prepared, session, txn,
};

/// The commands of the routes that accept this body.
pub fn commands_of_body(bytes: &[u8]) -> Vec<Command> {
    let commands = [
        write::parse_registration(bytes).map(Command::Register),
        write::parse_deregistration(bytes).map(|(removal, _)| Command::Deregister(removal)),
        txn::parse_operations(bytes).map(|all| Command::Transaction(all.into_iter().flatten().collect())),
        prepared::parse_body(bytes).map(|(_, query)| Command::Query(QueryChange::Create(Box::new(query)))),
        session::session(bytes, Duration::from_secs(10)).map(|it| Command::Session(SessionChange::Create(it))),
    ];
    commands.into_iter().flatten().collect()
}

/// A login with a token, and the settings that judge it.
pub struct JwtLogin<'a> {
    /// Configuration of the auth method, in JSON.
    pub config: &'a [u8],
    /// The keys that the issuer publishes.
    pub key_set: &'a [u8],
    pub token: &'a str,
    /// Selector of a binding rule.
    pub selector: &'a str,
    /// Template of the name that this rule binds.
    pub bind_name: &'a str,
    pub now: SystemTime,
}

impl JwtLogin<'_> {
    /// The name that is bound, if the token is accepted and the rule applies.
    pub fn bound_name(&self) -> Option<String> {
        let key_set = KeySet::parse(self.key_set).ok();
        let fields = serde_json::from_slice(self.config).ok()?;
        let config = JwtConfig::read(&fields).ok()?;
        let _ = config.key_server().map(|server| server.key_set_url(self.key_set));
        let claims = config.verify(key_set.as_ref(), self.token, self.now).ok()?;
        jwt::check_binding(&fields, self.bind_name, self.selector).ok()?;
        let applies = jwt::selector_matches(self.selector, &claims);
        let name = config.bind_name(self.bind_name, &claims);
        assert!(applies.is_ok() && name.is_ok(), "a rule that was accepted can be used: {applies:?}, {name:?}");
        name.ok().filter(|_| applies == Ok(true))
    }
}
