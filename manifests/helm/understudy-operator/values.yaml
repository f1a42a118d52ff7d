# If true, the operator manages only its own namespace and uses a Role instead of a ClusterRole. It then cannot watch
# nodes, so a primary switches over when its pod is evicted, not when its node is cordoned.
namespaced: false

crd:
  # Install and upgrade the CRD with the chart. Uninstalling keeps it, because deleting it deletes every BrokerCluster.
  install: true

# Number of operator pods. One is the leader and the others stand by.
replicas: 2

image:
  repository: understudy/operator
  # Tag of the operator image. Empty means `dev`.
  tag: ""
  pullPolicy: IfNotPresent

# Default broker image. Changing it starts a rolling update of every BrokerCluster that does not set spec.image.
brokerImage: understudy/broker:dev

# Pull Secrets for the operator image, such as [{name: registry}]. For brokers, set spec.imagePullSecrets.
imagePullSecrets: []

# Resource requests and limits of the operator container.
resources:
  requests:
    cpu: 100m
    memory: 64Mi
  limits:
    cpu: "1"
    memory: 256Mi

# PriorityClass and node selector of the operator pods.
priorityClassName: ""
nodeSelector: {}

# Additional tolerations of the operator pods. The built-in ones evict a pod from a lost node after 10 seconds.
tolerations: []

# Affinity of the operator pods. It replaces the default, which prefers different nodes.
affinity: {}

# Additional labels and annotations of the operator pods and their ServiceAccount.
podLabels: {}
podAnnotations: {}
serviceAccount:
  annotations: {}

# Additional environment variables for the operator, such as RUST_LOG.
env: []

metrics:
  # Create a ServiceMonitor for the operator. Requires the Prometheus Operator. Alerts are in manifests/monitoring.
  serviceMonitor:
    enabled: false
    # Scrape interval, such as 15s. Empty uses the global interval of Prometheus.
    interval: ""
    # Labels of the ServiceMonitor, to match the serviceMonitorSelector of your Prometheus.
    labels: {}
