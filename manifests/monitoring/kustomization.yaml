# Monitors and alerts for the Prometheus Operator: kubectl apply -k manifests/monitoring
# Import dashboard.json into Grafana separately.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: understudy-system
resources:
  - operator.yaml
  - brokers.yaml
  - rules.yaml
