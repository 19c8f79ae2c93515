# Alert rules for Prometheus. They expect a job "usher" that reads /v1/agent/metrics?format=prometheus of every server: see
# docs/production.md.
groups:
  - name: usher
    rules:
      - alert: UsherAgentDown
        expr: up{job="usher"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} does not answer"
          action: "Read its log. For a server, check the quorum with usher operator autopilot state"
      # Discovery by DNS drops dead servers, so that no target is left to be down.
      - alert: UsherServersAreGone
        expr: absent(consul_server_isLeader{job="usher"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus reaches no server"
          action: "Check the servers, and the targets of the job. See docs/outages.md#no-server-is-reachable"
      # All that usher status calls critical, except for the kinds that other rules report in more detail. Each node has
      # an alert of its own if the token of the job may read it.
      - alert: UsherHasCriticalProblem
        expr: >-
          (max by (kind, node) (consul_usher_node_critical) or on (kind) max by (kind) (consul_usher_problem_critical))
          unless on (kind) consul_usher_problem_critical{
            kind=~"held-back|no-healthy-instance|fails-open|failing-checks|failed-hosts|unusable-address"}
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "usher status reports {{ $labels.kind }}{{ with $labels.node }}: {{ . }}{{ end }}"
          action: "usher status gives the hosts, the cause and the next step. See docs/troubleshooting.md"
      - alert: UsherNoLeader
        expr: sum(consul_server_isLeader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The cluster has no leader: writes fail, and DNS answers may be stale"
          action: "Start servers until there is a quorum. If they are lost for good, see docs/recovery.md#recover-from-quorum-loss-with-peersjson"
      - alert: UsherNoServerMayFail
        expr: max(consul_autopilot_failure_tolerance) < 1 and max(consul_members_servers) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The next server failure loses the quorum"
          action: "usher operator autopilot state names the server that is not healthy"
      - alert: UsherLeaderChangesOften
        expr: sum(increase(consul_raft_state_leader[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "The leader changes frequently"
          action: "Look for a slow disk or CPU saturation on the servers, and for packet loss between them"
      - alert: UsherWritesAreSlow
        expr: consul_raft_commitTime{quantile="0.99"} > 500
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Writes take {{ $value }} ms on the leader, {{ $labels.instance }}"
          action: "Check the disk latency of the servers"
      - alert: UsherDiskIsFillingUp
        expr: consul_data_dir_free_bytes < 5e8
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize1024 }}B are left for the data directory of {{ $labels.instance }}"
          action: "Free some space. With a full disk, registrations at this agent fail"
      - alert: UsherCertificateEnds
        expr: consul_agent_tls_cert_expiry < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Replace its file, and the agent reloads it. See docs/tls.md#renew-a-certificate"
      - alert: UsherNamesFail
        expr: >-
          sum by (instance) (rate(consul_dns_replies{rcode="servfail"}[5m]))
          > 0.01 * sum by (instance) (rate(consul_dns_replies[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} answers more than one query in a hundred with SERVFAIL"
          action: "usher dns explain NAME gives the reason. Check the recursors"
      - alert: UsherNamesAreDropped
        expr: rate(consul_dns_overloaded[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gets more queries than it can answer"
          action: "Let clients cache answers (dns_config.service_ttl), or ask the agents of their own hosts"
      - alert: UsherLeaderHoldsBack
        expr: consul_usher_members_held_back > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} hosts are unreachable from the leader, {{ $labels.instance }}, and stay in DNS"
          action: "Check the network of the servers. See docs/outages.md#network-partition-between-servers-and-hosts"
      - alert: UsherHostsReachNoServer
        expr: consul_usher_members_cut_off > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} client agents gossip, but reach no server"
          action: "usher status names them, and their logs the reason. Check the firewall and TLS of port 8300"
      - alert: UsherAgentHasNoServer
        expr: consul_usher_agent_without_server > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} reaches no server: it answers from its cache"
          action: "usher status on that host gives the reason. Check retry_join, and the firewall and TLS of port 8300"
      - alert: UsherBackupsFail
        expr: consul_usher_condition{kind="backup-failing"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The server at {{ $labels.instance }} cannot write its backups"
          action: "usher status on that host gives the reason. Free space on the disk of its data directory"
      - alert: UsherAgentHasCondition
        expr: consul_usher_condition{kind!="backup-failing"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} reports {{ $labels.kind }}"
          action: "usher status on that host gives the details"
      # Services are named if the token of the job may read them. Otherwise there is one alert for all.
      - alert: UsherServiceIsDown
        expr: max by (service) (consul_usher_service_down) > 0 or on () max(consul_usher_services_down) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ or $labels.service "A service" }} has no healthy instance'
          action: "usher status gives the cause, and usher dns history NAME the clients that are hit"
      - alert: UsherTwoClustersMet
        expr: max(consul_usher_members_other_clusters) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Agents of another cluster are in the same pool"
          action: "See docs/recovery.md#two-clusters-share-a-gossip-pool"
