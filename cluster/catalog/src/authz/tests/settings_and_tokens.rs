//! The effect of an agent's settings and of its own tokens.

use super::*;

fn tokens() -> AgentTokens {
    AgentTokens {
        default: "default".into(),
        agent: "agent".into(),
        recovery: "recovery".into(),
        replication: "replication".into(),
        dns_clients: vec![("key:k".parse().unwrap(), "client".into())],
        ..AgentTokens::default()
    }
}

#[test]
fn a_request_without_a_token_is_denied_only_by_an_enforced_default() {
    let changes: [fn(&mut AclSettings); 4] =
        [|_| (), |it| it.enabled = false, |it| it.enforce = false, |it| it.allow_by_default = true];
    for (change, is_denied) in changes.into_iter().zip([true, false, false, false]) {
        let resolver = resolver_with(change, AgentTokens::default());
        // Before the bootstrap there is no anonymous token.
        let anonymous = resolver.resolve_token(&CatalogState::default(), "", EntryPoint::AgentHttp).unwrap();
        assert_eq!(anonymous.settings().denies_by_default(), is_denied);
        assert_eq!(anonymous.may(&Permission::read(Resource::Node, "n")), !is_denied);
        assert_eq!(anonymous.accessor(), resolver.settings().enabled.then_some(AclToken::ANONYMOUS));
    }
}

#[test]
fn without_servers_the_down_policy_decides() {
    for (enabled, down_policy, name, is_allowed) in [
        (true, DownPolicy::Extend, "extend-cache", false),
        (true, DownPolicy::Deny, "deny", false),
        (true, DownPolicy::Allow, "allow", true),
        (false, DownPolicy::Deny, "deny", true),
    ] {
        let resolver = resolver_with(|it| (it.enabled, it.down_policy) = (enabled, down_policy), tokens());
        let authorizer = resolver.resolve_token_offline("any", EntryPoint::Http);
        assert_eq!(authorizer.may(&Permission::write(Resource::Key, "k")), is_allowed, "{name}");
        assert_eq!(down_policy.as_str(), name);
    }
}

#[test]
fn before_the_first_leader_only_the_initial_token_reads_the_agent() {
    let initial = Secret::from("first");
    let resolve = |down_policy, secret, entry_point| {
        let resolver = resolver_with(|it| it.down_policy = down_policy, tokens());
        resolver.resolve_token_before_first_leader(secret, entry_point, &initial)
    };
    let nodes = Permission::read(Resource::Node, "n");
    let operator = resolve(DownPolicy::Extend, "first", EntryPoint::AgentHttp);
    let own_node = &operator.settings().node;
    assert!(operator.may(&nodes) && operator.may(&Permission::read(Resource::Agent, own_node)));
    assert!(!operator.may(&Permission::write(Resource::Agent, own_node)));
    for (secret, entry_point) in
        [("other", EntryPoint::AgentHttp), ("", EntryPoint::AgentHttp), ("first", EntryPoint::Rpc)]
    {
        assert!(!resolve(DownPolicy::Extend, secret, entry_point).may(&nodes), "{secret:?} by {entry_point:?}");
    }
    assert!(resolve(DownPolicy::Allow, "first", EntryPoint::AgentHttp).may(&Permission::write(Resource::Key, "k")));
}

#[test]
fn without_enforcement_an_unknown_token_may_do_all_but_access_control() {
    let resolver = resolver(false);
    let unknown = resolver.resolve_token(&state(), "unknown", EntryPoint::Http).unwrap();
    assert_eq!(unknown.require_known_token(), Ok(()));
    assert!(unknown.may(&Permission::write(Resource::Key, "k")));
    assert_eq!(unknown.require(&Permission::read(Resource::Acl, "")).unwrap_err().to_string(), "ACL not found");
    assert!(format!("{:?}", resolver.denials()).contains("an unknown token"));
}

#[test]
fn a_token_ends_when_it_expires_or_is_deleted() {
    let mut state = state();
    for (number, until, is_known) in [(20, 1_000, false), (21, u64::MAX, true)] {
        let secret = Secret::new(number.to_string());
        let token = AclToken { accessor: Uuid::from_u128(number), secret, until: Some(until), ..AclToken::default() };
        state.apply(10, Command::Access(AclChange::CreateToken(Box::new(token))), &mut ChangeSet::default()).unwrap();
        let authorizer = resolver(true).resolve_token(&state, &number.to_string(), EntryPoint::Http).unwrap();
        assert_eq!(authorizer.require_known_token().is_ok(), is_known);
    }
    let waiting = authorizer_with(&mut state, &["key a/b read"]);
    assert_eq!(["a/", "b/"].map(|prefix| waiting.has_key_rules_below(prefix)), [true, false]);
    waiting.refresh(&super::state());
    assert!(waiting.require_known_token().is_err());
}

#[test]
fn the_default_token_stands_in_except_between_agents() {
    let secrets = |tokens: AgentTokens| {
        let resolver = resolver_with(|_| (), tokens);
        [EntryPoint::Http, EntryPoint::Dns, EntryPoint::Rpc]
            .map(|entry_point| resolver.resolve_token_offline("", entry_point).secret().to_owned())
    };
    assert_eq!(secrets(tokens()), ["default", "default", ""]);
    assert_eq!(secrets(AgentTokens { dns: "dns".into(), ..tokens() }), ["default", "dns", ""]);
    assert_eq!(tokens().agent_token().reveal(), "agent");
    assert_eq!(AgentTokens { agent: Secret::default(), ..tokens() }.agent_token().reveal(), "default");
}

#[test]
fn the_cache_serves_only_the_tokens_for_which_it_is_filled() {
    assert_eq!(Vec::from_iter(tokens().tokens_for_reads().map(Secret::reveal)), ["default", "agent", "client"]);
    let resolver = resolver_with(|_| (), tokens());
    for (secret, is_served) in [("", true), ("client", true), ("replication", false), ("other", false)] {
        assert_eq!(resolver.is_agent_token(&secret.into()), is_served, "{secret}");
    }
    assert!(AclResolver::default().is_agent_token(&"other".into()));
}

#[test]
fn a_reload_keeps_tokens_that_were_set_at_runtime() {
    let resolver = resolver_with(|_| (), tokens());
    resolver.update_agent_tokens(|tokens| tokens.agent = "runtime".into());
    let changes = resolver.watch_agent_tokens();
    resolver.reload_agent_tokens(&tokens(), &tokens());
    assert!(!changes.has_changed().unwrap());
    let reloaded = AgentTokens { default: "new".into(), dns_clients: Vec::new(), ..tokens() };
    resolver.reload_agent_tokens(&tokens(), &reloaded);
    assert!(changes.has_changed().unwrap());
    assert_eq!(**resolver.agent_tokens(), AgentTokens { agent: "runtime".into(), ..reloaded });
}

#[test]
fn only_a_token_with_a_listed_fingerprint_is_replaced() {
    let tokens = AgentTokens { replaced: [Secret::from("old").fingerprint()].into(), ..tokens() };
    assert_eq!(["old", "other"].map(|secret| tokens.is_replaced(&secret.into())), [true, false]);
}
