# Generated from crds/src by `UPDATE_EXPECT=1 cargo test -p understudy-crds`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: vhosts.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Vhost
    plural: vhosts
    singular: vhost
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A virtual host in a BrokerCluster.
        properties:
          spec:
            description: Desired state of the virtual host.
            properties:
              clusterReference:
                description: The BrokerCluster that holds the virtual host.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              defaultQueueType:
                default: classic
                description: 'Type of new durable queues that are declared without one. Default: `classic`.'
                enum:
                - classic
                - quorum
                type: string
              deletionPolicy:
                default: retain
                description: |-
                  Whether deleting this resource deletes the virtual host from the broker. `delete` also deletes all its queues and
                  their messages. Default: `retain`.
                enum:
                - delete
                - retain
                type: string
              description:
                default: ''
                description: 'Description of the virtual host. Default: empty.'
                maxLength: 1024
                type: string
              name:
                description: Name of the virtual host in the broker.
                maxLength: 255
                minLength: 1
                type: string
              tags:
                default: []
                description: Tags of the virtual host. The broker stores them and does not act on them.
                items:
                  maxLength: 255
                  minLength: 1
                  type: string
                maxItems: 16
                type: array
            required:
            - clusterReference
            - name
            type: object
            x-kubernetes-validations:
            - message: 'a resource cannot delete the default virtual host: set deletionPolicy to retain'
              rule: self.name != '/' || self.deletionPolicy == 'retain'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Vhost and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Vhost and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Vhost
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: users.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: User
    plural: users
    singular: user
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A user in a BrokerCluster.
        properties:
          spec:
            description: Desired state of the user.
            properties:
              clusterReference:
                description: The BrokerCluster that holds the user.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource deletes the user from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              importCredentialsSecret:
                description: 'A Secret in this namespace with the key `password`. Default: a random password.'
                nullable: true
                properties:
                  name:
                    description: Name of an object in the same namespace.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              name:
                description: 'Name of the user in the broker. Default: `NAMESPACE.NAME` of this resource.'
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              passwordless:
                default: false
                description: 'Create the user without a password, for login with an OIDC token or a client certificate. Default: `false`.'
                type: boolean
              serviceAccountName:
                description: |-
                  A ServiceAccount in this namespace whose pods log in with their token. The user is then named
                  `system:serviceaccount:NAMESPACE:NAME` and has no password.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
              tags:
                default: []
                description: |-
                  Tags of the user, which give access to the management API. Only a User in the cluster's own namespace may have
                  `administrator` or `impersonator`.
                items:
                  enum:
                  - management
                  - policymaker
                  - monitoring
                  - administrator
                  - impersonator
                  type: string
                maxItems: 5
                type: array
              vhost:
                default: /
                description: 'Virtual host in the URIs of the generated Secret. Access to it needs a Permission. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            type: object
            x-kubernetes-validations:
            - message: 'serviceAccountName determines the user''s name: remove name or serviceAccountName'
              rule: '!has(self.serviceAccountName) || !has(self.name)'
            - message: 'a user with serviceAccountName or passwordless has no password: remove importCredentialsSecret'
              rule: '!has(self.importCredentialsSecret) || !(has(self.serviceAccountName) || self.passwordless)'
            - message: 'names that start with system:serviceaccount: are reserved: use serviceAccountName'
              rule: '!has(self.name) || !self.name.startsWith(''system:serviceaccount:'')'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this User and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this User and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .serviceAccountName
              message: 'serviceAccountName cannot be changed: delete this User and create a new one'
              rule: 'has(self.serviceAccountName) ? has(oldSelf.serviceAccountName) && self.serviceAccountName == oldSelf.serviceAccountName : !has(oldSelf.serviceAccountName)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              credentials:
                description: The Secret with the user's connection details.
                nullable: true
                properties:
                  name:
                    description: Name of an object in the same namespace.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
              username:
                description: Name of the user in the broker.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: User
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: permissions.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Permission
    plural: permissions
    singular: permission
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A set of permissions in a BrokerCluster.
        properties:
          spec:
            description: Desired state of the set of permissions.
            properties:
              clusterReference:
                description: The BrokerCluster that holds the set of permissions.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource deletes the permissions from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              permissions:
                description: Regular expressions for the names of the queues and exchanges that the user may access.
                properties:
                  configure:
                    default: ''
                    description: 'Names that the user may declare and delete. Default: none.'
                    type: string
                  read:
                    default: ''
                    description: 'Names that the user may consume from, purge, and bind as the source. Default: none.'
                    type: string
                  write:
                    default: ''
                    description: 'Names that the user may publish to, and bind as the destination. Default: none.'
                    type: string
                type: object
              user:
                description: Name of a user in the broker. Set either this or `userReference`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              userReference:
                description: A User resource in this namespace. Set either this or `user`.
                nullable: true
                properties:
                  name:
                    description: Name of an object in the same namespace.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              vhost:
                description: Virtual host in which the permissions apply.
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - permissions
            - vhost
            type: object
            x-kubernetes-validations:
            - message: set exactly one of user and userReference
              rule: has(self.user) != has(self.userReference)
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Permission and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Permission and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
            - fieldPath: .user
              message: 'user cannot be changed: delete this Permission and create a new one'
              rule: 'has(self.user) ? has(oldSelf.user) && self.user == oldSelf.user : !has(oldSelf.user)'
            - fieldPath: .userReference
              message: 'userReference cannot be changed: delete this Permission and create a new one'
              rule: 'has(self.userReference) ? has(oldSelf.userReference) && self.userReference == oldSelf.userReference : !has(oldSelf.userReference)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
              username:
                description: Name of the user in the broker.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: Permission
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: queues.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Queue
    plural: queues
    singular: queue
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A queue in a BrokerCluster.
        properties:
          spec:
            description: Desired state of the queue.
            properties:
              arguments:
                default: {}
                description: 'Queue arguments, such as `x-max-length: 1000`. Use a Policy for settings that may change.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              autoDelete:
                default: false
                description: |-
                  Delete the queue and its messages when its last consumer leaves. The operator then creates it again. Default:
                  `false`.
                type: boolean
              clusterReference:
                description: The BrokerCluster that holds the queue.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: retain
                description: |-
                  Whether deleting this resource deletes the queue from the broker. `delete` also deletes its messages. Default:
                  `retain`.
                enum:
                - delete
                - retain
                type: string
              durable:
                default: true
                description: 'Whether the queue is durable. Default: `true`.'
                type: boolean
              name:
                description: Name of the queue in the broker.
                maxLength: 255
                minLength: 1
                type: string
              type:
                description: 'Type of the queue. Default: the virtual host''s default type for a new queue, and any type for an existing one.'
                enum:
                - classic
                - quorum
                - stream
                - null
                nullable: true
                type: string
              vhost:
                default: /
                description: 'Virtual host of the queue. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - name
            type: object
            x-kubernetes-validations:
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Queue and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Queue and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Queue and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
            - fieldPath: .type
              message: 'type cannot be changed: delete this Queue and create a new one'
              rule: 'has(self.type) ? has(oldSelf.type) && self.type == oldSelf.type : !has(oldSelf.type)'
            - fieldPath: .durable
              message: 'durable cannot be changed: delete this Queue and create a new one'
              rule: 'has(self.durable) ? has(oldSelf.durable) && self.durable == oldSelf.durable : !has(oldSelf.durable)'
            - fieldPath: .autoDelete
              message: 'autoDelete cannot be changed: delete this Queue and create a new one'
              rule: 'has(self.autoDelete) ? has(oldSelf.autoDelete) && self.autoDelete == oldSelf.autoDelete : !has(oldSelf.autoDelete)'
            - fieldPath: .arguments
              message: 'arguments cannot be changed: delete this Queue and create a new one'
              rule: 'has(self.arguments) ? has(oldSelf.arguments) && self.arguments == oldSelf.arguments : !has(oldSelf.arguments)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Queue
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: exchanges.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Exchange
    plural: exchanges
    singular: exchange
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An exchange in a BrokerCluster.
        properties:
          spec:
            description: Desired state of the exchange.
            properties:
              arguments:
                default: {}
                description: 'Exchange arguments, such as `alternate-exchange: unrouted`.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              autoDelete:
                default: false
                description: 'Delete the exchange when its last binding is removed. The operator then creates it again. Default: `false`.'
                type: boolean
              clusterReference:
                description: The BrokerCluster that holds the exchange.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                description: |-
                  Whether deleting this resource deletes the exchange and its bindings from the broker. Default: `delete`, or
                  `retain` for the type `x-delayed-message`, which holds messages.
                enum:
                - delete
                - retain
                - null
                nullable: true
                type: string
              durable:
                default: true
                description: 'Whether the exchange is durable. Default: `true`.'
                type: boolean
              internal:
                default: false
                description: 'Accept messages only from other exchanges, not from publishers. Default: `false`.'
                type: boolean
              name:
                description: Name of the exchange in the broker.
                maxLength: 255
                minLength: 1
                type: string
              type:
                default: direct
                description: 'Type of the exchange, such as `direct`, `fanout`, `topic` or `headers`. Default: `direct`.'
                maxLength: 255
                minLength: 1
                type: string
              vhost:
                default: /
                description: 'Virtual host of the exchange. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - name
            type: object
            x-kubernetes-validations:
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
            - fieldPath: .type
              message: 'type cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.type) ? has(oldSelf.type) && self.type == oldSelf.type : !has(oldSelf.type)'
            - fieldPath: .durable
              message: 'durable cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.durable) ? has(oldSelf.durable) && self.durable == oldSelf.durable : !has(oldSelf.durable)'
            - fieldPath: .autoDelete
              message: 'autoDelete cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.autoDelete) ? has(oldSelf.autoDelete) && self.autoDelete == oldSelf.autoDelete : !has(oldSelf.autoDelete)'
            - fieldPath: .internal
              message: 'internal cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.internal) ? has(oldSelf.internal) && self.internal == oldSelf.internal : !has(oldSelf.internal)'
            - fieldPath: .arguments
              message: 'arguments cannot be changed: delete this Exchange and create a new one'
              rule: 'has(self.arguments) ? has(oldSelf.arguments) && self.arguments == oldSelf.arguments : !has(oldSelf.arguments)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Exchange
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bindings.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Binding
    plural: bindings
    singular: binding
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A binding in a BrokerCluster.
        properties:
          spec:
            description: Desired state of the binding.
            properties:
              arguments:
                default: {}
                description: Binding arguments, such as the headers to match.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              clusterReference:
                description: The BrokerCluster that holds the binding.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource deletes the binding from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              destination:
                description: Name of the queue or exchange that messages go to.
                maxLength: 255
                minLength: 1
                type: string
              destinationType:
                default: queue
                description: 'Whether the destination is a queue or an exchange. Default: `queue`.'
                enum:
                - queue
                - exchange
                type: string
              routingKey:
                default: ''
                description: 'Routing key or topic pattern. Default: empty.'
                maxLength: 255
                type: string
              source:
                description: Name of the exchange that messages come from.
                maxLength: 255
                minLength: 1
                type: string
              vhost:
                default: /
                description: 'Virtual host of the binding. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - destination
            - source
            type: object
            x-kubernetes-validations:
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Binding and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Binding and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
            - fieldPath: .source
              message: 'source cannot be changed: delete this Binding and create a new one'
              rule: 'has(self.source) ? has(oldSelf.source) && self.source == oldSelf.source : !has(oldSelf.source)'
            - fieldPath: .destination
              message: 'destination cannot be changed: delete this Binding and create a new one'
              rule: 'has(self.destination) ? has(oldSelf.destination) && self.destination == oldSelf.destination : !has(oldSelf.destination)'
            - fieldPath: .destinationType
              message: 'destinationType cannot be changed: delete this Binding and create a new one'
              rule: 'has(self.destinationType) ? has(oldSelf.destinationType) && self.destinationType == oldSelf.destinationType : !has(oldSelf.destinationType)'
            - fieldPath: .routingKey
              message: 'routingKey cannot be changed: delete this Binding and create a new one'
              rule: 'has(self.routingKey) ? has(oldSelf.routingKey) && self.routingKey == oldSelf.routingKey : !has(oldSelf.routingKey)'
            - fieldPath: .arguments
              message: 'arguments cannot be changed: delete this Binding and create a new one'
              rule: 'has(self.arguments) ? has(oldSelf.arguments) && self.arguments == oldSelf.arguments : !has(oldSelf.arguments)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Binding
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: policies.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Policy
    plural: policies
    singular: policy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A policy in a BrokerCluster.
        properties:
          spec:
            description: Desired state of the policy.
            properties:
              applyTo:
                default: all
                description: 'Kinds of object that the policy applies to. Default: `all`.'
                enum:
                - all
                - queues
                - classic_queues
                - quorum_queues
                - exchanges
                - streams
                type: string
              clusterReference:
                description: The BrokerCluster that holds the policy.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              definition:
                description: 'Policy keys and their values, such as `message-ttl: 60000`.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource deletes the policy from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              name:
                description: Name of the policy in the broker.
                maxLength: 255
                minLength: 1
                type: string
              pattern:
                description: Regular expression for the names of the queues and exchanges that the policy applies to.
                type: string
              priority:
                default: 0
                description: 'Of several matching policies, the one with the highest priority applies. Default: `0`.'
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                type: integer
              vhost:
                default: /
                description: 'Virtual host of the policy. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - definition
            - name
            - pattern
            type: object
            x-kubernetes-validations:
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Policy and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Policy and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Policy and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Policy
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: topicpermissions.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: TopicPermission
    plural: topicpermissions
    singular: topicpermission
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: The routing keys that a user may use on a topic exchange.
        properties:
          spec:
            description: Desired state of the topic permission.
            properties:
              clusterReference:
                description: The BrokerCluster that holds the topic permission.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: delete
                description: |-
                  Whether deleting this resource deletes the topic permission from the broker. The user may then use every routing
                  key. Default: `delete`.
                enum:
                - delete
                - retain
                type: string
              permissions:
                description: The exchange, and regular expressions for the routing keys.
                properties:
                  exchange:
                    description: Name of the topic exchange.
                    maxLength: 255
                    minLength: 1
                    type: string
                  read:
                    default: ''
                    description: 'Routing keys that the user may bind with. Default: none.'
                    type: string
                  write:
                    default: ''
                    description: 'Routing keys that the user may publish with. Default: none.'
                    type: string
                required:
                - exchange
                type: object
              user:
                description: Name of a user in the broker. Set either this or `userReference`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              userReference:
                description: A User resource in this namespace. Set either this or `user`.
                nullable: true
                properties:
                  name:
                    description: Name of an object in the same namespace.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              vhost:
                description: Virtual host of the exchange.
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - permissions
            - vhost
            type: object
            x-kubernetes-validations:
            - message: set exactly one of user and userReference
              rule: has(self.user) != has(self.userReference)
            - message: 'permissions.exchange cannot be changed: delete this TopicPermission and create a new one'
              rule: self.permissions.exchange == oldSelf.permissions.exchange
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this TopicPermission and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this TopicPermission and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
            - fieldPath: .user
              message: 'user cannot be changed: delete this TopicPermission and create a new one'
              rule: 'has(self.user) ? has(oldSelf.user) && self.user == oldSelf.user : !has(oldSelf.user)'
            - fieldPath: .userReference
              message: 'userReference cannot be changed: delete this TopicPermission and create a new one'
              rule: 'has(self.userReference) ? has(oldSelf.userReference) && self.userReference == oldSelf.userReference : !has(oldSelf.userReference)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
              username:
                description: Name of the user in the broker.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: TopicPermission
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: operatorpolicies.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: OperatorPolicy
    plural: operatorpolicies
    singular: operatorpolicy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Upper bounds for the arguments and policies of queues.
        properties:
          spec:
            description: Desired state of the operator policy.
            properties:
              applyTo:
                default: queues
                description: 'Types of queue that the operator policy applies to. Default: `queues`.'
                enum:
                - queues
                - classic_queues
                - quorum_queues
                - streams
                type: string
              clusterReference:
                description: The BrokerCluster that holds the operator policy. It must be in this namespace.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              definition:
                description: 'Policy keys and their values, such as `max-length: 100000`.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource deletes the operator policy from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              name:
                description: Name of the operator policy in the broker.
                maxLength: 255
                minLength: 1
                type: string
              pattern:
                description: Regular expression for the names of the queues that the operator policy applies to.
                type: string
              priority:
                default: 0
                description: 'Of several matching operator policies, the one with the highest priority applies. Default: `0`.'
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                type: integer
              vhost:
                default: /
                description: 'Virtual host of the operator policy. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - definition
            - name
            - pattern
            type: object
            x-kubernetes-validations:
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this OperatorPolicy and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this OperatorPolicy and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this OperatorPolicy and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: OperatorPolicy
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: usagelimits.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: UsageLimit
    plural: usagelimits
    singular: usagelimit
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One limit of a virtual host or a user.
        properties:
          spec:
            description: Desired state of the limit.
            properties:
              clusterReference:
                description: The BrokerCluster that holds the limit. It must be in this namespace.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource removes the limit from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              name:
                description: |-
                  What to limit. `max-queues`, `max-memory` and `max-stored-bytes` apply only to a virtual host, and
                  `max-channels` only to a user.
                enum:
                - max-connections
                - max-queues
                - max-channels
                - max-memory
                - max-stored-bytes
                type: string
              quantity:
                description: The size for `max-memory` or `max-stored-bytes`, in bytes or as a quantity such as `512Mi`.
                maxLength: 32
                nullable: false
                pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                x-kubernetes-int-or-string: true
              user:
                description: Name of the user to limit, as in the broker.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              userReference:
                description: The User resource in this namespace whose user to limit.
                nullable: true
                properties:
                  name:
                    description: Name of an object in the same namespace.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              value:
                description: The highest number allowed. `0` allows none. Required, except for `max-memory` and `max-stored-bytes`.
                format: int32
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
              vhost:
                description: Name of the virtual host to limit. Set exactly one of `vhost`, `user` and `userReference`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
            required:
            - clusterReference
            - name
            type: object
            x-kubernetes-validations:
            - message: set exactly one of vhost, user and userReference
              rule: '[has(self.vhost), has(self.user), has(self.userReference)].exists_one(given, given)'
            - message: a virtual host has the limits max-connections and max-queues, and a user max-connections and max-channels
              rule: 'self.name != (has(self.vhost) ? ''max-channels'' : ''max-queues'')'
            - message: set quantity for max-memory and max-stored-bytes, and value for the other limits
              rule: has(self.quantity) == (self.name in ['max-memory', 'max-stored-bytes']) && has(self.value) != has(self.quantity)
            - message: 'max-memory and max-stored-bytes apply to a virtual host: set vhost'
              rule: '!has(self.quantity) || has(self.vhost)'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this UsageLimit and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this UsageLimit and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this UsageLimit and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
            - fieldPath: .user
              message: 'user cannot be changed: delete this UsageLimit and create a new one'
              rule: 'has(self.user) ? has(oldSelf.user) && self.user == oldSelf.user : !has(oldSelf.user)'
            - fieldPath: .userReference
              message: 'userReference cannot be changed: delete this UsageLimit and create a new one'
              rule: 'has(self.userReference) ? has(oldSelf.userReference) && self.userReference == oldSelf.userReference : !has(oldSelf.userReference)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
              username:
                description: Name of the user in the broker.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: UsageLimit
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: shovels.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Shovel
    plural: shovels
    singular: shovel
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A shovel, which moves messages between brokers or virtual hosts.
        properties:
          spec:
            description: Desired state of the shovel.
            properties:
              clusterReference:
                description: The BrokerCluster that runs the shovel. It must be in this namespace.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource removes the shovel from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              destAddForwardHeaders:
                default: false
                description: 'Add the header `x-shovelled`. Default: `false`.'
                type: boolean
              destAddTimestampHeader:
                default: false
                description: 'Add the header `x-shovelled-timestamp`. Default: `false`.'
                type: boolean
              destExchange:
                description: 'Exchange to publish to. Default: each message''s own.'
                maxLength: 255
                nullable: true
                type: string
              destExchangeKey:
                description: 'Routing key to publish with. Default: each message''s own.'
                maxLength: 255
                nullable: true
                type: string
              destPredeclared:
                default: false
                description: 'Wait for a missing destination queue instead of declaring it. Default: `false`.'
                type: boolean
              destPublishProperties:
                default: {}
                description: 'Message properties to replace, such as `delivery_mode: 2`.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              destQueue:
                description: Queue to publish to. Cannot be combined with `destExchange`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              destQueueArgs:
                default: {}
                description: Arguments with which a missing destination queue is declared.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              destUri:
                description: URI of the destination, in the form of `srcUri`.
                maxLength: 2048
                minLength: 1
                nullable: true
                type: string
              name:
                description: Name of the shovel in the broker.
                maxLength: 255
                minLength: 1
                type: string
              reconnectDelay:
                description: 'Seconds between connection attempts. Default: `1`.'
                format: int32
                maximum: 86400.0
                minimum: 1.0
                nullable: true
                type: integer
              srcConsumerArgs:
                default: {}
                description: Arguments of the consumer at the source.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              srcExchange:
                description: Exchange to copy messages from. Set either this or `srcQueue`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              srcExchangeKey:
                description: 'Binding key for `srcExchange`. Default: empty.'
                maxLength: 255
                nullable: true
                type: string
              srcPredeclared:
                default: false
                description: 'Wait for a missing source queue instead of declaring it. Default: `false`.'
                type: boolean
              srcPrefetchCount:
                description: 'Messages in flight. Default: `1000`.'
                format: int32
                maximum: 65535.0
                minimum: 1.0
                nullable: true
                type: integer
              srcQueue:
                description: Queue to move messages from. Set either this or `srcExchange`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              srcQueueArgs:
                default: {}
                description: Arguments with which a missing source queue is declared.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              srcUri:
                description: URI of the source without a password, or several separated by commas. `amqp://` is the shovel's virtual host.
                maxLength: 2048
                minLength: 1
                nullable: true
                type: string
              uriSecret:
                description: |-
                  A Secret in this namespace with the key `srcUri` or `destUri`, for each of these fields that is omitted. Its URIs
                  may contain passwords.
                nullable: true
                properties:
                  name:
                    description: Name of an object in the same namespace.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              vhost:
                default: /
                description: 'Virtual host of the shovel. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - name
            type: object
            x-kubernetes-validations:
            - message: set exactly one of srcQueue and srcExchange
              rule: has(self.srcQueue) != has(self.srcExchange)
            - message: set only one of destQueue and destExchange
              rule: '!has(self.destQueue) || !has(self.destExchange)'
            - message: set uriSecret, or both srcUri and destUri
              rule: has(self.uriSecret) || (has(self.srcUri) && has(self.destUri))
            - message: 'srcUri contains a password: move it to the uriSecret'
              rule: '!has(self.srcUri) || !self.srcUri.matches(''://([^/]|/[^/])*:([^/]|/[^/])*/?@'')'
            - message: 'destUri contains a password: move it to the uriSecret'
              rule: '!has(self.destUri) || !self.destUri.matches(''://([^/]|/[^/])*:([^/]|/[^/])*/?@'')'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Shovel and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Shovel and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Shovel and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Shovel
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: federations.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - understudy
    kind: Federation
    plural: federations
    singular: federation
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterReference.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A federation upstream, which a policy selects for exchanges and queues.
        properties:
          spec:
            description: Desired state of the upstream.
            properties:
              clusterReference:
                description: The BrokerCluster that runs the upstream. It must be in this namespace.
                properties:
                  name:
                    description: Name of the BrokerCluster.
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Namespace of the BrokerCluster. A cluster in another namespace must list this resource's namespace in
                      `spec.topology.allowedNamespaces`. Default: the namespace of this resource.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource removes the upstream from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              exchange:
                description: 'Name of the exchange at the upstream. Default: the local exchange''s name.'
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              expires:
                description: 'Milliseconds after which a link''s unused queue at the upstream is deleted with its messages. Default: never.'
                format: int32
                maximum: 2147483647.0
                minimum: 1.0
                nullable: true
                type: integer
              maxHops:
                description: 'Federated exchanges that a message may pass. Default: `1`.'
                format: int32
                maximum: 32.0
                minimum: 1.0
                nullable: true
                type: integer
              messageTTL:
                description: 'Milliseconds after which a message in that queue is dropped. Default: never.'
                format: int32
                maximum: 2147483647.0
                minimum: 1.0
                nullable: true
                type: integer
              name:
                description: Name of the upstream in the broker.
                maxLength: 255
                minLength: 1
                type: string
              prefetchCount:
                description: 'Messages in flight on each link. Default: `1000`.'
                format: int32
                maximum: 65535.0
                minimum: 1.0
                nullable: true
                type: integer
              queue:
                description: 'Name of the queue at the upstream. Default: the local queue''s name.'
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              queueType:
                description: 'Type of that queue. Default: `classic`.'
                enum:
                - classic
                - quorum
                - null
                nullable: true
                type: string
              reconnectDelay:
                description: 'Seconds between connection attempts. Default: `1`.'
                format: int32
                maximum: 86400.0
                minimum: 1.0
                nullable: true
                type: integer
              resourceCleanupMode:
                default: default
                description: '`never` keeps that queue when its link is removed. Default: `default`, which drains and deletes it.'
                enum:
                - default
                - never
                type: string
              trustUserId:
                default: false
                description: 'Keep the `user_id` property of messages. Default: `false`.'
                type: boolean
              uri:
                description: URI of the upstream without a password, or several separated by commas. Set either this or `uriSecret`.
                maxLength: 2048
                minLength: 1
                nullable: true
                type: string
              uriSecret:
                description: A Secret in this namespace with the key `uri`, which may contain a password. Set either this or `uri`.
                nullable: true
                properties:
                  name:
                    description: Name of an object in the same namespace.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
              vhost:
                default: /
                description: 'Virtual host of the upstream. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            - name
            type: object
            x-kubernetes-validations:
            - message: set exactly one of uri and uriSecret
              rule: has(self.uri) != has(self.uriSecret)
            - message: 'uri contains a password: move it to the uriSecret'
              rule: '!has(self.uri) || !self.uri.matches(''://([^/]|/[^/])*:([^/]|/[^/])*/?@'')'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Federation and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) && self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Federation and create a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Federation and create a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost : !has(oldSelf.vhost)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the resource.
            nullable: true
            properties:
              conditions:
                default: []
                description: |-
                  `Ready` is true if the object in the broker matched the spec at the last check. Otherwise `Reconciling` is
                  present while the operator waits or retries, and `Stalled` while an administrator must act.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ''
                      description: Human-readable explanation of the status.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the status, in CamelCase.
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Type of the condition, such as `Ready`.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              managed:
                default: false
                description: Whether this resource manages the object in the broker. Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes, or -1 until the operator has seen the resource.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: Federation
        type: object
    served: true
    storage: true
    subresources:
      status: {}
