# One broker without backups, for development. If its volume is lost, all messages are lost.
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: scratch
spec:
  replicas: 1
  storage:
    size: 1Gi
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
