# A new cluster that starts from the newest backup under a prefix. See docs/backup-files.md.
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: payments-restored
spec:
  restore:
    source: s3://example-backups/payments/
    access:
      credentialsSecretName: payments-object-store
