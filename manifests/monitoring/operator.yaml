# Scrapes the operator's metrics. Requires the Prometheus Operator.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: understudy-operator
  labels:
    app.kubernetes.io/name: understudy-operator
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: understudy-operator
  endpoints:
    - port: http
      path: /metrics
      # Keep the metrics' own labels: `namespace` is the cluster's, not the operator's.
      honorLabels: true
