//! Resolves tokens to permissions on one agent, for HTTP, DNS and RPC.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, OnceLock},
    time::{SystemTime, UNIX_EPOCH},
};

use arc_swap::{ArcSwap, Guard};
use tokio::sync::watch;
use usher_model::permission::{AccessLevel, AclRule, Permission, PermissionDenied, Resource};
use uuid::Uuid;

use super::{
    denial_log::{DenialLog, LoggedDenial},
    dns_clients::DnsClientMatcher,
    entry_point::EntryPoint,
};
use crate::{
    acl::{AclToken, Secret},
    rule_groups::SourcedRule,
    rules::{AccessDecision, CompiledRules, ReadClass, TokenRules},
    state::CatalogState,
    subscription::{SubscriptionKey, TokenLookup},
};

/// Access control settings of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclSettings {
    pub enabled: bool,
    /// Whether permissions without a matching rule are given.
    pub allow_by_default: bool,
    /// Whether missing permissions are refused. If not, they are only logged, except those for access control itself.
    pub enforce: bool,
    /// Whether listing keys needs a permission of its own (`list`).
    pub key_list_policy: bool,
    /// Behaviour while no server can be reached.
    pub down_policy: DownPolicy,
    pub datacenter: String,
    pub node: String,
}

impl AclSettings {
    /// Whether requests are refused unless a rule allows them.
    pub fn denies_by_default(&self) -> bool {
        self.enabled && self.enforce && !self.allow_by_default
    }
}

impl Default for AclSettings {
    fn default() -> Self {
        Self {
            enabled: false,
            allow_by_default: true,
            enforce: true,
            key_list_policy: false,
            down_policy: DownPolicy::default(),
            datacenter: String::new(),
            node: String::new(),
        }
    }
}

/// How a client agent treats tokens while no server can be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DownPolicy {
    /// Known permissions stay in effect.
    #[default]
    Extend,
    Deny,
    Allow,
}

impl DownPolicy {
    /// The value in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Extend => "extend-cache",
            Self::Deny => "deny",
            Self::Allow => "allow",
        }
    }
}

/// The agent's own tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentTokens {
    /// For requests and DNS queries without a token.
    pub default: Secret,
    /// For writing the agent's own node.
    pub agent: Secret,
    /// For operators who need this agent's API while no server can be reached.
    pub recovery: Secret,
    /// For replicating data from the primary datacenter.
    pub replication: Secret,
    /// For DNS, if not the default token.
    pub dns: Secret,
    /// For services and checks in configuration files that name no token.
    pub config_file_registration: Secret,
    /// For DNS queries of certain clients; the first match applies.
    pub dns_clients: Vec<(DnsClientMatcher, Secret)>,
    /// [Fingerprints](Secret::fingerprint) of tokens that a rotation has replaced. What was registered with them is written
    /// with the agent's own token.
    pub replaced: BTreeSet<String>,
}

impl AgentTokens {
    fn all(&self) -> [&Secret; 6] {
        let Self { default, agent, recovery, replication, dns, config_file_registration: registration, .. } = self;
        [default, agent, recovery, replication, dns, registration]
    }

    fn all_mut(&mut self) -> [&mut Secret; 6] {
        let Self { default, agent, recovery, replication, dns, config_file_registration: registration, .. } = self;
        [default, agent, recovery, replication, dns, registration]
    }

    /// The tokens that this agent answers reads with. Servers send it the data that any of them may read.
    pub fn tokens_for_reads(&self) -> impl Iterator<Item = &Secret> {
        let clients = self.dns_clients.iter().map(|(_, secret)| secret);
        [&self.default, &self.agent, &self.dns].into_iter().chain(clients).filter(|secret| !secret.is_empty())
    }

    pub fn is_replaced(&self, token: &Secret) -> bool {
        !self.replaced.is_empty() && self.replaced.contains(&token.fingerprint())
    }

    /// The token for DNS queries without a client-specific one.
    pub fn dns_token(&self) -> &Secret {
        if self.dns.is_empty() { &self.default } else { &self.dns }
    }

    /// The token for writing the agent's own node.
    pub fn agent_token(&self) -> &Secret {
        if self.agent.is_empty() { &self.default } else { &self.agent }
    }
}

/// The token's permissions are not held here: this subscription is needed first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeedsSubscription(pub SubscriptionKey);

/// Resolves the tokens of requests to this agent.
pub struct AclResolver {
    settings: AclSettings,
    agent_tokens: ArcSwap<AgentTokens>,
    token_changes: watch::Sender<()>,
    denials: DenialLog,
    recovery_rules: Arc<CompiledRules>,
    /// The token with which the host's administrator reads this agent, and its permissions.
    diagnosis: OnceLock<(Secret, Arc<CompiledRules>)>,
    /// Permissions of unknown tokens while `enforce` is off.
    unknown_token_rules: Arc<CompiledRules>,
}

impl Default for AclResolver {
    fn default() -> Self {
        Self::new(AclSettings::default(), AgentTokens::default())
    }
}

impl fmt::Debug for AclResolver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AclResolver").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl AclResolver {
    /// A resolver with these settings and tokens.
    pub fn new(settings: AclSettings, tokens: AgentTokens) -> Self {
        let recovery = vec![
            AclRule::exact(Resource::Agent, &settings.node, AccessLevel::Write),
            AclRule::all(Resource::Node, AccessLevel::Read),
        ];
        Self {
            recovery_rules: compile_built_in(recovery, "the agent's recovery token"),
            diagnosis: OnceLock::new(),
            unknown_token_rules: compile_built_in(Vec::new(), "an unknown token"),
            agent_tokens: ArcSwap::from_pointee(tokens),
            token_changes: watch::Sender::new(()),
            denials: DenialLog::default(),
            settings,
        }
    }

    /// Lets a secret read this agent and the services that it knows, without a server. Only the first one counts.
    pub fn accept_diagnosis_token(&self, secret: Secret) {
        let own = AclRule::exact(Resource::Agent, &self.settings.node, AccessLevel::Read);
        let known = [Resource::Node, Resource::Service, Resource::Query, Resource::Operator];
        let rules = known.map(|resource| AclRule::all(resource, AccessLevel::Read)).into_iter().chain([own]);
        self.diagnosis.get_or_init(|| (secret, compile_built_in(rules.collect(), "the agent's diagnosis token")));
    }

    pub fn diagnosis_token(&self) -> Option<&Secret> {
        self.diagnosis.get().map(|(secret, _)| secret)
    }

    /// The token with which a caller reads data of the datacenter. The diagnosis token is unknown there, and reads what DNS does.
    pub fn secret_for_reads(&self, secret: String) -> String {
        match self.diagnosis_token() {
            Some(own) if !secret.is_empty() && own.digest() == Secret::from(&*secret).digest() => {
                self.agent_tokens.load().dns_token().reveal().to_owned()
            }
            _ => secret,
        }
    }

    /// The access control settings.
    pub fn settings(&self) -> &AclSettings {
        &self.settings
    }

    /// The agent's own tokens.
    pub fn agent_tokens(&self) -> Guard<Arc<AgentTokens>> {
        self.agent_tokens.load()
    }

    /// Changes the agent's own tokens.
    pub fn update_agent_tokens(&self, change: impl Fn(&mut AgentTokens)) {
        self.agent_tokens.rcu(|tokens| {
            let mut tokens = AgentTokens::clone(tokens);
            change(&mut tokens);
            tokens
        });
        self.token_changes.send_replace(());
    }

    /// Applies the difference between two configurations. Tokens set at runtime stay where the configurations agree.
    pub fn reload_agent_tokens(&self, before: &AgentTokens, after: &AgentTokens) {
        if before == after {
            return;
        }
        self.update_agent_tokens(|tokens| {
            tokens.dns_clients.clone_from(&after.dns_clients);
            let [before, after] = [before, after].map(AgentTokens::all);
            for ((tokens, before), after) in tokens.all_mut().into_iter().zip(before).zip(after) {
                if before != after {
                    tokens.clone_from(after);
                }
            }
        });
    }

    /// Signals each later change of the agent's own tokens.
    pub fn watch_agent_tokens(&self) -> watch::Receiver<()> {
        self.token_changes.subscribe()
    }

    /// Whether the agent holds the data that a secret may read: that of its own tokens, of the anonymous token and of
    /// requests without a token. Always true without access control.
    pub fn is_agent_token(&self, secret: &Secret) -> bool {
        let tokens = self.agent_tokens.load();
        !self.settings.enabled
            || ["", AclToken::ANONYMOUS_SECRET].contains(&secret.reveal())
            || tokens.tokens_for_reads().any(|token| token == secret)
    }

    /// Requests that were allowed only because `enforce` is off, the most frequent first.
    pub fn denials(&self) -> Vec<LoggedDenial> {
        self.denials.list()
    }

    /// Compiles a token's rules for this agent.
    fn compile_rules(&self, token_rules: Arc<TokenRules>) -> CompiledRules {
        let default = if self.settings.allow_by_default { AccessLevel::Write } else { AccessLevel::Deny };
        CompiledRules::new(token_rules, &self.settings.datacenter, default)
    }

    /// The effective token: the request's, else the agent's DNS or default token. RPC callers get none.
    fn effective_secret(&self, secret: &str, entry_point: EntryPoint) -> Secret {
        let tokens = self.agent_tokens.load();
        match (secret.is_empty(), entry_point) {
            (false, _) => Secret::new(secret),
            (true, EntryPoint::Rpc) => Secret::default(),
            (true, EntryPoint::Dns) => tokens.dns_token().clone(),
            (true, EntryPoint::Http | EntryPoint::AgentHttp) => tokens.default.clone(),
        }
    }

    /// Looks up a secret. An empty one stands for the anonymous token.
    fn token_status(
        &self,
        state: &CatalogState,
        secret: &Secret,
        entry_point: EntryPoint,
    ) -> Result<TokenStatus, NeedsSubscription> {
        if !self.settings.enabled {
            return Ok(TokenStatus::Unrestricted);
        }
        let tokens = self.agent_tokens.load();
        let secret = if secret.is_empty() { Secret::from(AclToken::ANONYMOUS_SECRET) } else { secret.clone() };
        if entry_point == EntryPoint::AgentHttp
            && !tokens.recovery.is_empty()
            && tokens.recovery.digest() == secret.digest()
        {
            return Ok(TokenStatus::Known(self.recovery_rules.clone()));
        }
        if entry_point == EntryPoint::AgentHttp
            && let Some((own, rules)) = self.diagnosis.get()
            && own.digest() == secret.digest()
        {
            return Ok(TokenStatus::Known(rules.clone()));
        }
        match state.lookup_token(&secret, |token_rules| self.compile_rules(token_rules)) {
            TokenLookup::Rules(rules) if has_expired(&rules) => {
                Ok(TokenStatus::Unknown(PermissionDenied::token_not_found()))
            }
            TokenLookup::Rules(rules) => Ok(TokenStatus::Known(rules)),
            // Until access control is bootstrapped there is no anonymous token, and the default policy alone applies.
            TokenLookup::NotFound if secret.reveal() == AclToken::ANONYMOUS_SECRET => {
                Ok(TokenStatus::Known(self.anonymous_rules()))
            }
            TokenLookup::NotFound => Ok(TokenStatus::Unknown(PermissionDenied::token_not_found())),
            TokenLookup::NeedsSubscription(key) => Err(NeedsSubscription(key)),
        }
    }

    /// Looks up a secret for data of a datacenter, in which other rules may apply.
    fn token_status_in(
        &self,
        datacenter: &str,
        state: &CatalogState,
        secret: &Secret,
        entry_point: EntryPoint,
    ) -> Result<TokenStatus, NeedsSubscription> {
        Ok(match self.token_status(state, secret, entry_point)? {
            TokenStatus::Known(rules) => TokenStatus::Known(rules.in_datacenter(datacenter)),
            other => other,
        })
    }

    fn anonymous_rules(&self) -> Arc<CompiledRules> {
        let token_rules = TokenRules { accessor: AclToken::ANONYMOUS, ..TokenRules::default() };
        Arc::new(self.compile_rules(Arc::new(token_rules)))
    }

    /// Resolves a secret against the catalog. The error is the subscription that is needed to know its permissions.
    pub fn resolve_token(
        self: &Arc<Self>,
        state: &CatalogState,
        secret: &str,
        entry_point: EntryPoint,
    ) -> Result<Authorizer, NeedsSubscription> {
        let secret = self.effective_secret(secret, entry_point);
        let status = self.token_status(state, &secret, entry_point)?;
        Ok(Authorizer::new(self, None, secret, entry_point, status))
    }

    /// Resolves a secret while no server can be reached, by the down policy.
    pub fn resolve_token_offline(self: &Arc<Self>, secret: &str, entry_point: EntryPoint) -> Authorizer {
        let status = match (self.settings.enabled, self.settings.down_policy) {
            (false, _) | (true, DownPolicy::Allow) => TokenStatus::Unrestricted,
            (true, DownPolicy::Deny | DownPolicy::Extend) => {
                TokenStatus::Unknown(PermissionDenied::with_reason("no server is reachable to resolve the token"))
            }
        };
        let secret = self.effective_secret(secret, entry_point);
        Authorizer::new(self, None, secret, entry_point, status)
    }

    /// Resolves a secret on a server that waits for its first leader, which will create the token `initial`. Until then
    /// that token may read this agent and the nodes, so that the operator sees what the server waits for.
    pub fn resolve_token_before_first_leader(
        self: &Arc<Self>,
        secret: &str,
        entry_point: EntryPoint,
        initial: &Secret,
    ) -> Authorizer {
        let given = Secret::new(secret);
        let is_initial = entry_point == EntryPoint::AgentHttp && given.digest() == initial.digest();
        if !is_initial || self.settings.down_policy == DownPolicy::Allow {
            return self.resolve_token_offline(secret, entry_point);
        }
        let rules = vec![
            AclRule::exact(Resource::Agent, &self.settings.node, AccessLevel::Read),
            AclRule::all(Resource::Node, AccessLevel::Read),
        ];
        let status =
            TokenStatus::Known(compile_built_in(rules, "the initial token, until the cluster has its first leader,"));
        Authorizer::new(self, None, given, entry_point, status)
    }
}

/// Compiles the rules of a token that is not in the catalog.
fn compile_built_in(rules: Vec<AclRule>, description: &str) -> Arc<CompiledRules> {
    let sourced = |rule| SourcedRule { rule, source: description.to_owned(), datacenters: Vec::new() };
    let rules = rules.into_iter().map(sourced).collect();
    let token_rules = TokenRules { description: description.to_owned(), rules, ..TokenRules::default() };
    Arc::new(CompiledRules::new(Arc::new(token_rules), "", AccessLevel::Deny))
}

fn has_expired(rules: &CompiledRules) -> bool {
    rules.token_rules().until.is_some_and(|until| until <= unix_millis())
}

fn unix_millis() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Result of a token lookup.
#[derive(Clone, Debug)]
enum TokenStatus {
    /// Access control is off, or the down policy allows everything.
    Unrestricted,
    /// The token has these permissions.
    Known(Arc<CompiledRules>),
    /// The token is unknown, and this is the refusal.
    Unknown(PermissionDenied),
}

impl TokenStatus {
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Unrestricted, Self::Unrestricted) => true,
            (Self::Known(one), Self::Known(other)) => Arc::ptr_eq(one, other),
            (Self::Unknown(one), Self::Unknown(other)) => one == other,
            _ => false,
        }
    }
}

/// Authorizes requests with one token. Clones share the token and its permissions.
#[derive(Clone)]
pub struct Authorizer(Arc<Inner>);

struct Inner {
    resolver: Arc<AclResolver>,
    /// The datacenter whose data is read or written; `None` for that of the agent.
    remote_datacenter: Option<Box<str>>,
    secret: Secret,
    entry_point: EntryPoint,
    first_status: TokenStatus,
    /// Replaces the first one once that has changed, which few requests see. An `ArcSwap` is slow to drop.
    later_status: OnceLock<ArcSwap<TokenStatus>>,
}

impl fmt::Debug for Authorizer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Authorizer")
            .field("secret", &self.0.secret)
            .field("entry_point", &self.0.entry_point)
            .finish()
    }
}

impl Authorizer {
    fn new(
        resolver: &Arc<AclResolver>,
        remote_datacenter: Option<&str>,
        secret: Secret,
        entry_point: EntryPoint,
        first_status: TokenStatus,
    ) -> Self {
        let (resolver, remote_datacenter) = (resolver.clone(), remote_datacenter.map(Box::from));
        let later_status = OnceLock::new();
        Self(Arc::new(Inner { resolver, remote_datacenter, secret, entry_point, first_status, later_status }))
    }

    fn with_status<T>(&self, read: impl FnOnce(&TokenStatus) -> T) -> T {
        match self.0.later_status.get() {
            Some(later) => read(&later.load()),
            None => read(&self.0.first_status),
        }
    }

    fn datacenter(&self) -> &str {
        self.0.remote_datacenter.as_deref().unwrap_or(&self.0.resolver.settings.datacenter)
    }

    /// Allows everything, for operations of the agent itself.
    pub fn allow_all() -> Self {
        Self::new(&Arc::default(), None, Secret::default(), EntryPoint::Rpc, TokenStatus::Unrestricted)
    }

    /// Authorizes the same request for data of another datacenter that is held here. Rules may be for certain datacenters
    /// only, and a local token is valid in its own one alone: in others it counts as none.
    ///
    /// `state` is the catalog of this datacenter, which has the tokens. The error is the subscription that is needed to know
    /// the permissions. Rules are compiled once for each datacenter.
    pub fn in_datacenter(&self, datacenter: &str, state: &CatalogState) -> Result<Self, NeedsSubscription> {
        let Inner { resolver, entry_point, .. } = &*self.0;
        if self.datacenter().eq_ignore_ascii_case(datacenter) {
            return Ok(self.clone());
        }
        let secret = Secret::from(self.secret_for_remote_datacenter());
        let status = match self.with_status(TokenStatus::clone) {
            TokenStatus::Known(_) => resolver.token_status_in(datacenter, state, &secret, *entry_point)?,
            other => other,
        };
        Ok(Self::new(resolver, Some(datacenter), secret, *entry_point, status))
    }

    /// Access control settings of the agent that resolved the token.
    pub fn settings(&self) -> &AclSettings {
        &self.0.resolver.settings
    }

    /// The subscription that holds the token's permissions.
    pub fn subscription_key(&self) -> SubscriptionKey {
        SubscriptionKey::Rights(self.0.secret.clone())
    }

    /// The effective secret, to be passed on with forwarded requests; empty if there is none.
    pub fn secret(&self) -> &str {
        self.0.secret.reveal()
    }

    /// The same for a request that only reads.
    pub fn secret_for_reads(&self) -> String {
        self.0.resolver.secret_for_reads(self.secret().to_owned())
    }

    /// Whether the token is one of this agent alone, whose permissions no server decides.
    pub fn is_diagnosis_token(&self) -> bool {
        self.0.entry_point == EntryPoint::AgentHttp && self.0.resolver.diagnosis_token() == Some(&self.0.secret)
    }

    /// The secret for requests to another datacenter; empty for a local token, which is not valid there.
    pub fn secret_for_remote_datacenter(&self) -> &str {
        let is_local = self.compiled_rules().is_some_and(|rules| rules.token_rules().local);
        if is_local { "" } else { self.secret() }
    }

    /// Resolves the token again, for requests that waited long. Keeps the old result if the permissions are not held here.
    pub fn refresh(&self, state: &CatalogState) {
        let Inner { resolver, secret, entry_point, first_status, later_status, .. } = &*self.0;
        if let Ok(current) = resolver.token_status_in(self.datacenter(), state, secret, *entry_point)
            && !self.with_status(|status| status.is_same(&current))
        {
            later_status.get_or_init(|| ArcSwap::from_pointee(first_status.clone())).store(Arc::new(current));
        }
    }

    /// Whether the token has expired since it was resolved.
    pub fn has_expired(&self) -> bool {
        self.compiled_rules().is_some_and(|rules| has_expired(&rules))
    }

    /// Passes if the token exists, or if `enforce` is off.
    pub fn require_known_token(&self) -> Result<(), PermissionDenied> {
        self.with_status(|status| match status {
            TokenStatus::Unknown(denied) if self.0.resolver.settings.enforce => Err(denied.clone()),
            _ => Ok(()),
        })
    }

    /// The token's permissions; `None` without access control or for an unknown token.
    pub fn compiled_rules(&self) -> Option<Arc<CompiledRules>> {
        self.with_status(|status| match status {
            TokenStatus::Known(rules) => Some(rules.clone()),
            _ => None,
        })
    }

    /// Whether the token reads every instance that the service may have, on whichever node.
    pub fn may_read_whole_service(&self, name: &str) -> bool {
        let allows = |rules: Arc<CompiledRules>| {
            rules.may_read_all_nodes() && rules.allows(&Permission::read(Resource::Service, name))
        };
        self.read_class() == ReadClass::Everything || self.compiled_rules().is_some_and(allows)
    }

    /// The class of the callers that read the same nodes and services.
    pub fn read_class(&self) -> ReadClass {
        self.with_status(|status| match status {
            TokenStatus::Unrestricted => ReadClass::Everything,
            TokenStatus::Known(rules) => rules.read_class(),
            TokenStatus::Unknown(_) => ReadClass::UnknownToken,
        })
    }

    /// The class of the callers that have the same permissions for these resources.
    pub fn class_for(&self, resources: &[Resource]) -> ReadClass {
        self.compiled_rules().map_or_else(|| self.read_class(), |rules| rules.class_for(resources))
    }

    /// The class of the callers that read the same keys with this prefix.
    pub fn key_class(&self, prefix: &str) -> ReadClass {
        self.compiled_rules().map_or_else(|| self.read_class(), |rules| rules.key_class(prefix))
    }

    /// The token's public id.
    pub fn accessor(&self) -> Option<Uuid> {
        self.compiled_rules().map(|rules| rules.token_rules().accessor)
    }

    /// Whether the permission is given.
    pub fn may(&self, permission: &Permission<'_>) -> bool {
        self.with_status(|status| self.is_allowed(status, permission))
    }

    /// Passes if the permission is given.
    pub fn require(&self, permission: &Permission<'_>) -> Result<(), PermissionDenied> {
        self.with_status(|status| match (status, self.is_allowed(status, permission)) {
            (TokenStatus::Unrestricted, _) | (_, true) => Ok(()),
            (TokenStatus::Known(rules), false) => Err(missing_permission(rules.token_rules(), permission)),
            (TokenStatus::Unknown(denied), false) => Err(denied.clone()),
        })
    }

    fn is_allowed(&self, status: &TokenStatus, permission: &Permission<'_>) -> bool {
        let resolver = &self.0.resolver;
        let is_enforced = resolver.settings.enforce || permission.resource == Resource::Acl;
        let rules = match status {
            TokenStatus::Unrestricted => return true,
            TokenStatus::Known(rules) => rules,
            TokenStatus::Unknown(_) if is_enforced => return false,
            TokenStatus::Unknown(_) => &resolver.unknown_token_rules,
        };
        if rules.allows(permission) {
            return true;
        }
        if !is_enforced {
            resolver.denials.record(rules.token_rules(), permission, self.0.entry_point);
        }
        !is_enforced
    }

    /// Whether the permission is given, and why.
    pub fn explain(&self, permission: &Permission<'_>) -> AccessDecision {
        match self.compiled_rules() {
            Some(rules) => rules.explain(permission),
            None => AccessDecision { allowed: self.may(permission), rule: None, sources: Vec::new() },
        }
    }

    /// Whether the permissions may differ between the keys with this prefix.
    pub fn has_key_rules_below(&self, prefix: &str) -> bool {
        self.compiled_rules().is_some_and(|rules| rules.has_key_rules_below(prefix))
    }

    /// Whether listing keys needs a permission of its own.
    pub fn has_key_list_policy(&self) -> bool {
        let settings = &self.0.resolver.settings;
        settings.enabled && settings.key_list_policy
    }
}

fn missing_permission(token_rules: &TokenRules, permission: &Permission<'_>) -> PermissionDenied {
    PermissionDenied::with_reason(&match token_rules.accessor {
        AclToken::ANONYMOUS => format!("{} lacks permission {permission}", PermissionDenied::ANONYMOUS_CALLER),
        // A token that is not in the catalog.
        accessor if accessor.is_nil() => format!("{} lacks permission {permission}", token_rules.description),
        accessor => format!("token with AccessorID '{accessor}' lacks permission {permission}"),
    })
}
