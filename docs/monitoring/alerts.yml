# Alert rules for Prometheus. They expect a job "usher" that reads /v1/agent/metrics?format=prometheus of every agent: see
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
          action: "Look at its log. On a server: do the others still have a majority (usher operator autopilot state)?"
      # Discovery by DNS drops dead servers, so that no target is left to be down.
      - alert: UsherServersAreGone
        expr: absent(consul_server_isLeader{job="usher"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus reaches no server"
          action: "Check the servers, and the targets of the job. See docs/outages.md#no-server-is-reachable"
      # All that usher status calls critical, except for two kinds that other rules report in more detail.
      - alert: UsherHasCriticalProblem
        expr: max by (kind) (consul_usher_problem_critical{kind!~"held-back|no-healthy-instance"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "usher status reports {{ $labels.kind }}"
          action: "usher status gives the hosts, the cause and the next step. See docs/troubleshooting.md"
      - alert: UsherNoLeader
        expr: sum(consul_server_isLeader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No server leads: names are answered as they were last known, nothing can be changed"
          action: "Start servers until there is a quorum. If they are lost for good, see docs/recovery.md#recover-from-quorum-loss-with-peersjson"
      - alert: UsherNoServerMayFail
        expr: max(consul_autopilot_failure_tolerance) < 1 and max(consul_members_servers) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "If one more server fails nothing can be changed any more"
          action: "usher operator autopilot state names the server that is not healthy"
      - alert: UsherLeaderChangesOften
        expr: sum(increase(consul_raft_state_leader[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "Servers take the lead from each other"
          action: "Look for a slow disk or a busy processor on servers, and for a link between them that loses packets"
      - alert: UsherWritesAreSlow
        expr: consul_raft_commitTime{quantile="0.99"} > 500
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Changes take {{ $value }} ms on the leader, {{ $labels.instance }}"
          action: "Mostly the disk of a server is slow or shared"
      - alert: UsherDiskIsFillingUp
        expr: consul_data_dir_free_bytes < 5e8
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize1024 }}B are left for the data directory of {{ $labels.instance }}"
          action: "Make room. With none left, registrations at this agent are refused"
      - alert: UsherCertificateEnds
        expr: consul_agent_tls_cert_expiry < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          action: "Replace its file, and the agent reloads it. See docs/tls.md#renew-a-certificate"
      - alert: UsherNamesFail
        expr: >-
          sum by (instance) (rate(consul_dns_replies{rcode="servfail"}[5m]))
          > 0.01 * sum by (instance) (rate(consul_dns_replies[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} answers more than one query in a hundred with SERVFAIL"
          action: "usher dns explain NAME tells why. Mostly recursors do not answer"
      - alert: UsherNamesAreDropped
        expr: rate(consul_dns_overloaded[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gets more queries than it can answer"
          action: "Have clients keep answers (dns_config.service_ttl), or ask the agents of their own hosts"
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
          action: "usher status names them, and their logs the reason. Mostly a firewall or TLS at the server port"
      - alert: UsherAgentHasNoServer
        expr: consul_usher_agent_without_server > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} reaches no server: it answers from its cache"
          action: "usher status on that host gives the reason. Mostly retry_join, or a firewall or TLS at the server port"
      - alert: UsherAgentHasCondition
        expr: consul_usher_condition > 0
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
