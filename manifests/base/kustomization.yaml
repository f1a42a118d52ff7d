# The CRDs and the operator, as a base for an overlay that names your images. See docs/install.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: understudy-system
resources:
  - ../../crds/yaml
  - namespace.yaml
  - access.yaml
  - endpoint-policy.yaml
  - user-roles.yaml
  - operator.yaml
