# Generated from manifests/base/access.yaml by `make generate`; do not edit.
- apiGroups:
  - ''
  resources:
  - nodes
  verbs:
  - list
  - watch
- apiGroups:
  - understudy.dev
  resources:
  - brokerclusters
  verbs:
  - get
  - list
  - watch
  - patch
- apiGroups:
  - understudy.dev
  resources:
  - brokerclusters/status
  verbs:
  - patch
- apiGroups:
  - understudy.dev
  resources:
  - brokerclusters/finalizers
  verbs:
  - update
- apiGroups:
  - understudy.dev
  resources:
  - brokergroups
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - understudy.dev
  resources:
  - brokergroups/status
  verbs:
  - patch
- apiGroups:
  - understudy.dev
  resources:
  - brokergroups/finalizers
  verbs:
  - update
- apiGroups:
  - understudy.dev
  resources:
  - brokerclusters
  verbs:
  - create
  - delete
- apiGroups:
  - understudy.dev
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
  verbs:
  - get
  - list
  - watch
  - patch
- apiGroups:
  - understudy.dev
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
  verbs:
  - patch
- apiGroups:
  - understudy.dev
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
  verbs:
  - update
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - deployments
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - batch
  resources:
  - cronjobs
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - batch
  resources:
  - jobs
  verbs:
  - get
  - list
  - watch
  - create
  - delete
- apiGroups:
  - ''
  resources:
  - services
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - serviceaccounts
  - secrets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - list
  - watch
  - delete
  - patch
- apiGroups:
  - ''
  resources:
  - configmaps
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - persistentvolumeclaims
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - list
- apiGroups:
  - events.k8s.io
  resources:
  - events
  verbs:
  - create
  - patch
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - cert-manager.io
  resources:
  - certificates
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - monitoring.coreos.com
  resources:
  - podmonitors
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - rbac.authorization.k8s.io
  resources:
  - roles
  - rolebindings
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - get
  - list
  - watch
  - create
  - update
  - delete
- apiGroups:
  - discovery.k8s.io
  resources:
  - endpointslices
  verbs:
  - get
  - list
  - watch
  - create
  - update
  - delete
- apiGroups:
  - discovery.k8s.io
  resources:
  - endpointslices/restricted
  verbs:
  - create
