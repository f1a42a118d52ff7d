# Three brokers. A persistent message is confirmed once it is on the disk of every in-sync replica (at least two).
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: orders
spec: {}
