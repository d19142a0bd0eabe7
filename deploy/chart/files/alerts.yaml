# Prometheus alert rules. docs/operations/runbooks.md has a section for each.
groups:
  - name: replicator
    rules:
      # A cluster whose agents are gone has no series, so the rule remembers each cluster for a day.
      # `absent` covers longer outages and agents that never started, unless another cluster reports.
      - alert: ReplicatorNoLeader
        expr: >-
          (
          max by (clusterset, local_cluster) (max_over_time(replicator_cluster_info[1d]))
          unless on (clusterset, local_cluster)
          (replicator_cluster_info and ignoring (clusterset, local_cluster) replicator_leading == 1)
          )
          or on () absent(replicator_leading == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No agent leads {{ or $labels.local_cluster "any monitored cluster" }}; its endpoints and routes are not updated.
          command: replicator doctor
      - alert: ReplicatorCheckpointFailing
        expr: replicator_checkpoint_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} cannot use its checkpoint; a new leader may miss drains and outages.
          command: replicator status
      - alert: ReplicatorInternalError
        expr: replicator_internal_errors > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A bug in agent {{ $labels.instance }} affects {{ $labels.subject }}.
          command: replicator doctor
      - alert: ReplicatorPacketLoss
        expr: replicator_probe_loss_ratio >= 0.15
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the probes to cluster {{ $labels.cluster }} time out."
          command: replicator doctor
      - alert: ReplicatorLeaderNodeImpaired
        expr: replicator_leader_node_impaired == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} misses pods that its standby reaches; clients on its node may be failing.
          command: replicator doctor
      - alert: ReplicatorProbesDiscarded
        expr: replicator_probes_discarded == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} keeps stalling and discards failed probes; traffic may not leave dead pods.
          command: replicator doctor
      - alert: ReplicatorProbesNotSent
        expr: replicator_probes_not_sent == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.instance }} cannot send its probes; traffic may not leave dead pods.
          command: replicator doctor
      - alert: ReplicatorClusterUnreachable
        expr: replicator_data_path_state{state="unreachable"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Probes cannot reach the pods of cluster {{ $labels.cluster }}; traffic avoids it where possible.
          command: replicator doctor
      - alert: ReplicatorZoneUnreachable
        expr: replicator_zone_unreachable == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Probes cannot reach zone {{ $labels.zone }} of cluster {{ $labels.cluster }}; traffic avoids it where possible.
          command: replicator doctor
      - alert: ReplicatorServicesOnLastResort
        expr: replicator_routed_services{outcome="last_resort",fault="true"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} service(s) have only endpoints that fail probes or are in stale or drained clusters."
          command: replicator status
      - alert: ReplicatorServicesWithoutEndpoints
        expr: replicator_routed_services{outcome="no_endpoints",fault="true"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} service(s) have no ready endpoints while a cluster is unreachable or stale."
          command: replicator status
      - alert: ReplicatorNodesNotCovered
        expr: replicator_nodes_not_covered > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node agents cannot close open connections on {{ $value }} node(s).
          command: replicator doctor
      - alert: ReplicatorNotReady
        expr: replicator_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Agent {{ $labels.instance }} is not ready.
          command: replicator status
      - alert: ReplicatorClusterStale
        expr: replicator_origin_staleness_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: No heartbeat from cluster {{ $labels.origin }} for {{ $value | humanizeDuration }}.
          command: replicator doctor
      - alert: ReplicatorPeerUnreachable
        expr: replicator_peer_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No connection to cluster {{ $labels.peer }}; its changes may arrive through other peers.
          command: replicator peers
      - alert: ReplicatorSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, origin, le)
          (rate(replicator_convergence_seconds_bucket[5m]))) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 replication latency from {{ $labels.origin }} is {{ $value | humanizeDuration }}.
          command: replicator lag --since 10
      - alert: ReplicatorClockOff
        expr: abs(replicator_clock_offset_seconds) > 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.cluster }} is skewed by {{ $value | humanizeDuration }}.
          command: replicator doctor
      - alert: ReplicatorStateRefused
        expr: increase(replicator_digest_mismatch_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Replicated state did not match its signed digest; the last valid state stays in use.
          command: replicator status
      - alert: ReplicatorWritesRefused
        expr: increase(replicator_materialize_errors_total{reason!="event"}[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Writes to the cluster are failing ({{ $labels.reason }}), so endpoints are not updated.
          command: replicator status
      - alert: ReplicatorViewOutdated
        expr: max without (resource) (replicator_watch_outdated_seconds) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Agent {{ $labels.instance }} cannot watch its API server; its view may be outdated by {{ $value | humanizeDuration }}.
          command: replicator doctor
      - alert: ReplicatorCertificateEnds
        expr: replicator_cert_expiry_seconds and replicator_cert_ends_soon == 1
        labels: {severity: critical}
        annotations:
          summary: The certificate of {{ $labels.instance }} or its CA expires in {{ $value | humanizeDuration }}.
          command: replicator doctor
      - alert: ReplicatorCertificateRenewalDue
        expr: replicator_cert_expiry_seconds and replicator_cert_renewal_due == 1 unless replicator_cert_ends_soon == 1
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} or its CA expires in {{ $value | humanizeDuration }}.
          command: replicator doctor
      - alert: ReplicatorDecisionsEnding
        expr: replicator_decisions_ending > 0
        labels: {severity: warning}
        annotations:
          summary: Drains or other decisions end within 30 days, with their operator's certificate.
          command: replicator doctor
