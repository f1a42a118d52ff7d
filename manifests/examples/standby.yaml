# A standby of a cluster with spec.standbyAccess in another Kubernetes cluster. See docs/standby.md.
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: payments
spec:
  replicaOf:
    # The source's Service payments-replication.
    addresses: ["payments.east.example.com:7673"]
    # A copy of the source's Secret payments-standby-client.
    tlsSecretName: payments-source
