# Input for `promtool test rules`. Each series has one sample per minute.
rule_files: [../../deploy/chart/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a cluster whose agents are all gone alerts for as long as they are
    interval: 1m
    input_series:
      - series: replicator_cluster_info{instance="a",clusterset="prod",local_cluster="east"}
        values: 1x4 stale
      - series: replicator_leading{instance="a"}
        values: 1x4 stale
    alert_rule_test:
      - {eval_time: 6m, alertname: ReplicatorNoLeader, exp_alerts: []}
      - eval_time: 7m
        alertname: ReplicatorNoLeader
        exp_alerts: &east
          - exp_labels: {severity: critical, clusterset: prod, local_cluster: east}
            exp_annotations:
              summary: No agent leads east; its endpoints and routes are not updated.
              command: replicator doctor
      - eval_time: 25h
        alertname: ReplicatorNoLeader
        exp_alerts: &unnamed
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No agent leads any monitored cluster; its endpoints and routes are not updated.
              command: replicator doctor

  - name: agents that never started alert
    interval: 1m
    input_series: []
    alert_rule_test:
      - {eval_time: 2m, alertname: ReplicatorNoLeader, exp_alerts: *unnamed}

  - name: a cluster with only a standby alerts until that leads
    interval: 1m
    input_series:
      - series: replicator_cluster_info{instance="a",clusterset="prod",local_cluster="east"}
        values: 1x10
      - series: replicator_leading{instance="a"}
        values: 0x4 1x5
    alert_rule_test:
      - {eval_time: 4m, alertname: ReplicatorNoLeader, exp_alerts: *east}
      - {eval_time: 5m, alertname: ReplicatorNoLeader, exp_alerts: []}

  - name: a rollout to pods with other labels does not alert
    interval: 1m
    input_series:
      - series: replicator_cluster_info{instance="a",hash="1",clusterset="prod",local_cluster="east"}
        values: 1x4 stale
      - series: replicator_leading{instance="a",hash="1"}
        values: 1x4 stale
      - series: replicator_cluster_info{instance="b",hash="2",clusterset="prod",local_cluster="east"}
        values: _x5 1x5
      - series: replicator_leading{instance="b",hash="2"}
        values: _x5 0 1x4
    alert_rule_test:
      - {eval_time: 5m, alertname: ReplicatorNoLeader, exp_alerts: []}
      - {eval_time: 9m, alertname: ReplicatorNoLeader, exp_alerts: []}

  - name: one Prometheus tells apart clusters that share pod addresses or names
    interval: 1m
    input_series:
      - series: replicator_cluster_info{instance="a",site="1",clusterset="prod",local_cluster="east"}
        values: 1x9 stale
      - series: replicator_leading{instance="a",site="1"}
        values: 1x4 0x4 stale
      - series: replicator_cluster_info{instance="a",site="2",clusterset="prod",local_cluster="west"}
        values: 1x30
      - series: replicator_leading{instance="a",site="2"}
        values: 1x30
      - series: replicator_cluster_info{instance="a",site="3",clusterset="staging",local_cluster="east"}
        values: 1x30
      - series: replicator_leading{instance="a",site="3"}
        values: 1x30
    alert_rule_test:
      - {eval_time: 4m, alertname: ReplicatorNoLeader, exp_alerts: []}
      - {eval_time: 8m, alertname: ReplicatorNoLeader, exp_alerts: *east}
      - {eval_time: 30m, alertname: ReplicatorNoLeader, exp_alerts: *east}

  - name: an impaired leader's node alerts after a minute
    interval: 1m
    input_series:
      - series: replicator_leader_node_impaired{instance="a"}
        values: 0 1 1 0
    alert_rule_test:
      - {eval_time: 1m, alertname: ReplicatorLeaderNodeImpaired, exp_alerts: []}
      - eval_time: 2m
        alertname: ReplicatorLeaderNodeImpaired
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Agent a misses pods that its standby reaches; clients on its node may be failing.
              command: replicator doctor
      - {eval_time: 3m, alertname: ReplicatorLeaderNodeImpaired, exp_alerts: []}

  - name: a leader that cannot probe alerts after a minute
    interval: 1m
    input_series:
      - series: replicator_probes_not_sent{instance="a"}
        values: 0 1 1 0
    alert_rule_test:
      - {eval_time: 1m, alertname: ReplicatorProbesNotSent, exp_alerts: []}
      - eval_time: 2m
        alertname: ReplicatorProbesNotSent
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Agent a cannot send its probes; traffic may not leave dead pods.
              command: replicator doctor
      - {eval_time: 3m, alertname: ReplicatorProbesNotSent, exp_alerts: []}

  - name: a leader that keeps stalling alerts after a minute
    interval: 1m
    input_series:
      - series: replicator_probes_discarded{instance="a"}
        values: 0 1 1 0
    alert_rule_test:
      - {eval_time: 1m, alertname: ReplicatorProbesDiscarded, exp_alerts: []}
      - eval_time: 2m
        alertname: ReplicatorProbesDiscarded
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Agent a keeps stalling and discards failed probes; traffic may not leave dead pods.
              command: replicator doctor
      - {eval_time: 3m, alertname: ReplicatorProbesDiscarded, exp_alerts: []}

  - name: a checkpoint alerts only while it keeps failing
    interval: 1m
    input_series:
      - series: replicator_checkpoint_failing{instance="a",site="1"}
        values: 1x3 0 1x5 0
      - series: replicator_checkpoint_failing{instance="a",site="2"}
        values: 0x11
    alert_rule_test:
      - {eval_time: 9m, alertname: ReplicatorCheckpointFailing, exp_alerts: []}
      - eval_time: 10m
        alertname: ReplicatorCheckpointFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, site: "1"}
            exp_annotations:
              summary: Agent a cannot use its checkpoint; a new leader may miss drains and outages.
              command: replicator status
      - {eval_time: 11m, alertname: ReplicatorCheckpointFailing, exp_alerts: []}

  - name: an internal error alerts with its service until it ends
    interval: 1m
    input_series:
      - series: replicator_internal_errors{instance="a",subject="shop/pay"}
        values: 1x3 stale
    alert_rule_test:
      - {eval_time: 1m, alertname: ReplicatorInternalError, exp_alerts: []}
      - eval_time: 2m
        alertname: ReplicatorInternalError
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, subject: shop/pay}
            exp_annotations:
              summary: A bug in agent a affects shop/pay.
              command: replicator doctor
      - {eval_time: 5m, alertname: ReplicatorInternalError, exp_alerts: []}

  - name: packet loss alerts from 15%, unless it is brief
    interval: 1m
    input_series:
      - series: replicator_probe_loss_ratio{cluster="west"}
        values: 0.5 0.5 0 0.15x2 0
      - series: replicator_probe_loss_ratio{cluster="north"}
        values: 0.14x6
    alert_rule_test:
      - {eval_time: 1m, alertname: ReplicatorPacketLoss, exp_alerts: []}
      - eval_time: 5m
        alertname: ReplicatorPacketLoss
        exp_alerts:
          - exp_labels: {severity: warning, cluster: west}
            exp_annotations:
              summary: 15% of the probes to cluster west time out.
              command: replicator doctor
      - {eval_time: 8m, alertname: ReplicatorPacketLoss, exp_alerts: []}

  - name: the renewal warning lasts until the critical alert begins
    interval: 1m
    input_series:
      - series: replicator_cert_expiry_seconds{instance="a"}
        values: 2678400 2505600 86400
      - series: replicator_cert_renewal_due{instance="a"}
        values: 0 1 1
      - series: replicator_cert_ends_soon{instance="a"}
        values: 0 0 1
    alert_rule_test:
      - {eval_time: 0m, alertname: ReplicatorCertificateRenewalDue, exp_alerts: []}
      - eval_time: 1m
        alertname: ReplicatorCertificateRenewalDue
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The certificate of a or its CA expires in 29d 0h 0m 0s.
              command: replicator doctor
      - {eval_time: 2m, alertname: ReplicatorCertificateRenewalDue, exp_alerts: []}

  - name: one ending decision alerts
    interval: 1m
    input_series:
      - series: replicator_decisions_ending
        values: 0 1
    alert_rule_test:
      - {eval_time: 0m, alertname: ReplicatorDecisionsEnding, exp_alerts: []}
      - eval_time: 1m
        alertname: ReplicatorDecisionsEnding
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Drains or other decisions end within 30 days, with their operator's certificate.
              command: replicator doctor

  - name: a sixth change of leader alerts, and standbys do not count
    interval: 1m
    input_series:
      - series: replicator_epoch{instance="a"}
        values: 1 0 3 0 5 0 7
      - series: replicator_epoch{instance="b"}
        values: 0 2 0 4 0 6 0
    alert_rule_test:
      - {eval_time: 5m, alertname: ReplicatorLeaderUnstable, exp_alerts: []}
      - eval_time: 6m
        alertname: ReplicatorLeaderUnstable
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The leader has changed 6 times in 20 minutes; no route is updated during each takeover.
              command: replicator doctor

  - name: each service has its own page, which outlasts a gap between two leaders
    interval: 1m
    input_series:
      - series: replicator_service_state{instance="a",state="unserved",name="shop/pay"}
        values: 1 1 stale
      - series: replicator_service_state{instance="a",state="unserved",name="shop/cart"}
        values: 1 1 stale
      - series: replicator_service_state{instance="b",state="unserved",name="shop/cart"}
        values: _ _ _ 1 stale
    alert_rule_test:
      - eval_time: 2m
        alertname: ReplicatorServicesWithoutEndpoints
        exp_alerts: &both
          - &cart
            exp_labels: {severity: critical, outcome: no_endpoints, fault: "true", name: shop/cart}
            exp_annotations:
              summary: shop/cart has pods, but no endpoint that clients can use.
              services: shop/cart
              command: replicator doctor
          - exp_labels: {severity: critical, outcome: no_endpoints, fault: "true", name: shop/pay}
            exp_annotations:
              summary: shop/pay has pods, but no endpoint that clients can use.
              services: shop/pay
              command: replicator doctor
      - {eval_time: 3m, alertname: ReplicatorServicesWithoutEndpoints, exp_alerts: *both}
      - {eval_time: 4m, alertname: ReplicatorServicesWithoutEndpoints, exp_alerts: [*cart]}
      - {eval_time: 6m, alertname: ReplicatorServicesWithoutEndpoints, exp_alerts: []}

  - name: a reverted status does not page
    interval: 1m
    input_series:
      - series: replicator_materialize_conflicts_total{instance="a"}
        values: 0+1x10
    alert_rule_test:
      - {eval_time: 10m, alertname: ReplicatorWritesRefused, exp_alerts: []}

  - name: the services beyond an agent's limit share an alert that gives their number
    interval: 1m
    input_series:
      - series: replicator_service_state{state="unserved",name="others"}
        values: 3x10
      - series: replicator_service_state{state="last_resort",name="others"}
        values: 4x10
      - series: replicator_service_state{state="unverified",name="others"}
        values: 5x10
      - series: replicator_service_state{state="no_backup",name="others"}
        values: 6x10
    alert_rule_test:
      - eval_time: 10m
        alertname: ReplicatorServicesWithoutEndpoints
        exp_alerts:
          - exp_labels: {severity: critical, outcome: no_endpoints, fault: "true", name: others}
            exp_annotations:
              summary: 3 more service(s) have pods, but no endpoint that clients can use.
              services: others
              command: replicator doctor
      - eval_time: 10m
        alertname: ReplicatorServicesOnLastResort
        exp_alerts:
          - exp_labels: {severity: critical, outcome: last_resort, fault: "true", name: others}
            exp_annotations:
              summary: 4 more service(s) have only endpoints that fail probes or are in stale or drained clusters.
              services: others
              command: replicator doctor
          - exp_labels: {severity: critical, outcome: failover, fault: "true", name: others}
            exp_annotations:
              summary: 5 more service(s) have failed over to a cluster that has never accepted a probe; the path is unverified.
              services: others
              command: replicator doctor
      - eval_time: 10m
        alertname: ReplicatorServicesAtRisk
        exp_alerts:
          - exp_labels: {severity: warning, state: no_backup, name: others}
            exp_annotations:
              summary: 6 more service(s) have pods in other clusters, but cannot fail over to them.
              services: others
              command: replicator explain NAMESPACE/SERVICE

  - name: two Ready writers warn, and name the annotation
    interval: 1m
    input_series:
      - series: replicator_service_state{state="several_writers",name="shop/pg"}
        values: 1x10
    alert_rule_test:
      - eval_time: 10m
        alertname: ReplicatorServicesAtRisk
        exp_alerts:
          - exp_labels: {severity: warning, state: several_writers, name: shop/pg}
            exp_annotations:
              summary: shop/pg has a single writer, but Ready pods in several clusters; name the writer's cluster in the annotation replicator.dev/single-writer.
              services: shop/pg
              command: replicator explain NAMESPACE/SERVICE

  - name: a warning needs more than seven minutes, and outlasts a gap between two leaders
    interval: 1m
    input_series:
      - series: replicator_service_state{instance="a",state="not_ready",name="shop/brief"}
        values: 1x7 stale
      - series: replicator_service_state{instance="a",state="not_ready",name="shop/cart"}
        values: 1x11 stale
      - series: replicator_service_state{instance="b",state="not_ready",name="shop/cart"}
        values: _x15 1 stale
    alert_rule_test:
      - {eval_time: 9m, alertname: ReplicatorServicesAtRisk, exp_alerts: []}
      - eval_time: 10m
        alertname: ReplicatorServicesAtRisk
        exp_alerts: &not_ready
          - exp_labels: {severity: warning, state: not_ready, name: shop/cart}
            exp_annotations:
              summary: shop/cart has pods, but none that is ready and answers, at least on one port or in one IP family.
              services: shop/cart
              command: replicator explain NAMESPACE/SERVICE
      - {eval_time: 14m, alertname: ReplicatorServicesAtRisk, exp_alerts: *not_ready}
      - {eval_time: 15m, alertname: ReplicatorServicesAtRisk, exp_alerts: *not_ready}
      - {eval_time: 19m, alertname: ReplicatorServicesAtRisk, exp_alerts: []}

  - name: failing writes page while only a standby and a restarted agent report
    interval: 1m
    input_series:
      - series: replicator_materialize_errors_total{instance="a",reason="api_busy"}
        values: 0 5 10 15 0x6
      - series: replicator_writes_blocked{instance="a"}
        values: 0 1 1 1 0x6
      - series: replicator_materialize_errors_total{instance="b",reason="api_busy"}
        values: 0x4 5+5x5
      - series: replicator_writes_blocked{instance="b"}
        values: 0x4 1x5
    alert_rule_test:
      - eval_time: 6m
        alertname: ReplicatorWritesRefused
        exp_alerts: &busy
          - exp_labels: {severity: critical, reason: api_busy}
            exp_annotations:
              summary: Writes to the cluster are failing (api_busy), so endpoints are not updated.
              command: replicator status
