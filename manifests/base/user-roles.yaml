# Kubernetes adds these rules to its built-in roles `view`, `edit` and `admin`. Only the operator writes a status.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: understudy-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [understudy.dev]
    resources:
      - brokerclusters
      - brokergroups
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
    verbs: [get, list, watch]
  - apiGroups: [understudy.dev]
    resources:
      - brokerclusters/scale
      - brokerclusters/status
      - brokergroups/scale
      - brokergroups/status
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
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: understudy-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [understudy.dev]
    resources: [brokerclusters, brokergroups]
    verbs: [get, list, watch, update, patch, delete, deletecollection]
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
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
  - apiGroups: [understudy.dev]
    resources: [brokerclusters/scale, brokergroups/scale]
    verbs: [get, update, patch]
---
# Part of no built-in role. A cluster's brokers may update its EndpointSlices, which Kubernetes withholds from `edit` and
# `admin`, and both can act as any ServiceAccount of their namespace. endpoint-policy.yaml limits those updates.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: understudy-create-clusters
rules:
  - apiGroups: [understudy.dev]
    resources: [brokerclusters, brokergroups]
    verbs: [create]
