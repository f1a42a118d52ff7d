# Scrapes the brokers of all clusters. Use this or each cluster's `spec.monitoring.podMonitor`, not both.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: understudy-brokers
  labels:
    app.kubernetes.io/name: understudy
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/name: understudy
  podMetricsEndpoints:
    - port: http
      path: /metrics
      relabelings:
        # The alerts and the dashboard require the `cluster` label.
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: cluster
