# Three sets of three brokers behind two gateways. Clients use the Secret shop-user. See docs/groups-kubernetes.md.
apiVersion: understudy.dev/v1alpha1
kind: BrokerGroup
metadata:
  name: shop
spec:
  sets: 3
  template:
    replicas: 3
    storage:
      size: 8Gi
  placement:
    - pattern: ^billing$
      set: shop-1
    - pattern: ^jobs$
      spread: true
