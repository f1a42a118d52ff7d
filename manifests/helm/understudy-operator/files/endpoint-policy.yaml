# Kubernetes withholds EndpointSlices from the roles `edit` and `admin`, because an address in one can lead a shared
# ingress controller to another namespace. Both roles can act as a cluster's brokers, which update its slices. This policy
# limits them to the addresses of the cluster's own pods, which the operator lists in an annotation.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: understudy-endpoints
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchLabels:
        endpointslice.kubernetes.io/managed-by: understudy.dev
    resourceRules:
      - apiGroups: [discovery.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [endpointslices]
        scope: Namespaced
  variables:
    - name: listed
      expression: oldObject.metadata.?annotations[?'understudy.dev/replica-addresses'].orValue('')
    - name: keepsLimits
      expression: >-
        object.metadata.?annotations[?'understudy.dev/replica-addresses'].orValue('') == variables.listed &&
        object.metadata.?labels[?'endpointslice.kubernetes.io/managed-by'].orValue('') == 'understudy.dev'
    - name: addsOnlyListed
      expression: >-
        !has(object.endpoints) || dyn(object.endpoints) == null || object.?endpoints == oldObject.?endpoints ||
        object.endpoints.all(endpoint, endpoint.addresses.all(address, address in variables.listed.split(',')))
  validations:
    - expression: variables.keepsLimits && variables.addsOnlyListed || authorizer.requestResource.check('create').allowed()
      reason: Forbidden
      message: >-
        without the permission to create EndpointSlices, only the addresses that the operator has listed in the annotation
        understudy.dev/replica-addresses may be written
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: understudy-endpoints
spec:
  policyName: understudy-endpoints
  validationActions: [Deny]
