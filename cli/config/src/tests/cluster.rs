//! Settings of joining, gossip and autopilot.

use super::*;

#[test]
fn cluster_settings_apply() {
    let agent = load_valid("").agent;
    assert_eq!(
        (agent.lan.retry_join.interval, agent.wan.retry_join.interval),
        (Duration::from_secs(30), Duration::from_secs(30))
    );
    assert_eq!(
        (agent.lan.retry_join.max_attempts, agent.wan.retry_join.max_attempts, agent.wan.gossip.rejoin_after_leave),
        (0, 0, false)
    );
    assert_eq!(agent.lan.gossip.reconnect_timeout, Duration::from_hours(72));
    assert_eq!(agent.autopilot, usher_catalog::autopilot::AutopilotConfig::default());
    assert!(agent.encrypt.is_none() && !agent.disable_keyring_file && !agent.server);

    let config = load_valid(
        "start_join = [\"a\"] start_join_wan = [\"b\"] retry_join = [\"c\", \"provider=aliyun tag_key=x\", \"d:1\"] \
         retry_join_wan = [\"e\"] retry_interval = \"1s\" retry_interval_wan = \"0s\" retry_max = 3 retry_max_wan = -1 \
         rejoin_after_leave = true disable_coordinates = true reconnect_timeout = \"1h\" reconnect_timeout_wan = \"-1s\" disable_keyring_file = true \
         advertise_reconnect_timeout = \"10m\" \
         encrypt = \"AAAAAAAAAAAAAAAAAAAAAA==\" encrypt_verify_incoming = false raft_protocol = 2 \
         gossip_lan { suspicion_mult = 8 gossip_nodes = 0 } gossip_wan { probe_timeout = \"1s\" } \
         autopilot { cleanup_dead_servers = false last_contact_threshold = \"1s\" min_quorum = 3 }",
    );
    let agent = config.agent;
    assert_eq!(
        (agent.lan.retry_join.addresses.join(" "), agent.wan.retry_join.addresses.join(" ")),
        ("a c d:1".into(), "b e".into())
    );
    assert_eq!(
        (agent.lan.retry_join.interval, agent.wan.retry_join.interval),
        (Duration::from_secs(1), Duration::from_secs(30))
    );
    assert_eq!(
        (agent.lan.retry_join.max_attempts, agent.wan.retry_join.max_attempts, agent.wan.gossip.rejoin_after_leave),
        (3, 0, true)
    );
    let hours = |hours: u64| Duration::from_secs(hours * 3600);
    assert_eq!((agent.lan.gossip.reconnect_timeout, agent.wan.gossip.reconnect_timeout), (hours(1), hours(72)));
    assert_eq!(agent.advertise_reconnect_timeout, Some(hours(1) / 6));
    assert!(agent.encrypt.is_some() && agent.disable_keyring_file && agent.disable_coordinates);
    assert!(!agent.autopilot.cleanup_dead_servers && agent.autopilot.min_quorum == 3);
    assert_eq!(agent.autopilot.last_contact_threshold, Duration::from_secs(1));
    assert_eq!((agent.autopilot.max_trailing_logs, agent.autopilot.server_stabilization_time.as_secs()), (250, 10));
    let is_warned = |text: &str| config.warnings.iter().any(|warning| warning.0.contains(text));
    assert!(is_warned("retry_join: 'provider=aliyun' is not supported"), "{:?}", config.warnings);
    assert_eq!(
        (agent.wan.gossip.encryption_policy.verify_incoming, agent.wan.gossip.encryption_policy.verify_outgoing),
        (false, true)
    );
    assert_eq!(agent.lan.gossip.tuning, GossipTuning { suspicion_mult: NonZeroU8::new(8), ..GossipTuning::default() });
    assert_eq!(
        agent.wan.gossip.tuning,
        GossipTuning { probe_timeout: Some(Duration::from_secs(1)), ..GossipTuning::default() }
    );
    assert!(!is_warned("gossip"), "{:?}", config.warnings);
    let error = load_error("gossip_lan { probe_interval = \"1ms\" }");
    assert_eq!(error, "gossip_lan.probe_interval must be at least 10ms");
}
