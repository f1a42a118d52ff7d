# Alerts for the Prometheus Operator. Cluster alerts use the operator's metrics, and broker alerts use the brokers'.
# Each alert has a section in docs/troubleshooting.md. `make monitoring-check` runs the tests in rules.test.yaml.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: understudy
  labels:
    app.kubernetes.io/name: understudy-operator
spec:
  groups:
    - name: understudy-clusters
      rules:
        - alert: UnderstudyNoPrimary
          # Excludes hibernated clusters, which are Ready without a primary.
          expr: |
            max by (namespace, cluster) (understudy_operator_cluster_condition{condition="Available"}) == 0
            unless on (namespace, cluster) understudy_operator_cluster_condition{condition="Ready"} == 1
          for: 30s
          labels: { severity: critical }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has no primary"
            description: The cluster is not serving clients. The Available condition of the BrokerCluster gives the reason.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#no-primary
        - alert: UnderstudyBelowMinInSync
          expr: |
            max by (namespace, cluster) (understudy_operator_cluster_in_sync_replicas)
            < max by (namespace, cluster) (understudy_operator_cluster_min_in_sync_replicas)
            unless on (namespace, cluster) understudy_operator_cluster_condition{condition="Ready"} == 1
          for: 1m
          labels: { severity: critical }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has fewer in-sync replicas ({{ $value }}) than minInSync"
            description: Publishers receive no confirms until enough replicas are in sync. Run `understudy status` to see which replicas are missing.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#below-mininsync
        - alert: UnderstudyReplicaNotInSync
          expr: |
            max by (namespace, cluster, replica) (understudy_operator_replica_in_sync) == 0
            unless on (namespace, cluster) understudy_operator_cluster_condition{condition="Ready"} == 1
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.replica }} has been out of sync for 10 minutes"
            description: The replica cannot take over if the primary fails. Run `understudy status` to see its state and the cause.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#replica-not-in-sync
        - alert: UnderstudyCatchUpStuck
          expr: |
            understudy_operator_catch_up_bytes_remaining > 0
            and changes(understudy_operator_catch_up_bytes_remaining[5m]) == 0
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "The catch-up of {{ $labels.namespace }}/{{ $labels.replica }} is not progressing"
            description: "The replica still has {{ $value | humanize1024 }}B to copy, unchanged for 10 minutes. Check its log and the primary's."
            runbook_url: https://understudy.dev/docs/troubleshooting.md#catch-up-stuck
        - alert: UnderstudyLeaseNotRenewed
          expr: |
            max by (namespace, cluster) (understudy_operator_cluster_condition{condition="ControlPlaneReachable"}) == 0
            and on (namespace, cluster) understudy_operator_cluster_condition{condition="Available"} == 1
          for: 1m
          labels: { severity: warning }
          annotations:
            summary: "The primary of {{ $labels.namespace }}/{{ $labels.cluster }} is not renewing its Lease"
            description: The primary still serves clients, but the in-sync set cannot change, so confirms stop if a replica fails. Check its access to the API server.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#lease-not-renewed
        - alert: UnderstudyManyFailovers
          expr: max by (namespace, cluster) (delta(understudy_operator_cluster_epoch[1h])) > 3
          labels: { severity: warning }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} changed its primary {{ $value | humanize }} times in the last hour"
            description: Each change disconnects all clients. The BrokerCluster lists the last ten with their reasons in status.failovers.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#many-failovers
        - alert: UnderstudyStalled
          expr: max by (namespace, cluster) (understudy_operator_cluster_condition{condition="Stalled"}) == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} needs manual intervention"
            description: The operator cannot make progress by itself. The Stalled condition of the BrokerCluster gives the reason.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#stalled
    - name: understudy-brokers
      rules:
        - alert: UnderstudyConfirmsHeld
          expr: max by (namespace, cluster) (understudy_confirms_held) == 1
          for: 1m
          labels: { severity: critical }
          annotations:
            summary: "Publishers to {{ $labels.namespace }}/{{ $labels.cluster }} are not receiving confirms"
            description: The primary is withholding confirms. The Durable condition of the BrokerCluster and the primary's log give the reason.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#confirms-held
        - alert: UnderstudyMemoryAlarm
          expr: understudy_memory_alarm == 1
          for: 1m
          labels: { severity: warning }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} is above its memory watermark"
            description: Publishers are blocked while this broker is the primary or in sync. Consumers continue. Drain the queues or raise the memory limit.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#memory-alarm
        - alert: UnderstudyDiskAlarm
          expr: understudy_disk_alarm == 1
          for: 1m
          labels: { severity: critical }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} is below its free disk space watermark"
            description: Publishers are blocked while this broker is the primary or in sync. Consumers continue. Drain the queues or increase spec.storage.size.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#disk-alarm
        - alert: UnderstudyDiskFilling
          expr: predict_linear(understudy_disk_free_bytes[1h], 4 * 3600) < 0 and understudy_disk_alarm == 0
          for: 15m
          labels: { severity: warning }
          annotations:
            summary: "The volume of {{ $labels.namespace }}/{{ $labels.pod }} is predicted to be full within 4 hours"
            description: The prediction uses the last hour's trend. Drain the queues or increase spec.storage.size before publishers are blocked.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#disk-filling
        - alert: UnderstudyInconsistency
          expr: increase(understudy_inconsistencies_total[1h]) > 0
          labels: { severity: critical }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} diverged from its primary"
            description: The replica leaves the in-sync set and resyncs. This indicates a disk fault or a bug, so save its log and the primary's.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#inconsistency
        - alert: UnderstudyUpgradeNeeded
          expr: understudy_needs_upgrade == 1
          for: 15m
          labels: { severity: warning }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} runs a broker version that is incompatible with its cluster"
            description: The replica cannot join the cluster until it runs a compatible image. Its log names the version that it needs.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#upgrade-needed
        - alert: UnderstudyGroupDegraded
          expr: max by (namespace, cluster) (understudy_group_sets_unreachable + understudy_group_sets_with_problems) > 0
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "A set in the group of {{ $labels.namespace }}/{{ $labels.cluster }} is unreachable or reports a problem"
            description: It may still apply earlier passwords and permissions. `kubectl understudy group status` names the set and the cause.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#groups
        - alert: UnderstudyMoveStuck
          expr: max by (namespace, cluster) (understudy_group_move_in_progress) == 1
          for: 1h
          labels: { severity: warning }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has been moving virtual hosts for an hour"
            description: "`kubectl understudy group status` shows the progress, and why the last attempt failed."
            runbook_url: https://understudy.dev/docs/troubleshooting.md#groups
    - name: understudy-queues
      # Only the primary reports these metrics. Dropping `pod` keeps an alert's identity across a failover.
      rules:
        - alert: UnderstudyQueueMessagesOld
          expr: |
            max by (namespace, cluster, vhost, queue) (understudy_queue_oldest_message_age_seconds) > 3600
            and max by (namespace, cluster, vhost, queue) (understudy_queue_consumers) > 0
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "The oldest message in queue {{ $labels.queue }} (vhost {{ $labels.vhost }}) of {{ $labels.namespace }}/{{ $labels.cluster }} is {{ $value | humanizeDuration }} old"
            description: Its consumers are too slow or stuck. Run `understudy queue show` and `understudy queue peek` to find the cause.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#old-messages
        - alert: UnderstudyQueueWithoutConsumers
          # Excludes queues that are polled with basic.get.
          expr: |
            max by (namespace, cluster, vhost, queue) (understudy_queue_messages_ready) > 0
            and max by (namespace, cluster, vhost, queue) (understudy_queue_consumers) == 0
            unless sum by (namespace, cluster, vhost, queue) (rate(understudy_queue_delivered_total[5m])) > 0
          for: 30m
          labels: { severity: warning }
          annotations:
            summary: "Queue {{ $labels.queue }} (vhost {{ $labels.vhost }}) of {{ $labels.namespace }}/{{ $labels.cluster }} has ready messages ({{ $value }}) and no consumers"
            description: No client has taken a message from the queue for 30 minutes. Start its consumers, or move or purge the messages.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#queue-without-consumers
    - name: understudy-certificates
      rules:
        - alert: UnderstudyCertificateExpires
          # The operator and cert-manager renew when a third of the lifetime remains. The lifetime of a served
          # certificate is unknown, so it is estimated as the recent maximum of the time remaining.
          expr: |
            understudy_operator_certificate_expiry_seconds - time() < 14 * 86400
            or (
              understudy_amqps_certificate_not_after_seconds - time() < 14 * 86400
              and understudy_amqps_certificate_not_after_seconds - time()
                < 0.3 * max_over_time((understudy_amqps_certificate_not_after_seconds - time())[30d:1h])
            )
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "A certificate of {{ $labels.namespace }}/{{ $labels.cluster }} expires in {{ $value | humanizeDuration }}"
            description: Renewal is overdue. Check the operator or the certificate's issuer, because TLS connections fail once it expires.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#certificate
        - alert: UnderstudyCertificateUnusable
          expr: understudy_amqps_certificate_unusable == 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot load its new TLS certificate for clients"
            description: The broker keeps using the previous certificate. Its log says what is wrong with the new one.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#certificate
    - name: understudy-operator
      rules:
        - alert: UnderstudyOperatorDown
          expr: max by (namespace) (understudy_operator_leader) == 0 or absent(understudy_operator_leader)
          for: 1m
          labels: { severity: critical }
          annotations:
            summary: No Understudy operator is active
            description: Brokers still fail over by themselves, but only after the Lease expires. Spec changes, rolling updates and certificate renewals are not applied.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#operator-down
        - alert: UnderstudyClusterUnattended
          # Brokers are scraped but no operator reports their cluster, for example if a namespaced operator is down.
          expr: |
            count by (namespace, cluster) (understudy_confirms_held)
            unless on (namespace, cluster) understudy_operator_cluster_condition{condition="Ready"}
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "No operator is managing {{ $labels.namespace }}/{{ $labels.cluster }}"
            description: Brokers still fail over by themselves, but only after the Lease expires. Spec changes, rolling updates and certificate renewals are not applied.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#operator-down
        - alert: UnderstudyReconciliationFails
          expr: sum without (instance, pod) (increase(understudy_operator_reconciles_total{outcome="failed"}[15m])) > 5
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: The Understudy operator repeatedly fails to reconcile
            description: Spec changes may not be applied. The operator's log and the Ready condition of the affected clusters give the reason.
            runbook_url: https://understudy.dev/docs/troubleshooting.md#reconciliation-fails
