# Monitors and alerts for Google's managed Prometheus: kubectl apply -k manifests/monitoring-gke
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../monitoring
  - scraping.yaml
patches:
  - target: { group: monitoring.coreos.com, kind: PodMonitor|ServiceMonitor }
    patch: |-
      $patch: delete
      kind: Any
      metadata: { name: any }
  - target: { kind: PrometheusRule }
    patch: |-
      - { op: replace, path: /apiVersion, value: monitoring.googleapis.com/v1 }
      - { op: replace, path: /kind, value: ClusterRules }
      - { op: remove, path: /metadata/namespace }
