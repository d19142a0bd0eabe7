# Prometheus alert rules. docs/operations/runbooks.md has a section for each.
#
# An alert about a whole cluster outlasts a leader: it drops `instance` and `pod`, and keeps firing
# until Prometheus has scraped the successor.
groups:
  - name: replicator
    rules:
      # A cluster whose agents are gone has no series, so the rule remembers each cluster for a day.
      # `absent` covers longer outages and agents that never started, unless another cluster reports.
      - alert: ReplicatorNoLeader
        expr: >-
          (
          max by (namespace, clusterset, local_cluster) (max_over_time(replicator_cluster_info[1d]))
          unless on (clusterset, local_cluster)
          (replicator_cluster_info and ignoring (clusterset, local_cluster) replicator_leading == 1)
          )
          or on () absent(replicator_leading == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No agent leads {{ or $labels.local_cluster "any monitored cluster" }}; its endpoints and routes are not updated.
          command: replicator doctor
      # Each leader has a new epoch. An upgrade takes up to two.
      - alert: ReplicatorLeaderUnstable
        expr: changes(max without (instance, pod) (replicator_epoch > 0)[20m:30s]) >= 6
        labels: {severity: warning}
        annotations:
          summary: The leader has changed {{ $value }} times in 20 minutes; no route is updated during each takeover.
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
        expr: max without (instance, pod) (replicator_probe_loss_ratio) >= 0.15
        for: 2m
        keep_firing_for: 2m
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
        expr: max without (instance, pod) (replicator_data_path_state{state="unreachable"}) == 1
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: Probes cannot reach the pods of cluster {{ $labels.cluster }}; traffic avoids it where possible.
          command: replicator doctor
      - alert: ReplicatorZoneUnreachable
        expr: max without (instance, pod) (replicator_zone_unreachable) == 1
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: Probes cannot reach zone {{ $labels.zone }} of cluster {{ $labels.cluster }}; traffic avoids it where possible.
          command: replicator doctor
      # Each service has its own alert, because Alertmanager notifies, routes and silences by labels.
      - alert: ReplicatorServicesOnLastResort
        expr: max without (instance, pod, state) (replicator_service_state{state="last_resort"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, outcome: last_resort, fault: "true"}
        annotations:
          summary: >-
            {{ if eq $labels.name "others" }}{{ $value }} more service(s) have{{ else }}{{ $labels.name }} has{{ end }}
            only endpoints that fail probes or are in stale or drained clusters.
          services: "{{ $labels.name }}"
          command: replicator doctor
      - alert: ReplicatorServicesWithoutEndpoints
        expr: max without (instance, pod, state) (replicator_service_state{state="unserved"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, outcome: no_endpoints, fault: "true"}
        annotations:
          summary: >-
            {{ if eq $labels.name "others" }}{{ $value }} more service(s) have{{ else }}{{ $labels.name }} has{{ end }}
            pods, but no endpoint that clients can use.
          services: "{{ $labels.name }}"
          command: replicator doctor
      - alert: ReplicatorServicesOnLastResort
        expr: max without (instance, pod, state) (replicator_service_state{state="unverified"})
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical, outcome: failover, fault: "true"}
        annotations:
          summary: >-
            {{ if eq $labels.name "others" }}{{ $value }} more service(s) have{{ else }}{{ $labels.name }} has{{ end }}
            failed over to a cluster that has never accepted a probe; the path is unverified.
          services: "{{ $labels.name }}"
          command: replicator doctor
      # The window bridges a change of leader, and the moments in which a crashing pod is ready.
      - alert: ReplicatorServicesAtRisk
        expr: max without (instance, pod) (max_over_time(replicator_service_state{state=~"no_backup|not_ready|several_writers|unproven"}[2m]))
        for: 10m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if eq $labels.name "others" }}{{ $value }} more service(s) have{{ else }}{{ $labels.name }} has{{ end }}
            {{ if eq $labels.state "no_backup" }}pods in other clusters, but cannot fail over to them
            {{- else if eq $labels.state "several_writers" }}a single writer, but Ready pods in several clusters; name the writer's cluster in the annotation replicator.dev/single-writer
            {{- else if eq $labels.state "not_ready" }}pods, but none that is ready and answers, at least on one port or in one IP family
            {{- else }}only endpoints in use that have never accepted a probe{{ end }}.
          services: "{{ $labels.name }}"
          command: replicator explain NAMESPACE/SERVICE
      - alert: ReplicatorNodesNotCovered
        expr: max without (instance, pod) (replicator_nodes_not_covered) > 0
        for: 5m
        keep_firing_for: 2m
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
        expr: max without (instance, pod) (replicator_origin_staleness_seconds) > 60
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: No heartbeat from cluster {{ $labels.origin }} for {{ $value | humanizeDuration }}.
          command: replicator doctor
      - alert: ReplicatorPeerUnreachable
        expr: max without (instance, pod) (replicator_peer_connected) == 0
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: No connection to cluster {{ $labels.peer }}; its changes may arrive through other peers.
          command: replicator peers
      - alert: ReplicatorSlow
        expr: histogram_quantile(0.99, rate(replicator_convergence_seconds_bucket[5m])) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 replication latency from {{ $labels.origin }} is {{ $value | humanizeDuration }}.
          command: replicator lag --since 10
      - alert: ReplicatorClockOff
        expr: max without (instance, pod) (abs(replicator_clock_offset_seconds)) > 5
        for: 2m
        keep_firing_for: 2m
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
      # The window spans the longest wait for a retry. A longer one would prolong a brief error.
      # An agent's errors stop counting once its retries have succeeded. A standby or a restarted
      # agent has no errors, so its gauge cannot clear those of the previous leader.
      - alert: ReplicatorWritesRefused
        expr: >-
          sum without (instance, pod) (
          increase(replicator_materialize_errors_total{reason!="event"}[3m])
          unless (
          replicator_materialize_errors_total{reason!~"internal|reverted"} > 0
          and ignoring (reason) replicator_writes_blocked == 0
          )
          ) > 0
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
        expr: max without (instance, pod) (replicator_decisions_ending) > 0
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: Drains or other decisions end within 30 days, with their operator's certificate.
          command: replicator doctor
