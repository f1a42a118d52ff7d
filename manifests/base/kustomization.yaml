# Installs the CRD and the operator: `kubectl apply -k manifests/base`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: understudy-system
resources:
  - ../../crds/yaml
  - namespace.yaml
  - access.yaml
  - operator.yaml
