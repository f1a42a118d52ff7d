# The operator's RBAC permissions. A test compares them with the API calls in its code.
#
# It has `delete` on every kind that it owns. Adopting a restored object sets its owner, which requires that verb if the
# OwnerReferencesPermissionEnforcement admission plugin is enabled, as on OpenShift.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: understudy-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: understudy-operator
rules:
  # To switch over from a cordoned node before it is drained. Keep this rule first: manifests/namespaced removes it.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [understudy.dev]
    resources: [brokerclusters]
    # `get` and `patch`: to remove a switchover or force-primary annotation once it has been handled.
    verbs: [get, list, watch, patch]
  - apiGroups: [understudy.dev]
    resources: [brokerclusters/status]
    verbs: [patch]
  # Required to set blockOwnerDeletion if the OwnerReferencesPermissionEnforcement admission plugin is enabled.
  - apiGroups: [understudy.dev]
    resources: [brokerclusters/finalizers]
    verbs: [update]
  # For BrokerGroups, whose sets the operator creates and deletes. It manages BrokerClusters without these four rules.
  - apiGroups: [understudy.dev]
    resources: [brokergroups]
    verbs: [get, list, watch]
  - apiGroups: [understudy.dev]
    resources: [brokergroups/status]
    verbs: [patch]
  - apiGroups: [understudy.dev]
    resources: [brokergroups/finalizers]
    verbs: [update]
  - apiGroups: [understudy.dev]
    resources: [brokerclusters]
    verbs: [create, delete]
  # For the topology resources. The operator manages BrokerClusters without these three rules.
  - apiGroups: [understudy.dev]
    resources:
      - vhosts
      - users
      - permissions
      - queues
      - exchanges
      - bindings
      - policies
      - topicpermissions
      - operatorpolicies
      - usagelimits
      - shovels
      - federations
    verbs: [get, list, watch, patch]
  - apiGroups: [understudy.dev]
    resources:
      - vhosts/status
      - users/status
      - permissions/status
      - queues/status
      - exchanges/status
      - bindings/status
      - policies/status
      - topicpermissions/status
      - operatorpolicies/status
      - usagelimits/status
      - shovels/status
      - federations/status
    verbs: [patch]
  - apiGroups: [understudy.dev]
    resources:
      - vhosts/finalizers
      - users/finalizers
      - permissions/finalizers
      - queues/finalizers
      - exchanges/finalizers
      - bindings/finalizers
      - policies/finalizers
      - topicpermissions/finalizers
      - operatorpolicies/finalizers
      - usagelimits/finalizers
      - shovels/finalizers
      - federations/finalizers
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    # `delete`: to recreate a StatefulSet when an immutable field changes. Its pods and volumes are kept.
    verbs: [get, list, watch, create, patch, delete]
  # For spec.gateway. Clusters without gateways work without this rule, and without `delete` on Services.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, patch, delete]
  # For spec.backup and spec.restore. Other clusters work without these two rules.
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [serviceaccounts, secrets]
    verbs: [get, list, watch, create, patch, delete]
  # `patch`: to make the kubelet deliver new settings immediately, to correct the role label of a lost pod, and to grant
  # brokers the same on their pods.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, delete, patch]
  # For the brokers' settings and spec.definitions.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, patch, delete]
  # `delete`: only for spec.failover.replaceLostBackups, spec.storage.replaceVolumes and spec.storage.retention.whenScaled.
  # `get` and `create`: only for spec.restore and spec.mode.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  # To report why a pod could not be created.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  # For spec.clients.tls.issuer and spec.monitoring.podMonitor. These CRDs are optional.
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [podmonitors]
    verbs: [get, create, patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch, create, update, delete]
  # OpenShift requires this to write a pod's address into an EndpointSlice. It has no effect elsewhere.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: understudy-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: understudy-operator
subjects:
  - kind: ServiceAccount
    name: understudy-operator
    namespace: understudy-system
