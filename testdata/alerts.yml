# What docs/monitoring/alerts.yml is to say of these series; run by `promtool test rules`.
rule_files: [../docs/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: all is well
    interval: 1m
    input_series:
      - { series: 'up{job="usher", instance="a"}', values: "1x30" }
      - { series: 'consul_server_isLeader{job="usher", instance="a"}', values: "1x30" }
      - { series: 'consul_server_isLeader{job="usher", instance="b"}', values: "0x30" }
      - { series: 'consul_autopilot_failure_tolerance{instance="a"}', values: "1x30" }
      - { series: 'consul_members_servers{instance="a"}', values: "3x30" }
      - { series: 'consul_raft_state_leader{instance="a"}', values: "1x30" }
      - { series: 'consul_raft_commitTime{instance="a", quantile="0.99"}', values: "12x30" }
      - { series: 'consul_data_dir_free_bytes{instance="a"}', values: "9e9x30" }
      - { series: 'consul_agent_tls_cert_expiry{instance="a"}', values: "9e6x30" }
      - { series: 'consul_dns_replies{instance="a", rcode="noerror"}', values: "0+600x30" }
      - { series: 'consul_dns_replies{instance="a", rcode="servfail"}', values: "0+1x30" }
      - { series: 'consul_dns_overloaded{instance="a"}', values: "7x30" }
      - { series: 'consul_usher_members_other_clusters{instance="a"}', values: "0x30" }
      - { series: 'consul_usher_services_down{instance="a"}', values: "0x30" }
      - { series: 'consul_usher_agent_without_server{instance="a"}', values: "0x30" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: [] }
  - name: nothing is
    interval: 1m
    input_series:
      - { series: 'up{job="usher", instance="a"}', values: "0x30" }
      - { series: 'consul_server_isLeader{job="usher", instance="a"}', values: "0x30" }
      - { series: 'consul_autopilot_failure_tolerance{instance="a"}', values: "0x30" }
      - { series: 'consul_members_servers{instance="a"}', values: "2x30" }
      - { series: 'consul_raft_state_leader{instance="a"}', values: "0+1x30" }
      - { series: 'consul_raft_commitTime{instance="a", quantile="0.99"}', values: "900x30" }
      - { series: 'consul_data_dir_free_bytes{instance="a"}', values: "1e8x30" }
      - { series: 'consul_agent_tls_cert_expiry{instance="a"}', values: "9e5x30" }
      - { series: 'consul_dns_replies{instance="a", rcode="noerror"}', values: "0+600x30" }
      - { series: 'consul_dns_replies{instance="a", rcode="servfail"}', values: "0+60x30" }
      - { series: 'consul_dns_overloaded{instance="a"}', values: "0+5x30" }
      - { series: 'consul_usher_members_other_clusters{instance="a"}', values: "1x30" }
      - { series: 'consul_usher_members_held_back{instance="a"}', values: "6x30" }
      - { series: 'consul_usher_members_cut_off{instance="a"}', values: "1x30" }
      - { series: 'consul_usher_services_down{instance="a"}', values: "2x30" }
      - { series: 'consul_usher_agent_without_server{instance="b"}', values: "1x30" }
      - { series: 'consul_usher_condition{instance="b", kind="disk-full"}', values: "1x30" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="UsherAgentDown"}', value: 1 }
          - { labels: '{alertname="UsherNoLeader"}', value: 1 }
          - { labels: '{alertname="UsherNoServerMayFail"}', value: 1 }
          - { labels: '{alertname="UsherLeaderChangesOften"}', value: 1 }
          - { labels: '{alertname="UsherWritesAreSlow"}', value: 1 }
          - { labels: '{alertname="UsherDiskIsFillingUp"}', value: 1 }
          - { labels: '{alertname="UsherCertificateEnds"}', value: 1 }
          - { labels: '{alertname="UsherAgentHasNoServer"}', value: 1 }
          - { labels: '{alertname="UsherAgentHasCondition"}', value: 1 }
          - { labels: '{alertname="UsherServiceIsDown"}', value: 1 }
          - { labels: '{alertname="UsherNamesFail"}', value: 1 }
          - { labels: '{alertname="UsherNamesAreDropped"}', value: 1 }
          - { labels: '{alertname="UsherLeaderHoldsBack"}', value: 1 }
          - { labels: '{alertname="UsherHostsReachNoServer"}', value: 1 }
          - { labels: '{alertname="UsherTwoClustersMet"}', value: 1 }
  - name: each service that is down has one alert, however many servers report it
    interval: 1m
    input_series:
      - { series: 'consul_usher_services_down{instance="a"}', values: "1x5" }
      - { series: 'consul_usher_service_down{instance="a", service="web"}', values: "1x5" }
      - { series: 'consul_usher_service_down{instance="b", service="web"}', values: "1x5" }
    alert_rule_test:
      - alertname: UsherServiceIsDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, service: web }
            exp_annotations:
              summary: web has no healthy instance
              action: usher status gives the cause, and usher dns history NAME the clients that are hit
  - name: a server dies and leaves the targets, and later the last one does
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{job="usher", instance="a"}', values: "1x9 stale" }
      - { series: 'consul_server_isLeader{job="usher", instance="b"}', values: "0 stale" }
      - { series: 'consul_usher_problem_critical{instance="a", kind="failed-servers"}', values: "_ 1x8 stale" }
    promql_expr_test:
      - expr: 'count by (alertname, kind) (ALERTS{alertstate="firing"})'
        eval_time: 4m
        exp_samples: [{ labels: '{alertname="UsherHasCriticalProblem", kind="failed-servers"}', value: 1 }]
      - expr: 'count by (alertname, kind) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{ labels: '{alertname="UsherServersAreGone"}', value: 1 }]
  - name: a second server dies while the first is still gone
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{job="usher", instance="a"}', values: "1x9" }
      - { series: 'consul_usher_problem_critical{instance="a", kind="failed-hosts"}', values: "1x9" }
      - { series: 'consul_usher_problem_critical{instance="a", kind="failed-servers"}', values: "1x9" }
      - { series: 'consul_usher_node_critical{instance="a", kind="failed-servers", node="b"}', values: "1x9" }
      - { series: 'consul_usher_node_critical{instance="a", kind="failed-servers", node="c"}', values: "_x4 1x5" }
    promql_expr_test:
      - expr: 'count by (node) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples: [{ labels: '{node="b"}', value: 1 }, { labels: '{node="c"}', value: 1 }]
