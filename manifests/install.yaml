# Installs the CRDs and the operator on nodes that already have the images. For a registry, use `make push`.
# Generated from manifests/preloaded by `make manifests`; do not edit.
apiVersion: v1
kind: Namespace
metadata:
  labels:
    pod-security.kubernetes.io/enforce: restricted
  name: understudy-system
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
                description: 'Whether deleting this resource deletes the binding from
                  the broker. Default: `delete`.'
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
                description: 'Whether the destination is a queue or an exchange. Default:
                  `queue`.'
                enum:
                - queue
                - exchange
                type: string
              routingKey:
                default: ""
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
              message: 'clusterReference cannot be changed: delete this Binding and
                create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Binding and create a
                new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
            - fieldPath: .source
              message: 'source cannot be changed: delete this Binding and create a
                new one'
              rule: 'has(self.source) ? has(oldSelf.source) && self.source == oldSelf.source
                : !has(oldSelf.source)'
            - fieldPath: .destination
              message: 'destination cannot be changed: delete this Binding and create
                a new one'
              rule: 'has(self.destination) ? has(oldSelf.destination) && self.destination
                == oldSelf.destination : !has(oldSelf.destination)'
            - fieldPath: .destinationType
              message: 'destinationType cannot be changed: delete this Binding and
                create a new one'
              rule: 'has(self.destinationType) ? has(oldSelf.destinationType) && self.destinationType
                == oldSelf.destinationType : !has(oldSelf.destinationType)'
            - fieldPath: .routingKey
              message: 'routingKey cannot be changed: delete this Binding and create
                a new one'
              rule: 'has(self.routingKey) ? has(oldSelf.routingKey) && self.routingKey
                == oldSelf.routingKey : !has(oldSelf.routingKey)'
            - fieldPath: .arguments
              message: 'arguments cannot be changed: delete this Binding and create
                a new one'
              rule: 'has(self.arguments) ? has(oldSelf.arguments) && self.arguments
                == oldSelf.arguments : !has(oldSelf.arguments)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
  name: brokerclusters.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - all
    kind: BrokerCluster
    plural: brokerclusters
    shortNames:
    - bc
    - ubc
    singular: brokercluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Pod that serves clients
      jsonPath: .status.primary
      name: Primary
      type: string
    - description: Increases with every change of primary
      jsonPath: .status.epoch
      name: Epoch
      type: integer
    - description: Number of in-sync replicas, including the primary
      jsonPath: .status.inSyncReplicas
      name: In-Sync
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A hot-standby AMQP 0-9-1 and 1.0 broker cluster. In-sync backups
          hold every confirmed message and take over if the primary fails.
        properties:
          spec:
            description: 'Desired state of a broker cluster: one primary that serves
              clients, and backups that replicate its log.'
            properties:
              anyService:
                description: |-
                  Settings of the Service `NAME-any`, which covers all brokers. Its endpoints do not change in a failover, so it
                  suits a cloud load balancer. Requires `clients.backupConnections: Relay`. Default: an internal Service.
                nullable: true
                properties:
                  amqpNodePort:
                    description: 'Node port for unencrypted AMQP. Requires type `NodePort`
                      or `LoadBalancer`. Default: chosen by Kubernetes.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  amqpPort:
                    description: 'Service port for unencrypted AMQP. Default: `5672`.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  amqpsNodePort:
                    description: 'Node port for AMQP over TLS. Requires type `NodePort`
                      or `LoadBalancer`. Default: chosen by Kubernetes.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  amqpsPort:
                    description: 'Service port for AMQP over TLS. Must differ from
                      `amqpPort`. Default: `5671`.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional Service annotations, for example to configure
                      a cloud load balancer.
                    type: object
                  externalTrafficPolicy:
                    description: |-
                      Routing of external traffic. Requires type `NodePort` or `LoadBalancer`. `Local` accepts traffic only on nodes
                      that run one of the Service's pods, and preserves the client's IP address. Default: `Cluster`.
                    enum:
                    - Cluster
                    - Local
                    - null
                    nullable: true
                    type: string
                  ipFamilies:
                    description: |-
                      IP families of the Services that `ipFamilyPolicy` covers, with the primary family first. Two entries must differ
                      and require a dual-stack policy. Kubernetes does not change the primary family of an existing Service. Default:
                      chosen by Kubernetes.
                    items:
                      enum:
                      - IPv4
                      - IPv6
                      type: string
                    maxItems: 2
                    type: array
                  ipFamilyPolicy:
                    description: |-
                      Whether Services use one IP family or both. `spec.service` sets this for all the cluster's Services, unless
                      `spec.anyService` or `spec.gateway.service` sets this or `ipFamilies`. Default: `SingleStack`.
                    enum:
                    - SingleStack
                    - PreferDualStack
                    - RequireDualStack
                    - null
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional Service labels.
                    type: object
                  loadBalancerClass:
                    description: |-
                      Load balancer implementation. Requires type `LoadBalancer`. Default: the Kubernetes cluster's default
                      implementation.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: 'CIDR ranges that may connect. Requires type `LoadBalancer`.
                      Default: no restriction.'
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    default: ClusterIP
                    description: 'Type of the Service. Default: `ClusterIP`.'
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'service.externalTrafficPolicy applies only to NodePort
                    and LoadBalancer Services: change service.type or remove the field'
                  rule: '!has(self.externalTrafficPolicy) || (has(self.type) && self.type
                    != ''ClusterIP'')'
                - message: 'service.loadBalancerClass and service.loadBalancerSourceRanges
                    apply only to LoadBalancer Services: change service.type or remove
                    the fields'
                  rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                    || (has(self.type) && self.type == ''LoadBalancer'')'
                - message: service.ipFamilies can have two entries only if they differ
                    and ipFamilyPolicy is PreferDualStack or RequireDualStack
                  rule: '!has(self.ipFamilies) || self.ipFamilies.size() < 2 || (self.ipFamilies[0]
                    != self.ipFamilies[1] && has(self.ipFamilyPolicy) && self.ipFamilyPolicy
                    != ''SingleStack'')'
                - message: 'node ports apply only to NodePort and LoadBalancer Services:
                    change type or remove them'
                  rule: (!has(self.amqpNodePort) && !has(self.amqpsNodePort)) || (has(self.type)
                    && self.type != 'ClusterIP')
              backup:
                description: 'Writes backups to an object store on a schedule, with
                  the CronJob `NAME-backup`. Default: no backups.'
                nullable: true
                properties:
                  access:
                    default:
                      podTemplate:
                        metadata: {}
                    description: Access to the object store.
                    properties:
                      caSecretName:
                        description: Secret with the key `ca.crt`, for an object store
                          with a private CA.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      credentialsSecretName:
                        description: |-
                          Secret whose keys become environment variables, such as `AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT`,
                          `GOOGLE_SERVICE_ACCOUNT_KEY` or `AZURE_STORAGE_ACCOUNT_NAME`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      podTemplate:
                        default:
                          metadata: {}
                        description: |-
                          Overrides merged into the Job's pod template, as in `spec.podTemplate`. The container is named `backup`. By
                          default it has the resources of a broker.
                        properties:
                          metadata:
                            default: {}
                            description: |-
                              Additional labels and annotations of the pods. The labels `app.kubernetes.io/name`, `app.kubernetes.io/instance`
                              and `app.kubernetes.io/managed-by` and the prefix `understudy.dev/` are reserved.
                            properties:
                              annotations:
                                additionalProperties:
                                  type: string
                                description: Additional pod annotations.
                                type: object
                              labels:
                                additionalProperties:
                                  type: string
                                description: Additional pod labels.
                                type: object
                            type: object
                          spec:
                            description: |-
                              Partial Pod spec to merge, for example to add a sidecar container. It cannot set `image`, `command` or `args` of
                              the operator's own container, which is named `broker` or `gateway`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      serviceAccountName:
                        description: |-
                          Existing ServiceAccount for the pod's workload identity. It needs no Kubernetes permissions. Default: the
                          namespace's default ServiceAccount.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  destination:
                    description: |-
                      Prefix for the backups: `s3://BUCKET/PATH/`, `gs://BUCKET/PATH/` or `az://CONTAINER/PATH/`. Give each cluster
                      its own, because a restore from a shared prefix must name one backup.
                    maxLength: 1024
                    minLength: 6
                    pattern: ^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$
                    type: string
                  keep:
                    description: 'Number of backups to keep. Older ones are deleted
                      after each successful backup. Default: all are kept.'
                    format: int32
                    maximum: 10000
                    minimum: 1
                    nullable: true
                    type: integer
                  schedule:
                    description: Schedule in the CronJob format, in UTC, such as `0
                      3 * * *`.
                    maxLength: 128
                    minLength: 1
                    type: string
                  suspend:
                    default: false
                    description: 'Start no backups. They are also suspended while
                      the cluster is hibernated or a standby. Default: `false`.'
                    type: boolean
                required:
                - destination
                - schedule
                type: object
              broker:
                default: {}
                description: Advanced broker settings. A change starts a rolling update.
                properties:
                  acceptDifferences:
                    description: |-
                      Let a replica serve even if it has diverged from its last primary. Use only when all replicas have diverged and
                      you have chosen which to trust, and unset it after recovery. Default: `false`.
                    type: boolean
                  announceOwnProduct:
                    description: |-
                      Tell clients that the product is Understudy, with its own version, instead of RabbitMQ 3.13.7. Some clients,
                      such as Celery and NServiceBus, choose features by that name. Default: `false`.
                    type: boolean
                  autoDeleteGrace:
                    description: |-
                      After a change of primary, delete a client-named auto-delete queue with its messages if no consumer returns
                      within this time. At most `1440m`; `0s` keeps the queue. Default: `60s`.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  checkpointRate:
                    description: 'Maximum write rate of checkpoints and compaction
                      in bytes per second, from `1Mi` to `64Gi`. Default: `64Mi`.'
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  checkpointSize:
                    description: |-
                      Bytes of log written between checkpoints, from `1Mi` to `64Gi`. A smaller value shortens restarts and uses less
                      disk space, but causes more background I/O. Default: `64Mi`.
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  confirmTransientFromMemory:
                    description: |-
                      Confirm a transient message once it is in the memory of every in-sync replica, without waiting for a disk. Such
                      a message can be lost if a replica crashes before writing it and then becomes the primary. Broker images without
                      `--confirm-transient-from-memory` fail to start with it. Default: `false`.
                    type: boolean
                  handshakeTimeout:
                    description: 'Time limit for a client''s AMQP handshake, up to
                      `connection.open`. From `1s` to `2m`. Default: `10s`.'
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  logFormat:
                    description: |-
                      Format of the brokers' logs. `Json` writes one object per line. Broker images without `--log-format` fail to
                      start with it. Default: `Text`.
                    enum:
                    - Text
                    - Json
                    type: string
                  resumeRecords:
                    description: |-
                      Lag, in log records, above which a backup resyncs from a snapshot instead of replaying the log. The lag must
                      also exceed twice the number of queued messages. Default: `50000`.
                    format: int32
                    maximum: 2147483647
                    minimum: 0
                    nullable: true
                    type: integer
                  scrubInterval:
                    description: |-
                      Duration of one scrub pass, in which each backup compares its whole state with the primary's and each replica
                      verifies its disk. A large store takes longer, up to a day. At most `1440m`;
                      `0s` disables scrubbing. Default: `10m`.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  segmentSize:
                    description: |-
                      Size of one log segment file in bytes, from `1Mi` to `1Gi`. Disk space is reclaimed in whole segments. Default:
                      `64Mi`.
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  serverNamedGrace:
                    description: |-
                      After a change of primary, delete a server-named auto-delete queue with its messages if no consumer returns
                      within this time. At most `1440m`; `0s` keeps the queue. Default: `5s`.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                type: object
              clients:
                default:
                  backupConnections: Relay
                  plaintext: Serve
                description: Listeners, authentication and limits for AMQP clients.
                properties:
                  backupConnections:
                    default: Relay
                    description: |-
                      How a backup handles client connections. `Relay` proxies them to the primary. `Refuse` closes them with a
                      message that names the primary. Default: `Relay`.
                    enum:
                    - Relay
                    - Refuse
                    type: string
                  consumerTimeout:
                    description: |-
                      Time that a delivery may stay unacknowledged before its channel is closed with reply code 406, or on a quorum
                      queue its consumer is cancelled. At most `1440m`; `0s` disables the timeout. Changes apply without a restart.
                      Default: `30m`.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  loginFailureDelay:
                    description: 'Delay before answering a failed login, at most `30s`.
                      Default: `1s`.'
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  maxChannelsPerConnection:
                    description: 'Maximum number of channels per connection. Default:
                      `2047`.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  maxConnections:
                    description: |-
                      Maximum number of client connections per broker. Further connections are refused with reply code 530. Default:
                      `16384`.
                    format: int32
                    maximum: 1048576
                    minimum: 1
                    nullable: true
                    type: integer
                  maxMessageSize:
                    description: 'Maximum message body size in bytes, at most `512Mi`.
                      Default: `128Mi`.'
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  plaintext:
                    default: Serve
                    description: 'Whether to serve unencrypted AMQP on port 5672.
                      `Refuse` requires `tls`. Default: `Serve`.'
                    enum:
                    - Serve
                    - Refuse
                    type: string
                  proxyProtocol:
                    description: |-
                      Reads the client's address from a PROXY protocol header on the brokers' AMQP ports. Requires a broker image that
                      supports it. Default: off.
                    nullable: true
                    properties:
                      from:
                        description: |-
                          Networks of the load balancers, in CIDR notation. Connections from these networks must begin with a PROXY
                          protocol v1 or v2 header, and other connections must not. Any host in them can claim any client address.
                        items:
                          maxLength: 43
                          pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                          type: string
                        maxItems: 64
                        minItems: 1
                        type: array
                    required:
                    - from
                    type: object
                  saslMechanisms:
                    description: |-
                      SASL mechanisms offered to clients. `EXTERNAL` is offered only to clients that present a certificate. Default:
                      all three.
                    items:
                      enum:
                      - PLAIN
                      - AMQPLAIN
                      - EXTERNAL
                      type: string
                    maxItems: 3
                    type: array
                  saslTlsOnly:
                    description: SASL mechanisms offered only on TLS connections.
                      Requires `tls`.
                    items:
                      enum:
                      - PLAIN
                      - AMQPLAIN
                      - EXTERNAL
                      type: string
                    maxItems: 3
                    type: array
                  tls:
                    description: |-
                      Enables AMQP over TLS on port 5671. With neither `secretName` nor `issuer`, the operator issues the certificate
                      and publishes its CA as `ca.crt` in the Secret `NAME-client-tls`. Brokers reload a renewed certificate without a
                      restart. Default: `{}`, or no TLS in a cluster that has the defaults of release 0.3.
                    nullable: true
                    properties:
                      clientAuthority:
                        description: |-
                          Secret key with the PEM-encoded CA certificates that verify client certificates. Default: clients are not asked
                          for a certificate.
                        nullable: true
                        properties:
                          key:
                            default: ca.crt
                            description: 'Secret key that holds the CA certificates.
                              Default: `ca.crt`.'
                            maxLength: 253
                            minLength: 1
                            type: string
                          secretName:
                            description: Name of the Secret, in the cluster's namespace.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - secretName
                        type: object
                      clientCertificates:
                        default: Optional
                        description: |-
                          Whether TLS clients must present a certificate. An invalid certificate is always rejected. `Required` needs
                          `clientAuthority`. Default: `Optional`.
                        enum:
                        - Optional
                        - Required
                        type: string
                      clusterDomain:
                        description: |-
                          DNS domain of the Kubernetes cluster, used for the Services' full names in the server certificate. Default:
                          `cluster.local`.
                        maxLength: 128
                        nullable: true
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                      commonName:
                        description: |-
                          Common name of the certificate that `issuer` signs, for issuers that demand one, such as Vault and Venafi. Requires
                          `issuer`. Default: none.
                        maxLength: 64
                        minLength: 1
                        nullable: true
                        type: string
                      dnsNames:
                        description: |-
                          DNS names for the server certificate besides the Services', such as a load balancer's. Ignored with
                          `secretName`.
                        items:
                          type: string
                        maxItems: 32
                        type: array
                      issuer:
                        description: |-
                          The cert-manager issuer that signs the server certificate. The operator creates a Certificate for the Services'
                          DNS names and `dnsNames`. Cannot be combined with `secretName`.
                        nullable: true
                        properties:
                          group:
                            default: cert-manager.io
                            description: 'API group of the issuer. Default: `cert-manager.io`.'
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            default: Issuer
                            description: 'Kind of the issuer: `Issuer`, `ClusterIssuer`
                              or an external kind. Default: `Issuer`.'
                            maxLength: 63
                            minLength: 1
                            type: string
                          name:
                            description: Name of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      loginFrom:
                        default: CommonName
                        description: |-
                          Client certificate field that SASL `EXTERNAL` uses as the user name. The `San` values use the first subject
                          alternative name of that type. Default: `CommonName`.
                        enum:
                        - CommonName
                        - DistinguishedName
                        - SanDns
                        - SanEmail
                        - SanUri
                        type: string
                      minVersion:
                        default: "1.2"
                        description: 'Minimum TLS version accepted from clients. Default:
                          `1.2`.'
                        enum:
                        - "1.2"
                        - "1.3"
                        type: string
                      onlyDnsNames:
                        description: |-
                          Issue the server certificate for `dnsNames` alone, for issuers that refuse internal names, such as ACME. All TLS
                          clients must then verify one of those names. Requires a non-empty `dnsNames`. Default: `false`.
                        type: boolean
                      secretName:
                        description: |-
                          Existing Secret in the cluster's namespace with the server certificate (`tls.crt`) and key (`tls.key`). Cannot
                          be combined with `issuer`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'clients.tls cannot have both secretName and issuer:
                        remove one, or remove both to let the operator issue the certificate'
                      rule: '!(has(self.secretName) && has(self.issuer))'
                    - message: 'clients.tls.clientCertificates is Required, which
                        needs a CA: set clientAuthority, or set clientCertificates
                        to Optional'
                      rule: '!(has(self.clientCertificates) && self.clientCertificates
                        == ''Required'') || has(self.clientAuthority)'
                    - message: 'clients.tls.commonName requires issuer: set it, or
                        remove commonName'
                      rule: '!has(self.commonName) || has(self.issuer)'
                    - message: clients.tls.onlyDnsNames requires at least one name
                        in dnsNames
                      rule: '!has(self.onlyDnsNames) || !self.onlyDnsNames || (has(self.dnsNames)
                        && self.dnsNames.size() > 0)'
                  tokens:
                    description: |-
                      Lets clients log in with a JSON Web Token as the `PLAIN` password. The token's user must exist in the cluster
                      without a password. Requires `serviceAccounts` or `oidc`, `PLAIN` in `saslMechanisms`, and a broker image that
                      supports tokens. Default: no token logins.
                    nullable: true
                    properties:
                      oidc:
                        description: 'Accepts tokens of an OpenID Connect provider,
                          which must be reachable from the brokers. Default: not accepted.'
                        nullable: true
                        properties:
                          adminGroups:
                            description: 'Groups whose members have full access, unless
                              they have a stored user. Requires brokers of version
                              0.3.0. Default: none.'
                            items:
                              maxLength: 253
                              minLength: 1
                              type: string
                            maxItems: 256
                            type: array
                          audience:
                            description: Audience required in a token's `audienceClaim`
                              claim.
                            maxLength: 253
                            minLength: 1
                            pattern: ^[!-~]+$
                            type: string
                          audienceClaim:
                            description: |-
                              Claim that holds the audience, such as `client_id` for Amazon Cognito. Requires brokers of version 0.2.0. Default:
                              `aud`.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            pattern: ^[!-~]+$
                            type: string
                          caSecretName:
                            description: |-
                              Secret in the cluster's namespace whose key `ca.crt` holds the CA certificates that verify the provider.
                              Default: the public root CAs built into the broker.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          console:
                            description: 'Offers single sign-on in the web console.
                              Requires brokers of version 0.3.0. Default: only passwords.'
                            nullable: true
                            properties:
                              clientId:
                                description: |-
                                  ID of a public client at the provider, with the console's URL as a redirect URI. If it equals `audience`, the console
                                  logs in with the ID token, and otherwise with the access token.
                                maxLength: 253
                                minLength: 1
                                pattern: ^[!-~]+$
                                type: string
                              parameters:
                                additionalProperties:
                                  type: string
                                description: |-
                                  Further parameters of the authorization request, such as `audience` or `resource`. `scope` replaces all scopes.
                                  Default: none.
                                type: object
                              scopes:
                                description: 'Scopes to request besides `openid`,
                                  `profile` and `email`. Default: none.'
                                items:
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[!-~]+$
                                  type: string
                                maxItems: 32
                                type: array
                            required:
                            - clientId
                            type: object
                          groupsClaim:
                            description: |-
                              Claim that lists a person's groups. Dots select a nested claim, as in `realm_access.roles`. Requires brokers of version
                              0.3.0. Default: `groups`.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            pattern: ^[!-~]+$
                            type: string
                          issuer:
                            description: HTTPS URL of the provider, exactly as in
                              its tokens' `iss` claim, without credentials, query
                              or fragment.
                            maxLength: 512
                            minLength: 1
                            type: string
                            x-kubernetes-validations:
                            - message: clients.tokens.oidc.issuer must be an https://
                                URL without credentials, query or fragment
                              rule: self.matches('^https://[^/?#@ ]+(/[^?# ]*)?$')
                                && isURL(self)
                          jwksUri:
                            description: |-
                              HTTPS URL of the provider's signing keys, without credentials or fragment. Default: `jwks_uri` from the issuer's
                              discovery document.
                            maxLength: 512
                            minLength: 1
                            nullable: true
                            type: string
                            x-kubernetes-validations:
                            - message: clients.tokens.oidc.jwksUri must be an https://
                                URL without credentials or fragment
                              rule: self.matches('^https://[^/?#@ ]+([/?][^# ]*)?$')
                                && isURL(self)
                          roles:
                            description: |-
                              Gives the members of groups the tags and permissions of stored users. A person gets those of all matching entries,
                              unless the person has a stored user. Requires brokers of version 0.3.0. Default: none.
                            items:
                              properties:
                                group:
                                  description: Name of the group, exactly as in the
                                    tokens.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                user:
                                  description: Stored user that serves as the role.
                                    It needs no password.
                                  maxLength: 63
                                  minLength: 1
                                  pattern: ^[A-Za-z0-9_.:@-]+$
                                  type: string
                              required:
                              - group
                              - user
                              type: object
                            maxItems: 256
                            type: array
                          usernameClaim:
                            default: sub
                            description: 'Claim that holds the user name. Default:
                              `sub`.'
                            maxLength: 253
                            minLength: 1
                            pattern: ^[!-~]+$
                            type: string
                          usernamePrefix:
                            default: 'oidc:'
                            description: |-
                              Prefix added to the claim's value to form the user name. Must not start with `system:`, which is reserved for
                              ServiceAccounts. With an empty prefix, the provider can issue a token for any user without a password. Default:
                              `oidc:`.
                            maxLength: 63
                            pattern: ^[!-~]*$
                            type: string
                            x-kubernetes-validations:
                            - message: clients.tokens.oidc.usernamePrefix must not
                                start with system:, which is reserved for ServiceAccounts
                              rule: '!self.startsWith(''system:'')'
                        required:
                        - audience
                        - issuer
                        type: object
                      serviceAccounts:
                        description: |-
                          Accepts projected ServiceAccount tokens of this Kubernetes cluster. The user name is
                          `system:serviceaccount:NAMESPACE:ACCOUNT`. `{}` uses the default audience. Default: not accepted.
                        nullable: true
                        properties:
                          audience:
                            description: |-
                              Audience that a token must have. Do not use the API server's audience: clients' tokens would also be valid for
                              Kubernetes. Default: `understudy.dev/NAMESPACE/NAME`.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            pattern: ^[!-~]+$
                            type: string
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: 'clients.tokens names no issuer: set serviceAccounts
                        or oidc, or remove clients.tokens'
                      rule: has(self.serviceAccounts) || has(self.oidc)
                type: object
                x-kubernetes-validations:
                - message: 'clients.saslTlsOnly requires clients.tls: configure TLS
                    or remove saslTlsOnly'
                  rule: '!has(self.saslTlsOnly) || has(self.tls)'
                - message: 'clients.plaintext is Refuse, which requires clients.tls:
                    configure TLS or set plaintext to Serve'
                  rule: '!(has(self.plaintext) && self.plaintext == ''Refuse'') ||
                    has(self.tls)'
                - message: 'clients.tokens requires the SASL mechanism PLAIN: add
                    it to clients.saslMechanisms or remove clients.tokens'
                  rule: '!has(self.tokens) || !has(self.saslMechanisms) || self.saslMechanisms.size()
                    == 0 || ''PLAIN'' in self.saslMechanisms'
              commonMetadata:
                default: {}
                description: |-
                  Labels and annotations for the objects that the operator creates, including pods and PersistentVolumeClaims but
                  not the Lease and the EndpointSlices. A change starts a rolling update of the brokers and the gateways. Keys are
                  never removed from claims.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations to add. The prefix `understudy.dev/`
                      is reserved.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: 'commonMetadata.annotations has a reserved key: remove
                        keys that start with understudy.dev/'
                      rule: self.all(key, !key.startsWith('understudy.dev/'))
                  labels:
                    additionalProperties:
                      type: string
                    description: |-
                      Labels to add. The keys `app.kubernetes.io/name`, `app.kubernetes.io/instance` and
                      `app.kubernetes.io/managed-by` and the prefix `understudy.dev/` are reserved.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: 'commonMetadata.labels has a reserved key: remove app.kubernetes.io/name,
                        instance and managed-by, and keys that start with understudy.dev/'
                      rule: self.all(key, !key.startsWith('understudy.dev/') && !(key
                        in ['app.kubernetes.io/name', 'app.kubernetes.io/instance',
                        'app.kubernetes.io/managed-by']))
                type: object
              definitions:
                description: |-
                  ConfigMap with virtual hosts, users, permissions, policies, exchanges, queues and bindings in RabbitMQ's JSON
                  definitions format. It is imported when a primary first serves and whenever it changes. Unlisted objects are
                  unchanged.
                nullable: true
                properties:
                  configMapName:
                    description: Name of the ConfigMap, in the cluster's namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                  key:
                    default: definitions.json
                    description: 'ConfigMap key that holds the definitions. Default:
                      `definitions.json`.'
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - configMapName
                type: object
              disruptionBudget:
                description: 'The PodDisruptionBudget of the brokers. Default: one
                  eviction at a time, or no budget with one replica.'
                nullable: true
                properties:
                  enabled:
                    description: |-
                      Create the budget. Disable it to provide your own, because Kubernetes evicts no pod that two budgets select.
                      Default: `true`.
                    nullable: true
                    type: boolean
                  maxUnavailable:
                    description: |-
                      Pods that may be evicted at once. `0` blocks node drains. For brokers, a value above 1 is limited to `replicas` minus
                      `minInSync`. Default: `1`.
                    format: int32
                    maximum: 100
                    minimum: 0
                    nullable: true
                    type: integer
                type: object
              durability:
                default: Fsync
                description: |-
                  When a persistent message is confirmed. `Fsync`: once it is on the disk of every in-sync replica. `Replicated`:
                  once it is in the memory of every in-sync replica; confirmed messages can be lost if all of them crash together.
                  To switch, move the messages to a new cluster. Default: `Fsync`.
                enum:
                - Fsync
                - Replicated
                type: string
                x-kubernetes-validations:
                - message: 'durability cannot be changed: create a new cluster and
                    move the messages to it'
                  rule: self == oldSelf
              failover:
                default:
                  backupTimeout: 2s
                  leaseDuration: 10s
                  promotion: Automatic
                  stallTimeout: 10s
                description: Failure detection timeouts and promotion mode.
                properties:
                  backupTimeout:
                    default: 2s
                    description: |-
                      Time without a response after which a primary or backup is considered lost. Confirms wait at most this long for
                      an unresponsive backup. From `200ms` to `5m`, and at most `leaseDuration`. Default: `2s`.
                    maxLength: 10
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                    x-kubernetes-validations:
                    - message: failover.backupTimeout must be between 200ms and 5m
                      rule: duration(self) >= duration('200ms') && duration(self)
                        <= duration('5m')
                  leaseDuration:
                    default: 10s
                    description: |-
                      Time without a Lease renewal after which the backups elect a new primary without the operator. The primary
                      renews the Lease twice in this time, so a lower value causes more API server writes. From `1s` to `10m`.
                      Default: `10s`.
                    maxLength: 10
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                    x-kubernetes-validations:
                    - message: failover.leaseDuration must be between 1s and 10m
                      rule: duration(self) >= duration('1s') && duration(self) <=
                        duration('10m')
                  promotion:
                    default: Automatic
                    description: |-
                      How a lost primary is replaced. `Automatic` elects an in-sync backup immediately. With `Manual`, the cluster is
                      unavailable, also after a restart of all replicas, until you choose an in-sync replica with `kubectl understudy
                      switchover --to POD` or the annotation `understudy.dev/switchover`. Switchovers work in both modes. Default:
                      `Automatic`.
                    enum:
                    - Automatic
                    - Manual
                    type: string
                  replaceLostBackups:
                    description: |-
                      Replaces a backup whose node stays unavailable, if enough intact copies of the data exist. The operator deletes
                      the backup's pod and PersistentVolumeClaim, and the new pod resyncs from the primary. `{}` uses the default
                      delay. Default: off.
                    nullable: true
                    properties:
                      after:
                        default: 10m
                        description: 'How long a backup must be unavailable before
                          it is replaced. From `30s` to `10080m` (one week). Default:
                          `10m`.'
                        maxLength: 10
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                        x-kubernetes-validations:
                        - message: failover.replaceLostBackups.after must be between
                            30s and 10080m
                          rule: duration(self) >= duration('30s') && duration(self)
                            <= duration('10080m')
                    type: object
                  slowReplicas:
                    description: |-
                      What the primary does about a replica that is much slower than the others. `Avoid` removes such a backup from the
                      in-sync set at once if `minInSync` allows, and switches over if the primary's own disk is slow. `Tolerate` waits for
                      it within `backupTimeout` and `stallTimeout`. A change needs no restart. Default: `Avoid`.
                    enum:
                    - Avoid
                    - Tolerate
                    - null
                    nullable: true
                    type: string
                  stallTimeout:
                    default: 10s
                    description: |-
                      Time without progress in writing its log after which the primary is replaced. It is also the accumulated delay
                      at which a backup counts as slow. From `1s` to `10m`. Default: `10s`.
                    maxLength: 10
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                    x-kubernetes-validations:
                    - message: failover.stallTimeout must be between 1s and 10m
                      rule: duration(self) >= duration('1s') && duration(self) <=
                        duration('10m')
                type: object
                x-kubernetes-validations:
                - message: 'failover.backupTimeout must not be longer than failover.leaseDuration:
                    lower backupTimeout or raise leaseDuration'
                  rule: duration(self.backupTimeout) <= duration(self.leaseDuration)
              gateway:
                description: |-
                  Runs gateways behind the Service `NAME-gateway`. Their clients stay connected during a failover, a switchover or
                  a rolling update of the brokers. Gateways cannot present a client's certificate, so
                  `clients.tls.clientCertificates` must not be `Required`. `{}` uses the defaults. Removing the field deletes the
                  gateways. Default: no gateways.
                nullable: true
                properties:
                  acceptDelay:
                    description: |-
                      How long a terminating gateway still accepts connections and closes none, so that a load balancer can remove it
                      first. At most half of `drainTimeout`. Default: `2s`, or a quarter of `drainTimeout` if less.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  brokerCa:
                    description: |-
                      Secret key with the PEM-encoded CA certificates that verify the brokers' server certificate. Used only with
                      `spec.clients.tls`. Default: the key `ca.crt` in the server certificate's Secret.
                    nullable: true
                    properties:
                      key:
                        default: ca.crt
                        description: 'Secret key that holds the CA certificates. Default:
                          `ca.crt`.'
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: Name of the Secret, in the cluster's namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  brokerServerName:
                    description: |-
                      DNS name that gateways expect in the brokers' server certificate. Used only with `spec.clients.tls`. Set it if
                      your own certificate does not cover the default. Default: `NAME.NAMESPACE.svc`, or the first of `dnsNames`
                      with `onlyDnsNames`.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  disruptionBudget:
                    description: 'The PodDisruptionBudget of the gateways. Default:
                      one eviction at a time.'
                    nullable: true
                    properties:
                      enabled:
                        description: |-
                          Create the budget. Disable it to provide your own, because Kubernetes evicts no pod that two budgets select.
                          Default: `true`.
                        nullable: true
                        type: boolean
                      maxUnavailable:
                        description: |-
                          Pods that may be evicted at once. `0` blocks node drains. For brokers, a value above 1 is limited to `replicas` minus
                          `minInSync`. Default: `1`.
                        format: int32
                        maximum: 100
                        minimum: 0
                        nullable: true
                        type: integer
                    type: object
                  drainTimeout:
                    description: |-
                      Time that a terminating gateway has to close its clients' connections gracefully. The pod's termination grace
                      period is 10 seconds longer. At most `60m`. Default: `30s`.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  image:
                    description: |-
                      Container image of the gateways: a broker image, which contains `understudy-gateway`. A change replaces the
                      gateway pods, whose clients must reconnect. Default: the brokers' image, pinned once a gateway is first ready.
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  imagePullPolicy:
                    description: 'Pull policy for the gateway image. Default: the
                      brokers'' policy, pinned once a gateway is first ready.'
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    - null
                    nullable: true
                    type: string
                  imagePullSecrets:
                    description: |-
                      Secrets in the cluster's namespace for pulling the gateway image. Default: the brokers' Secrets, pinned once a
                      gateway is first ready.
                    items:
                      description: Reference to an object in the cluster's namespace.
                      properties:
                        name:
                          description: Name of the Secret.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    nullable: true
                    type: array
                  logFormat:
                    default: Text
                    description: 'Format of the gateways'' logs. `Json` writes one
                      object per line. Default: `Text`.'
                    enum:
                    - Text
                    - Json
                    type: string
                  maxConnections:
                    description: |-
                      Maximum number of client connections per gateway. Each also counts towards `spec.clients.maxConnections`.
                      Default: `16384`.
                    format: int32
                    maximum: 1048576
                    minimum: 1
                    nullable: true
                    type: integer
                  podTemplate:
                    default:
                      metadata: {}
                    description: |-
                      Overrides merged into the gateways' pod template, as in `spec.podTemplate`. Use it for node selectors,
                      tolerations and affinity: gateways do not inherit `spec.scheduling`.
                    properties:
                      metadata:
                        default: {}
                        description: |-
                          Additional labels and annotations of the pods. The labels `app.kubernetes.io/name`, `app.kubernetes.io/instance`
                          and `app.kubernetes.io/managed-by` and the prefix `understudy.dev/` are reserved.
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            description: Additional pod annotations.
                            type: object
                          labels:
                            additionalProperties:
                              type: string
                            description: Additional pod labels.
                            type: object
                        type: object
                      spec:
                        description: |-
                          Partial Pod spec to merge, for example to add a sidecar container. It cannot set `image`, `command` or `args` of
                          the operator's own container, which is named `broker` or `gateway`.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  proxyProtocol:
                    description: |-
                      Reads the client's address from a PROXY protocol header on the gateways' AMQP ports. Requires a gateway image
                      that supports it. Default: off.
                    nullable: true
                    properties:
                      from:
                        description: |-
                          Networks of the load balancers, in CIDR notation. Connections from these networks must begin with a PROXY
                          protocol v1 or v2 header, and other connections must not. Any host in them can claim any client address.
                        items:
                          maxLength: 43
                          pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                          type: string
                        maxItems: 64
                        minItems: 1
                        type: array
                    required:
                    - from
                    type: object
                  replicas:
                    default: 2
                    description: 'Number of gateway pods. An autoscaler or `kubectl
                      scale` may run more. Default: `2`.'
                    format: int32
                    maximum: 100
                    minimum: 1
                    type: integer
                  resources:
                    default: {}
                    description: |-
                      Resource requests and limits of the gateway container. A gateway slows its clients down when their buffered
                      messages exceed a quarter of the memory limit.
                    properties:
                      limits:
                        additionalProperties:
                          maxLength: 32
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          x-kubernetes-int-or-string: true
                        description: 'Resource limits of the gateway container. Default:
                          `cpu: 2` and `memory: 1Gi`, or the request if higher.'
                        type: object
                      omitCpuLimit:
                        description: 'Set no CPU limit. Cannot be combined with `limits.cpu`.
                          Default: `false`.'
                        type: boolean
                      requests:
                        additionalProperties:
                          maxLength: 32
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          x-kubernetes-int-or-string: true
                        description: 'Resource requests of the gateway container.
                          Default: `cpu: 100m` and `memory: 128Mi`, or the limit if
                          lower.'
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: 'resources cannot have both omitCpuLimit and limits.cpu:
                        remove one'
                      rule: '!has(self.omitCpuLimit) || !self.omitCpuLimit || !has(self.limits)
                        || !(''cpu'' in self.limits)'
                  resumeTimeout:
                    description: |-
                      How long a gateway keeps its clients waiting for a primary before disconnecting them with reply code 320. From
                      `1s` to `60m`. Default: `60s`.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  service:
                    default:
                      type: ClusterIP
                    description: Settings of the Service `NAME-gateway`.
                    properties:
                      amqpNodePort:
                        description: 'Node port for unencrypted AMQP. Requires type
                          `NodePort` or `LoadBalancer`. Default: chosen by Kubernetes.'
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpPort:
                        description: 'Service port for unencrypted AMQP. Default:
                          `5672`.'
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpsNodePort:
                        description: 'Node port for AMQP over TLS. Requires type `NodePort`
                          or `LoadBalancer`. Default: chosen by Kubernetes.'
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpsPort:
                        description: 'Service port for AMQP over TLS. Must differ
                          from `amqpPort`. Default: `5671`.'
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      annotations:
                        additionalProperties:
                          type: string
                        description: Additional Service annotations, for example to
                          configure a cloud load balancer.
                        type: object
                      externalTrafficPolicy:
                        description: |-
                          Routing of external traffic. Requires type `NodePort` or `LoadBalancer`. `Local` accepts traffic only on nodes
                          that run one of the Service's pods, and preserves the client's IP address. Default: `Cluster`.
                        enum:
                        - Cluster
                        - Local
                        - null
                        nullable: true
                        type: string
                      ipFamilies:
                        description: |-
                          IP families of the Services that `ipFamilyPolicy` covers, with the primary family first. Two entries must differ
                          and require a dual-stack policy. Kubernetes does not change the primary family of an existing Service. Default:
                          chosen by Kubernetes.
                        items:
                          enum:
                          - IPv4
                          - IPv6
                          type: string
                        maxItems: 2
                        type: array
                      ipFamilyPolicy:
                        description: |-
                          Whether Services use one IP family or both. `spec.service` sets this for all the cluster's Services, unless
                          `spec.anyService` or `spec.gateway.service` sets this or `ipFamilies`. Default: `SingleStack`.
                        enum:
                        - SingleStack
                        - PreferDualStack
                        - RequireDualStack
                        - null
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional Service labels.
                        type: object
                      loadBalancerClass:
                        description: |-
                          Load balancer implementation. Requires type `LoadBalancer`. Default: the Kubernetes cluster's default
                          implementation.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: 'CIDR ranges that may connect. Requires type
                          `LoadBalancer`. Default: no restriction.'
                        items:
                          type: string
                        maxItems: 64
                        type: array
                      type:
                        default: ClusterIP
                        description: 'Type of the Service. Default: `ClusterIP`.'
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'service.externalTrafficPolicy applies only to NodePort
                        and LoadBalancer Services: change service.type or remove the
                        field'
                      rule: '!has(self.externalTrafficPolicy) || (has(self.type) &&
                        self.type != ''ClusterIP'')'
                    - message: 'service.loadBalancerClass and service.loadBalancerSourceRanges
                        apply only to LoadBalancer Services: change service.type or
                        remove the fields'
                      rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                        || (has(self.type) && self.type == ''LoadBalancer'')'
                    - message: service.ipFamilies can have two entries only if they
                        differ and ipFamilyPolicy is PreferDualStack or RequireDualStack
                      rule: '!has(self.ipFamilies) || self.ipFamilies.size() < 2 ||
                        (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy)
                        && self.ipFamilyPolicy != ''SingleStack'')'
                    - message: 'node ports apply only to NodePort and LoadBalancer
                        Services: change type or remove them'
                      rule: (!has(self.amqpNodePort) && !has(self.amqpsNodePort))
                        || (has(self.type) && self.type != 'ClusterIP')
                  sessionTimeout:
                    description: |-
                      How long the primary keeps a client's session after losing its gateway. If a gateway dies, its clients'
                      unacknowledged messages and exclusive queues stay reserved for this long. From `1s` to `5m`. Default: `10s`.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                type: object
              group:
                description: |-
                  The BrokerGroup that this cluster belongs to. The operator sets this field: to join a group, add the cluster to
                  the group's `spec.join`. Adding or removing it starts a rolling update. Default: no group.
                nullable: true
                properties:
                  catalog:
                    description: Name of the group's first set.
                    maxLength: 40
                    minLength: 1
                    type: string
                  name:
                    description: Name of the BrokerGroup, in the cluster's namespace.
                    maxLength: 40
                    minLength: 1
                    type: string
                required:
                - catalog
                - name
                type: object
              image:
                description: 'Container image of the brokers. Default: the operator''s
                  `UNDERSTUDY_BROKER_IMAGE`.'
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                default: IfNotPresent
                description: 'Pull policy for the broker image. Default: `IfNotPresent`.'
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets in the cluster's namespace for pulling the broker
                  image.
                items:
                  description: Reference to an object in the cluster's namespace.
                  properties:
                    name:
                      description: Name of the Secret.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 8
                type: array
              links:
                default: {}
                description: Credentials for shovels and federation links.
                properties:
                  credentialSecrets:
                    description: |-
                      Secrets in the cluster's namespace that links can name as their credentials. Each may have the keys `username`,
                      `password`, `ca.crt`, `tls.crt` and `tls.key`. Changing the list starts a rolling update; changing a Secret does
                      not.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                type: object
              management:
                default: {}
                description: The management API, the web console and per-queue metrics.
                properties:
                  addToService:
                    description: |-
                      Add the management ports to the primary's Service. This exposes the API wherever that Service is reachable, even
                      outside Kubernetes. Default: true only for a ClusterIP Service without external IPs, `service.annotations` or
                      `service.labels`.
                    nullable: true
                    type: boolean
                  enabled:
                    description: |-
                      Serve the management API and the console: HTTP on port 15672 and, with `clients.tls`, HTTPS on port 15671. Port
                      15672 stays closed unless `clients` allows passwords without TLS. The command line needs neither port. A change
                      starts a rolling update. Default: true, unless `clients.saslMechanisms` allows no password logins.
                    nullable: true
                    type: boolean
                  queueMetrics:
                    description: |-
                      Maximum number of queues with their own Prometheus metrics. Those with a message older than 10 minutes come
                      first, then the deepest; `0` disables these metrics. Independent of `enabled`. A change starts a rolling update.
                      Default: `1000`.
                    format: int32
                    maximum: 100000
                    minimum: 0
                    nullable: true
                    type: integer
                type: object
              memory:
                default:
                  watermarkPercent: 80
                description: Message cache size and memory alarm threshold of each
                  broker.
                properties:
                  budget:
                    description: |-
                      Bytes of message bodies to keep in memory. Other bodies stay on disk and are read ahead of their consumers. Must
                      be below `watermarkPercent` of the memory limit. Default: 40% of the memory limit, or half of `watermarkPercent`
                      if lower.
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  watermarkPercent:
                    default: 80
                    description: |-
                      Block publishers while the primary or an in-sync backup uses more than this percentage of its memory limit. They
                      are unblocked 5 percentage points lower. Deliveries and acknowledgements continue. Default: `80`.
                    format: int32
                    maximum: 100
                    minimum: 10
                    type: integer
                type: object
              minInSync:
                description: |-
                  Minimum number of in-sync replicas, including the primary, needed to confirm a message. With fewer, publishers
                  receive no confirms. Must not exceed `replicas`. Changes apply without a restart. Default: `2`, or `1` with one
                  replica.
                format: int32
                maximum: 9
                minimum: 1
                nullable: true
                type: integer
              mode:
                default: HotStandby
                description: |-
                  How the cluster survives the loss of a node. `HotStandby`: backups replicate the log and take over.
                  `SharedStore`: one broker uses one ReadWriteOncePod volume, and restarts on another node once the old one is
                  fenced; this requires `replicas: 1`, `durability: Fsync` and no `failover.replaceLostBackups`. To switch modes,
                  create a new cluster from a backup or as a standby. Default: `HotStandby`.
                enum:
                - HotStandby
                - SharedStore
                type: string
                x-kubernetes-validations:
                - message: 'mode cannot be changed: create a new cluster from a backup,
                    or as a standby of this one'
                  rule: self == oldSelf
              monitoring:
                default: {}
                description: Integration with the Prometheus Operator.
                properties:
                  podMonitor:
                    description: |-
                      Creates a PodMonitor for this cluster's brokers, and another for its gateways. Requires the Prometheus Operator.
                      Default: no PodMonitor.
                    nullable: true
                    properties:
                      interval:
                        description: 'Scrape interval, such as `15s`. Default: the
                          global interval of Prometheus.'
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels of the PodMonitor, to match the `podMonitorSelector`
                          of your Prometheus.
                        type: object
                    type: object
                type: object
              networkPolicies:
                default:
                  enabled: true
                description: NetworkPolicies for the broker and gateway pods.
                properties:
                  clientsFrom:
                    description: |-
                      Sources that may connect to the AMQP and management ports, as in a NetworkPolicy's `from`. An empty list admits
                      only the cluster's own pods. Default: all sources or, if another ingress policy selects the pods, the namespaces
                      that `sidecars` and `topology` name.
                    items:
                      description: Pods or an IP range that traffic may come from.
                      properties:
                        ipBlock:
                          description: Selects an IP range. Cannot be combined with
                            a selector.
                          nullable: true
                          properties:
                            cidr:
                              description: The range in CIDR notation, such as `10.0.0.0/16`.
                              maxLength: 43
                              pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                              type: string
                            except:
                              description: Smaller ranges within `cidr` to exclude.
                              items:
                                maxLength: 43
                                pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                type: string
                              maxItems: 32
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: 'Selects namespaces by their labels; `{}` selects
                            all. Default: the cluster''s namespace.'
                          nullable: true
                          properties:
                            matchExpressions:
                              description: Requirements that must all be met.
                              items:
                                description: A requirement on one label.
                                properties:
                                  key:
                                    description: Key of the label.
                                    maxLength: 317
                                    minLength: 1
                                    type: string
                                  operator:
                                    description: Relation between the label and `values`.
                                    enum:
                                    - In
                                    - NotIn
                                    - Exists
                                    - DoesNotExist
                                    type: string
                                  values:
                                    description: Values for the operators `In` and
                                      `NotIn`.
                                    items:
                                      type: string
                                    maxItems: 64
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                                x-kubernetes-validations:
                                - message: matchExpressions needs values with the
                                    operators In and NotIn, and none with Exists and
                                    DoesNotExist
                                  rule: (self.operator in ['In', 'NotIn']) == (has(self.values)
                                    && self.values.size() > 0)
                              maxItems: 16
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: Labels that must all be present with these
                                values.
                              type: object
                          type: object
                        podSelector:
                          description: 'Selects pods by their labels. Default: all
                            pods of the selected namespaces.'
                          nullable: true
                          properties:
                            matchExpressions:
                              description: Requirements that must all be met.
                              items:
                                description: A requirement on one label.
                                properties:
                                  key:
                                    description: Key of the label.
                                    maxLength: 317
                                    minLength: 1
                                    type: string
                                  operator:
                                    description: Relation between the label and `values`.
                                    enum:
                                    - In
                                    - NotIn
                                    - Exists
                                    - DoesNotExist
                                    type: string
                                  values:
                                    description: Values for the operators `In` and
                                      `NotIn`.
                                    items:
                                      type: string
                                    maxItems: 64
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                                x-kubernetes-validations:
                                - message: matchExpressions needs values with the
                                    operators In and NotIn, and none with Exists and
                                    DoesNotExist
                                  rule: (self.operator in ['In', 'NotIn']) == (has(self.values)
                                    && self.values.size() > 0)
                              maxItems: 16
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: Labels that must all be present with these
                                values.
                              type: object
                          type: object
                      type: object
                      x-kubernetes-validations:
                      - message: each source in networkPolicies needs either ipBlock,
                          or one or both of podSelector and namespaceSelector
                        rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                    maxItems: 32
                    nullable: true
                    type: array
                  enabled:
                    default: true
                    description: |-
                      Create a NetworkPolicy that restricts the replication port to this cluster's brokers and the operator, and the
                      other ports to `clientsFrom` and `metricsFrom`. Gateways get a similar NetworkPolicy. Default: `true`.
                    type: boolean
                  metricsFrom:
                    description: |-
                      Sources that may connect to the metrics port, as in a NetworkPolicy's `from`. An empty list admits none.
                      Default: all sources, or none if another ingress policy selects the pods.
                    items:
                      description: Pods or an IP range that traffic may come from.
                      properties:
                        ipBlock:
                          description: Selects an IP range. Cannot be combined with
                            a selector.
                          nullable: true
                          properties:
                            cidr:
                              description: The range in CIDR notation, such as `10.0.0.0/16`.
                              maxLength: 43
                              pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                              type: string
                            except:
                              description: Smaller ranges within `cidr` to exclude.
                              items:
                                maxLength: 43
                                pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                type: string
                              maxItems: 32
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: 'Selects namespaces by their labels; `{}` selects
                            all. Default: the cluster''s namespace.'
                          nullable: true
                          properties:
                            matchExpressions:
                              description: Requirements that must all be met.
                              items:
                                description: A requirement on one label.
                                properties:
                                  key:
                                    description: Key of the label.
                                    maxLength: 317
                                    minLength: 1
                                    type: string
                                  operator:
                                    description: Relation between the label and `values`.
                                    enum:
                                    - In
                                    - NotIn
                                    - Exists
                                    - DoesNotExist
                                    type: string
                                  values:
                                    description: Values for the operators `In` and
                                      `NotIn`.
                                    items:
                                      type: string
                                    maxItems: 64
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                                x-kubernetes-validations:
                                - message: matchExpressions needs values with the
                                    operators In and NotIn, and none with Exists and
                                    DoesNotExist
                                  rule: (self.operator in ['In', 'NotIn']) == (has(self.values)
                                    && self.values.size() > 0)
                              maxItems: 16
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: Labels that must all be present with these
                                values.
                              type: object
                          type: object
                        podSelector:
                          description: 'Selects pods by their labels. Default: all
                            pods of the selected namespaces.'
                          nullable: true
                          properties:
                            matchExpressions:
                              description: Requirements that must all be met.
                              items:
                                description: A requirement on one label.
                                properties:
                                  key:
                                    description: Key of the label.
                                    maxLength: 317
                                    minLength: 1
                                    type: string
                                  operator:
                                    description: Relation between the label and `values`.
                                    enum:
                                    - In
                                    - NotIn
                                    - Exists
                                    - DoesNotExist
                                    type: string
                                  values:
                                    description: Values for the operators `In` and
                                      `NotIn`.
                                    items:
                                      type: string
                                    maxItems: 64
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                                x-kubernetes-validations:
                                - message: matchExpressions needs values with the
                                    operators In and NotIn, and none with Exists and
                                    DoesNotExist
                                  rule: (self.operator in ['In', 'NotIn']) == (has(self.values)
                                    && self.values.size() > 0)
                              maxItems: 16
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: Labels that must all be present with these
                                values.
                              type: object
                          type: object
                      type: object
                      x-kubernetes-validations:
                      - message: each source in networkPolicies needs either ipBlock,
                          or one or both of podSelector and namespaceSelector
                        rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                    maxItems: 32
                    nullable: true
                    type: array
                type: object
              podTemplate:
                default:
                  metadata: {}
                description: |-
                  Overrides merged into the generated pod template. Objects merge field by field. Containers, volumes, environment
                  variables and image pull Secrets merge by name, ports by number, volume mounts by path and host aliases by IP
                  address. Other lists are replaced.
                properties:
                  metadata:
                    default: {}
                    description: |-
                      Additional labels and annotations of the pods. The labels `app.kubernetes.io/name`, `app.kubernetes.io/instance`
                      and `app.kubernetes.io/managed-by` and the prefix `understudy.dev/` are reserved.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Additional pod annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Additional pod labels.
                        type: object
                    type: object
                  spec:
                    description: |-
                      Partial Pod spec to merge, for example to add a sidecar container. It cannot set `image`, `command` or `args` of
                      the operator's own container, which is named `broker` or `gateway`.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              primary:
                default: {}
                description: Preferred placement of the primary.
                properties:
                  preferred:
                    description: |-
                      Name of the preferred primary pod, such as `orders-0`. It wins an election among equally up-to-date replicas.
                      The operator switches over to it once it has been in sync for 30 seconds and the primary has not changed for one
                      minute. Default: no preference.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              replicaOf:
                description: |-
                  Makes a new cluster with empty volumes a standby of another one. One pod follows the source and serves no
                  clients; `replicas` applies after the promotion. Set its field `promote`, or run `kubectl understudy promote`.
                  Cannot be combined with `restore`, or added to a cluster that has data. Default: not a standby.
                nullable: true
                properties:
                  addresses:
                    description: '`HOST:PORT` addresses of the source''s standby port,
                      such as its Service `NAME-replication` with port 7673.'
                    items:
                      maxLength: 260
                      minLength: 3
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                  promote:
                    description: |-
                      Promotes the standby, which cannot be undone; `replicaOf` is then ignored. `Planned` waits until the source is sealed
                      and the standby has its whole log. `Emergency` does not wait, and loses the messages that the standby lacks. Default:
                      the standby keeps following.
                    enum:
                    - Planned
                    - Emergency
                    - null
                    nullable: true
                    type: string
                  queues:
                    description: |-
                      Copy only the messages of queues whose name matches this regular expression. Other queues are empty on the
                      standby, so a promotion loses their messages. Cannot be changed. Default: all queues.
                    maxLength: 1024
                    minLength: 1
                    nullable: true
                    type: string
                  tlsSecretName:
                    description: |-
                      Secret in the cluster's namespace with the keys `ca.crt`, `tls.crt` and `tls.key`: a copy of the source's Secret
                      `NAME-standby-client`.
                    maxLength: 253
                    minLength: 1
                    type: string
                  vhosts:
                    description: |-
                      Copy only the messages of virtual hosts whose name matches this regular expression. With `queues`, both must
                      match. Cannot be changed. Default: all virtual hosts.
                    maxLength: 1024
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - addresses
                - tlsSecretName
                type: object
                x-kubernetes-validations:
                - message: 'replicaOf.queues cannot be changed, because the standby
                    has only the messages that it selected: create a new standby with
                    empty volumes'
                  rule: has(self.queues) == has(oldSelf.queues) && (!has(self.queues)
                    || self.queues == oldSelf.queues)
                - message: 'replicaOf.vhosts cannot be changed, because the standby
                    has only the messages that it selected: create a new standby with
                    empty volumes'
                  rule: has(self.vhosts) == has(oldSelf.vhosts) && (!has(self.vhosts)
                    || self.vhosts == oldSelf.vhosts)
              replicas:
                default: 3
                description: |-
                  Number of brokers, including the primary. An even number is fine, because elections need no majority. Default:
                  `3`.
                format: int32
                maximum: 9
                minimum: 1
                type: integer
              replication:
                default:
                  default: all
                  maxCatchUps: 1
                description: Default replication mode, and limits for backups that
                  are catching up.
                properties:
                  catchUpBandwidth:
                    description: |-
                      Maximum total rate at which the primary sends catch-up data to backups, in bytes per second, such as `50Mi`.
                      Must be at least `1Mi` times `maxCatchUps`. Default: unlimited.
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  default:
                    default: all
                    description: |-
                      Replication mode of queues and exchanges declared without `x-understudy-replicate`. `all` replicates definitions
                      and messages, `persistent` definitions and persistent messages, `configuration` only definitions, and `none`
                      nothing. A failover or switchover loses whatever is not replicated, including confirmed messages. Broker images
                      without `persistent` fail to start with it. Default: `all`.
                    enum:
                    - all
                    - configuration
                    - none
                    - persistent
                    type: string
                  maxCatchUps:
                    default: 1
                    description: 'Maximum number of backups that resync from a snapshot
                      concurrently. Others wait. Default: `1`.'
                    format: int32
                    maximum: 8
                    minimum: 1
                    type: integer
                  snapshotSource:
                    description: |-
                      The replica that sends a snapshot's messages: the primary or an in-sync backup. Broker images without
                      `--snapshot-source` fail to start with `Backup`. Default: `Primary`.
                    enum:
                    - Primary
                    - Backup
                    type: string
                type: object
              resources:
                default: {}
                description: |-
                  Resource requests and limits of the broker container. By default, CPU and memory get both a request and a limit,
                  so that a ResourceQuota admits the pod.
                properties:
                  limits:
                    additionalProperties:
                      maxLength: 32
                      pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                      x-kubernetes-int-or-string: true
                    description: 'Resource limits of the broker container. Default:
                      `cpu: 2` and `memory: 1Gi`, or the request if higher.'
                    type: object
                  omitCpuLimit:
                    description: 'Set no CPU limit. Cannot be combined with `limits.cpu`.
                      Default: `false`.'
                    type: boolean
                  requests:
                    additionalProperties:
                      maxLength: 32
                      pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                      x-kubernetes-int-or-string: true
                    description: 'Resource requests of the broker container. Default:
                      `cpu: 200m` and `memory: 512Mi`, or the limit if lower.'
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'resources cannot have both omitCpuLimit and limits.cpu:
                    remove one'
                  rule: '!has(self.omitCpuLimit) || !self.omitCpuLimit || !has(self.limits)
                    || !(''cpu'' in self.limits)'
              restore:
                description: |-
                  Starts a new cluster from a backup. It never overwrites a volume, and has no effect once the cluster has
                  started. Default: the cluster starts empty.
                nullable: true
                properties:
                  access:
                    default:
                      podTemplate:
                        metadata: {}
                    description: Access to the object store.
                    properties:
                      caSecretName:
                        description: Secret with the key `ca.crt`, for an object store
                          with a private CA.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      credentialsSecretName:
                        description: |-
                          Secret whose keys become environment variables, such as `AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT`,
                          `GOOGLE_SERVICE_ACCOUNT_KEY` or `AZURE_STORAGE_ACCOUNT_NAME`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      podTemplate:
                        default:
                          metadata: {}
                        description: |-
                          Overrides merged into the Job's pod template, as in `spec.podTemplate`. The container is named `backup`. By
                          default it has the resources of a broker.
                        properties:
                          metadata:
                            default: {}
                            description: |-
                              Additional labels and annotations of the pods. The labels `app.kubernetes.io/name`, `app.kubernetes.io/instance`
                              and `app.kubernetes.io/managed-by` and the prefix `understudy.dev/` are reserved.
                            properties:
                              annotations:
                                additionalProperties:
                                  type: string
                                description: Additional pod annotations.
                                type: object
                              labels:
                                additionalProperties:
                                  type: string
                                description: Additional pod labels.
                                type: object
                            type: object
                          spec:
                            description: |-
                              Partial Pod spec to merge, for example to add a sidecar container. It cannot set `image`, `command` or `args` of
                              the operator's own container, which is named `broker` or `gateway`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      serviceAccountName:
                        description: |-
                          Existing ServiceAccount for the pod's workload identity. It needs no Kubernetes permissions. Default: the
                          namespace's default ServiceAccount.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  source:
                    description: |-
                      URL of a backup, starting with `s3://`, `gs://` or `az://`. A URL that ends with `/` selects the newest backup
                      under that prefix, and fails if the prefix has backups of several logs.
                    maxLength: 1024
                    minLength: 6
                    pattern: ^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$
                    type: string
                required:
                - source
                type: object
              scheduling:
                default:
                  spread: Preferred
                description: Placement of the broker pods on nodes.
                properties:
                  affinity:
                    description: |-
                      Affinity of the broker pods, as in a Pod's `spec.affinity`. A `podAntiAffinity` here replaces the rule generated
                      from `spread` and the default preference for different zones.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a node must have to run a broker pod.
                    type: object
                  priorityClassName:
                    description: PriorityClass of the broker pods.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  spread:
                    default: Preferred
                    description: |-
                      Pod anti-affinity between this cluster's brokers. `Preferred` puts them on different nodes if enough are eligible,
                      and otherwise spreads them evenly. `Required` never puts two on one node. Default: `Preferred`.
                    enum:
                    - Preferred
                    - Required
                    type: string
                  tolerations:
                    description: Tolerations of the broker pods.
                    items:
                      description: A toleration, as in a Pod's `spec.tolerations`.
                      properties:
                        effect:
                          description: 'Taint effect to match: `NoSchedule`, `PreferNoSchedule`
                            or `NoExecute`. Default: all effects.'
                          nullable: true
                          type: string
                        key:
                          description: Taint key to tolerate. Omit it, with the operator
                            `Exists`, to match every key.
                          nullable: true
                          type: string
                        operator:
                          description: '`Equal` matches taints with the given key
                            and value. `Exists` matches any value. Default: `Equal`.'
                          nullable: true
                          type: string
                        tolerationSeconds:
                          description: 'Seconds that a pod stays on a node after a
                            matching `NoExecute` taint is added. Default: unlimited.'
                          format: int64
                          maximum: 2147483647
                          minimum: 0
                          nullable: true
                          type: integer
                        value:
                          description: Taint value to match with the operator `Equal`.
                          nullable: true
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  topologySpreadConstraints:
                    description: |-
                      Constraints that spread this cluster's pods across zones, racks or other topology domains. Default: spread
                      across nodes and zones where possible.
                    items:
                      description: A topology spread constraint. The operator adds
                        the label selector for this cluster's pods.
                      properties:
                        maxSkew:
                          description: 'Maximum difference in the number of broker
                            pods between two topology domains. Default: `1`.'
                          format: int32
                          maximum: 9
                          minimum: 1
                          type: integer
                        minDomains:
                          description: |-
                            Minimum number of topology domains. While fewer have eligible nodes, no domain gets more than `maxSkew` pods,
                            and the others stay pending. Requires `DoNotSchedule`. Default: no minimum.
                          format: int32
                          maximum: 9
                          minimum: 1
                          nullable: true
                          type: integer
                        topologyKey:
                          description: Node label whose values identify the topology
                            domains, such as `topology.kubernetes.io/zone`.
                          maxLength: 317
                          minLength: 1
                          type: string
                        whenUnsatisfiable:
                          description: 'Whether a pod that would exceed `maxSkew`
                            is scheduled anyway or stays pending. Default: `ScheduleAnyway`.'
                          enum:
                          - ScheduleAnyway
                          - DoNotSchedule
                          type: string
                      required:
                      - topologyKey
                      type: object
                      x-kubernetes-validations:
                      - message: 'minDomains requires whenUnsatisfiable: DoNotSchedule'
                        rule: '!has(self.minDomains) || (has(self.whenUnsatisfiable)
                          && self.whenUnsatisfiable == ''DoNotSchedule'')'
                    maxItems: 8
                    type: array
                type: object
              service:
                default:
                  type: ClusterIP
                description: |-
                  Settings of the Service that routes to the primary and has the cluster's name. For a cloud load balancer, use
                  `anyService` instead.
                properties:
                  amqpNodePort:
                    description: 'Node port for unencrypted AMQP. Requires type `NodePort`
                      or `LoadBalancer`. Default: chosen by Kubernetes.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  amqpPort:
                    description: 'Service port for unencrypted AMQP. Default: `5672`.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  amqpsNodePort:
                    description: 'Node port for AMQP over TLS. Requires type `NodePort`
                      or `LoadBalancer`. Default: chosen by Kubernetes.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  amqpsPort:
                    description: 'Service port for AMQP over TLS. Must differ from
                      `amqpPort`. Default: `5671`.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional Service annotations, for example to configure
                      a cloud load balancer.
                    type: object
                  externalTrafficPolicy:
                    description: |-
                      Routing of external traffic. Requires type `NodePort` or `LoadBalancer`. `Local` accepts traffic only on nodes
                      that run one of the Service's pods, and preserves the client's IP address. Default: `Cluster`.
                    enum:
                    - Cluster
                    - Local
                    - null
                    nullable: true
                    type: string
                  ipFamilies:
                    description: |-
                      IP families of the Services that `ipFamilyPolicy` covers, with the primary family first. Two entries must differ
                      and require a dual-stack policy. Kubernetes does not change the primary family of an existing Service. Default:
                      chosen by Kubernetes.
                    items:
                      enum:
                      - IPv4
                      - IPv6
                      type: string
                    maxItems: 2
                    type: array
                  ipFamilyPolicy:
                    description: |-
                      Whether Services use one IP family or both. `spec.service` sets this for all the cluster's Services, unless
                      `spec.anyService` or `spec.gateway.service` sets this or `ipFamilies`. Default: `SingleStack`.
                    enum:
                    - SingleStack
                    - PreferDualStack
                    - RequireDualStack
                    - null
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional Service labels.
                    type: object
                  loadBalancerClass:
                    description: |-
                      Load balancer implementation. Requires type `LoadBalancer`. Default: the Kubernetes cluster's default
                      implementation.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: 'CIDR ranges that may connect. Requires type `LoadBalancer`.
                      Default: no restriction.'
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    default: ClusterIP
                    description: 'Type of the Service. Default: `ClusterIP`.'
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'service.externalTrafficPolicy applies only to NodePort
                    and LoadBalancer Services: change service.type or remove the field'
                  rule: '!has(self.externalTrafficPolicy) || (has(self.type) && self.type
                    != ''ClusterIP'')'
                - message: 'service.loadBalancerClass and service.loadBalancerSourceRanges
                    apply only to LoadBalancer Services: change service.type or remove
                    the fields'
                  rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                    || (has(self.type) && self.type == ''LoadBalancer'')'
                - message: service.ipFamilies can have two entries only if they differ
                    and ipFamilyPolicy is PreferDualStack or RequireDualStack
                  rule: '!has(self.ipFamilies) || self.ipFamilies.size() < 2 || (self.ipFamilies[0]
                    != self.ipFamilies[1] && has(self.ipFamilyPolicy) && self.ipFamilyPolicy
                    != ''SingleStack'')'
                - message: 'node ports apply only to NodePort and LoadBalancer Services:
                    change type or remove them'
                  rule: (!has(self.amqpNodePort) && !has(self.amqpsNodePort)) || (has(self.type)
                    && self.type != 'ClusterIP')
              sidecars:
                description: |-
                  Prepares namespaces for sidecar gateways. A pod there with the label `understudy.dev/gateway: NAME.NAMESPACE` gets a
                  gateway at `localhost:5672`, and keeps its connections while other nodes are drained. Default: no namespaces.
                nullable: true
                properties:
                  brokerCa:
                    description: 'CA certificates with which sidecars verify the brokers.
                      Default: as for `gateway.brokerCa`.'
                    nullable: true
                    properties:
                      key:
                        default: ca.crt
                        description: 'Secret key that holds the CA certificates. Default:
                          `ca.crt`.'
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: Name of the Secret, in the cluster's namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  brokerServerName:
                    description: 'Name that sidecars expect in the brokers'' certificate.
                      Default: as for `gateway.brokerServerName`.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  namespaces:
                    description: |-
                      Namespaces in which the operator keeps the Secret `NAME.NAMESPACE-sidecar`, with the brokers' addresses and CA. It
                      holds no credentials. List the cluster's own namespace too if applications run there.
                    items:
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 256
                    type: array
                required:
                - namespaces
                type: object
              standbyAccess:
                description: |-
                  Accepts remote standbys at the Service `NAME-replication`, port 7673. They need a copy of the Secret
                  `NAME-standby-client`, which gives read access to all messages and password hashes. `{}` uses the defaults.
                  Adding or removing the field starts a rolling update. Default: no standbys.
                nullable: true
                properties:
                  nodePort:
                    description: 'Node port for standbys. Requires `serviceType` `NodePort`
                      or `LoadBalancer`. Default: chosen by Kubernetes.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  serviceAnnotations:
                    additionalProperties:
                      type: string
                    description: Additional Service annotations, for example to request
                      an internal load balancer.
                    type: object
                  serviceType:
                    default: ClusterIP
                    description: 'Type of the Service `NAME-replication`. Default:
                      `ClusterIP`.'
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                  standbysFrom:
                    description: 'Sources that the NetworkPolicy admits to the standby
                      port. An empty list admits none. Default: all sources.'
                    items:
                      description: Pods or an IP range that traffic may come from.
                      properties:
                        ipBlock:
                          description: Selects an IP range. Cannot be combined with
                            a selector.
                          nullable: true
                          properties:
                            cidr:
                              description: The range in CIDR notation, such as `10.0.0.0/16`.
                              maxLength: 43
                              pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                              type: string
                            except:
                              description: Smaller ranges within `cidr` to exclude.
                              items:
                                maxLength: 43
                                pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                type: string
                              maxItems: 32
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: 'Selects namespaces by their labels; `{}` selects
                            all. Default: the cluster''s namespace.'
                          nullable: true
                          properties:
                            matchExpressions:
                              description: Requirements that must all be met.
                              items:
                                description: A requirement on one label.
                                properties:
                                  key:
                                    description: Key of the label.
                                    maxLength: 317
                                    minLength: 1
                                    type: string
                                  operator:
                                    description: Relation between the label and `values`.
                                    enum:
                                    - In
                                    - NotIn
                                    - Exists
                                    - DoesNotExist
                                    type: string
                                  values:
                                    description: Values for the operators `In` and
                                      `NotIn`.
                                    items:
                                      type: string
                                    maxItems: 64
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                                x-kubernetes-validations:
                                - message: matchExpressions needs values with the
                                    operators In and NotIn, and none with Exists and
                                    DoesNotExist
                                  rule: (self.operator in ['In', 'NotIn']) == (has(self.values)
                                    && self.values.size() > 0)
                              maxItems: 16
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: Labels that must all be present with these
                                values.
                              type: object
                          type: object
                        podSelector:
                          description: 'Selects pods by their labels. Default: all
                            pods of the selected namespaces.'
                          nullable: true
                          properties:
                            matchExpressions:
                              description: Requirements that must all be met.
                              items:
                                description: A requirement on one label.
                                properties:
                                  key:
                                    description: Key of the label.
                                    maxLength: 317
                                    minLength: 1
                                    type: string
                                  operator:
                                    description: Relation between the label and `values`.
                                    enum:
                                    - In
                                    - NotIn
                                    - Exists
                                    - DoesNotExist
                                    type: string
                                  values:
                                    description: Values for the operators `In` and
                                      `NotIn`.
                                    items:
                                      type: string
                                    maxItems: 64
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                                x-kubernetes-validations:
                                - message: matchExpressions needs values with the
                                    operators In and NotIn, and none with Exists and
                                    DoesNotExist
                                  rule: (self.operator in ['In', 'NotIn']) == (has(self.values)
                                    && self.values.size() > 0)
                              maxItems: 16
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: Labels that must all be present with these
                                values.
                              type: object
                          type: object
                      type: object
                      x-kubernetes-validations:
                      - message: each source in networkPolicies needs either ipBlock,
                          or one or both of podSelector and namespaceSelector
                        rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                    maxItems: 32
                    nullable: true
                    type: array
                type: object
                x-kubernetes-validations:
                - message: 'node ports apply only to NodePort and LoadBalancer Services:
                    change serviceType or remove them'
                  rule: (!has(self.nodePort)) || (has(self.serviceType) && self.serviceType
                    != 'ClusterIP')
              storage:
                default:
                  retention:
                    whenDeleted: Retain
                    whenScaled: Retain
                  size: 8Gi
                description: Persistent volume of each replica.
                properties:
                  freeWatermark:
                    description: |-
                      Block publishers while the primary or an in-sync backup has fewer free bytes than this on its volume. They are
                      unblocked 20% higher. Deliveries and acknowledgements continue. At most half of `size`; `0` disables the disk
                      alarm. Default: 10% of the volume, at least `64Mi` and at most `2Gi`.
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  replaceVolumes:
                    description: |-
                      Lets the operator delete claims that have another StorageClass or a larger size than the spec, one replica at a time and
                      only while all others are in sync. Each replica then resyncs onto a new volume. Needs three replicas, and one more than
                      `minInSync`. Default: `false`.
                    type: boolean
                  retention:
                    default:
                      whenDeleted: Retain
                      whenScaled: Retain
                    description: Retention policy for the PersistentVolumeClaims.
                    properties:
                      whenDeleted:
                        default: Retain
                        description: |-
                          Whether deleting the BrokerCluster deletes its PersistentVolumeClaims with all messages. With `Retain`, a new
                          cluster of the same name recovers the messages. Default: `Retain`.
                        enum:
                        - Retain
                        - Delete
                        type: string
                      whenScaled:
                        default: Retain
                        description: 'Whether reducing `replicas` deletes the removed
                          replicas'' PersistentVolumeClaims. Default: `Retain`.'
                        enum:
                        - Retain
                        - Delete
                        type: string
                    type: object
                  size:
                    default: 8Gi
                    description: |-
                      Size of each replica's volume in bytes. It can be increased if the StorageClass allows volume expansion. After a
                      failed expansion you can lower it to `status.volumeSize`; a smaller value needs `replaceVolumes`. Default: `8Gi`.
                    maxLength: 32
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  storageClassName:
                    description: |-
                      StorageClass of new volumes. Existing ones change only with `replaceVolumes`.
                      Default: the Kubernetes cluster's default StorageClass.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'storage.freeWatermark must be at most half of storage.size,
                    or publishers would be blocked too early: lower freeWatermark
                    or raise size'
                  rule: '!has(self.freeWatermark) || quantity(string(self.freeWatermark)).add(quantity(string(self.freeWatermark))).compareTo(quantity(string(self.size)))
                    <= 0'
              topology:
                default: {}
                description: Namespaces that may manage this cluster's contents with
                  topology resources, such as Vhost, User and Queue.
                properties:
                  allowedNamespaces:
                    description: |-
                      Other namespaces whose topology resources may refer to this cluster, or `*` for all. Anyone who can create those
                      resources there can create users and permissions in every virtual host, unless `tenants` confines the namespace.
                      Default: only the cluster's own namespace.
                    items:
                      maxLength: 63
                      pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                      type: string
                    maxItems: 256
                    type: array
                  tenants:
                    description: |-
                      Other namespaces whose topology resources may refer to this cluster, each confined to named virtual hosts. An entry
                      takes precedence over `allowedNamespaces`. Default: none.
                    items:
                      properties:
                        namespace:
                          description: Name of the namespace. The cluster's own namespace
                            is never confined.
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        vhosts:
                          description: Exact names of the virtual hosts that its resources
                            may create and use.
                          items:
                            maxLength: 255
                            minLength: 1
                            type: string
                          maxItems: 256
                          type: array
                      required:
                      - namespace
                      - vhosts
                      type: object
                    maxItems: 256
                    type: array
                type: object
              update:
                default:
                  strategy: Automatic
                description: |-
                  Rolling update settings. When the pod template changes, the operator replaces the backups one at a time, waits
                  for each to be in sync, performs a switchover, and replaces the old primary last.
                properties:
                  strategy:
                    default: Automatic
                    description: |-
                      How a rolling update replaces the primary. `Automatic` performs the switchover. `Supervised` updates the backups
                      and then waits for you to run `kubectl understudy switchover` or, with one replica, to delete the pod. Default:
                      `Automatic`.
                    enum:
                    - Automatic
                    - Supervised
                    type: string
                  windows:
                    description: |-
                      Weekly maintenance windows in which a rolling update may replace working pods. An unfinished update resumes in
                      the next window. Failing pods are replaced at any time, and changes that need no restart apply at once. Default:
                      no restriction.
                    items:
                      description: A weekly maintenance window, in UTC.
                      properties:
                        days:
                          description: 'Days on which the window opens, in UTC. Default:
                            every day.'
                          items:
                            enum:
                            - Monday
                            - Tuesday
                            - Wednesday
                            - Thursday
                            - Friday
                            - Saturday
                            - Sunday
                            type: string
                          maxItems: 7
                          type: array
                        duration:
                          description: Length of the window in minutes, from `10m`
                            to `1440m`.
                          maxLength: 5
                          pattern: ^[0-9]+m$
                          type: string
                        start:
                          description: Opening time of the window, as `HH:MM` in UTC,
                            such as `02:30`.
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                          type: string
                      required:
                      - duration
                      - start
                      type: object
                    maxItems: 14
                    type: array
                type: object
              users:
                default: {}
                description: |-
                  The initial user, which has full access to every virtual host. The operator publishes its `username`,
                  `password`, `host`, `port` and `uri` in the Secret `NAME-user`.
                properties:
                  secretName:
                    description: |-
                      Existing Secret in the cluster's namespace with the keys `username` and `password`. Changes apply to new
                      connections within two minutes. Default: generated credentials.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
            type: object
            x-kubernetes-validations:
            - message: 'minInSync must not be greater than replicas, or no message
                could be confirmed: lower minInSync or add replicas'
              rule: '!has(self.minInSync) || self.minInSync <= self.replicas'
            - message: 'gateway cannot be used when clients.tls.clientCertificates
                is Required, because a gateway cannot present a client''s certificate
                to the brokers: set clientCertificates to Optional or remove gateway'
              rule: '!has(self.gateway) || !has(self.clients) || !has(self.clients.tls)
                || !has(self.clients.tls.clientCertificates) || self.clients.tls.clientCertificates
                != ''Required'''
            - message: 'anyService sends clients to backups, so it requires clients.backupConnections:
                Relay'
              rule: '!has(self.anyService) || !has(self.clients) || !has(self.clients.backupConnections)
                || self.clients.backupConnections == ''Relay'''
            - message: 'restore cannot be used with replicaOf, because a standby gets
                its data from its source: remove one of them'
              rule: '!has(self.restore) || !has(self.replicaOf)'
            - message: 'mode SharedStore runs one broker on one volume: set replicas
                to 1'
              rule: self.mode != 'SharedStore' || self.replicas == 1
            - message: 'mode SharedStore keeps the only copy on its volume: set durability
                to Fsync'
              rule: self.mode != 'SharedStore' || self.durability == 'Fsync'
            - message: 'mode SharedStore has no backups to replace: remove failover.replaceLostBackups'
              rule: self.mode != 'SharedStore' || !has(self.failover) || !has(self.failover.replaceLostBackups)
          status:
            default:
              observedGeneration: -1
            description: 'State of the cluster as observed by the operator. It is
              informational: elections use the Lease.'
            nullable: true
            properties:
              backup:
                description: State of the scheduled backups. Present only with `spec.backup`.
                nullable: true
                properties:
                  lastScheduleTime:
                    description: Scheduled time of the last backup.
                    format: date-time
                    nullable: true
                    type: string
                  lastSuccessTime:
                    description: When the last successful backup finished.
                    format: date-time
                    nullable: true
                    type: string
                  running:
                    default: false
                    description: Whether a backup is running.
                    type: boolean
                type: object
              clusterVersion:
                description: |-
                  Version of the log format and replication protocol in use. It is raised once every replica supports the next
                  version; brokers that do not support it can then no longer join.
                format: int64
                nullable: true
                type: integer
              conditions:
                default: []
                description: |-
                  Conditions of the cluster. `Available`, `Ready`, `Durable`, `Progressing`, `ControlPlaneReachable` and
                  `ResourcesAvailable` are always present. `Reconciling` and `Stalled` are present only while true.
                  `VolumesGrown`, `VolumesMatch`, `SidecarsConfigured`,
                  `ReplicasSpread`, `DrainTolerated`, `BackupReplaced`, `LinksResumed`, `SpecPlausible`, `DefaultsCurrent`,
                  `NetworkOpen`, `UsersManaged` and `ScheduledBackupSucceeded` are present only while false.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ""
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
                      - "True"
                      - "False"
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
              definitions:
                description: Result of the last import of `spec.definitions`.
                nullable: true
                properties:
                  at:
                    description: Time of the import.
                    format: date-time
                    type: string
                  changed:
                    description: Number of entries created or updated.
                    format: int64
                    type: integer
                  hash:
                    description: Hash of the imported definitions.
                    type: string
                  problems:
                    description: The first 20 entries that were rejected or that conflict
                      with an existing object.
                    items:
                      type: string
                    type: array
                  unchanged:
                    description: Number of entries that already existed as defined.
                    format: int64
                    type: integer
                required:
                - at
                - changed
                - hash
                - unchanged
                type: object
              epoch:
                description: Current epoch. It increases with every change of primary.
                format: int64
                nullable: true
                type: integer
              failovers:
                description: The last ten changes of primary, newest first.
                items:
                  description: A change of primary that the operator observed.
                  properties:
                    detectMs:
                      description: |-
                        Milliseconds from the last contact with the previous primary to the operator's decision to replace it. Omitted
                        unless the operator ran the election.
                      format: int64
                      nullable: true
                      type: integer
                    electMs:
                      description: |-
                        Milliseconds from the operator's decision until the Lease named the new primary. Omitted unless the operator ran
                        the election.
                      format: int64
                      nullable: true
                      type: integer
                    electedAt:
                      description: When the operator saw the new primary in the Lease.
                        Omitted if no operator was running.
                      format: date-time
                      nullable: true
                      type: string
                    epoch:
                      description: Epoch of the new primary.
                      format: int64
                      type: integer
                    from:
                      description: Pod name of the previous primary, if any.
                      nullable: true
                      type: string
                    noticedAt:
                      description: When the operator noticed the loss of the previous
                        primary, if it did.
                      format: date-time
                      nullable: true
                      type: string
                    promoteMs:
                      description: |-
                        Milliseconds from the Lease update until the new primary served clients. Omitted unless the operator observed
                        both.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Machine-readable reason for the change, such as
                        `PrimaryGone`.
                      type: string
                    routeMs:
                      description: |-
                        Milliseconds from the Lease update until the Service routed to the new primary. Omitted unless the operator
                        observed both.
                      format: int64
                      nullable: true
                      type: integer
                    servingAt:
                      description: When the new primary reported that it serves clients.
                      format: date-time
                      nullable: true
                      type: string
                    to:
                      description: Pod name of the new primary.
                      type: string
                  required:
                  - epoch
                  - reason
                  - to
                  type: object
                type: array
              gateway:
                description: State of the gateways. Present only with `spec.gateway`.
                nullable: true
                properties:
                  address:
                    default: ""
                    description: Host and port of the Service `NAME-gateway`. The
                      port is the TLS port if gateways accept only TLS.
                    type: string
                  image:
                    description: Container image in the gateways' Deployment.
                    nullable: true
                    type: string
                  readyReplicas:
                    default: 0
                    description: Number of gateway pods ready to accept clients.
                    format: int32
                    type: integer
                  replicas:
                    default: 0
                    description: Number of gateway pods, excluding terminating ones.
                    format: int32
                    type: integer
                type: object
              inSync:
                default: []
                description: Names of the in-sync pods. Each holds every confirmed
                  message and can be elected primary.
                items:
                  type: string
                type: array
              inSyncReplicas:
                default: 0
                description: Number of in-sync replicas, including the primary.
                format: int32
                type: integer
              lastFailover:
                description: The most recent change of primary, by failover or switchover.
                nullable: true
                properties:
                  detectMs:
                    description: |-
                      Milliseconds from the last contact with the previous primary to the operator's decision to replace it. Omitted
                      unless the operator ran the election.
                    format: int64
                    nullable: true
                    type: integer
                  electMs:
                    description: |-
                      Milliseconds from the operator's decision until the Lease named the new primary. Omitted unless the operator ran
                      the election.
                    format: int64
                    nullable: true
                    type: integer
                  electedAt:
                    description: When the operator saw the new primary in the Lease.
                      Omitted if no operator was running.
                    format: date-time
                    nullable: true
                    type: string
                  epoch:
                    description: Epoch of the new primary.
                    format: int64
                    type: integer
                  from:
                    description: Pod name of the previous primary, if any.
                    nullable: true
                    type: string
                  noticedAt:
                    description: When the operator noticed the loss of the previous
                      primary, if it did.
                    format: date-time
                    nullable: true
                    type: string
                  promoteMs:
                    description: |-
                      Milliseconds from the Lease update until the new primary served clients. Omitted unless the operator observed
                      both.
                    format: int64
                    nullable: true
                    type: integer
                  reason:
                    description: Machine-readable reason for the change, such as `PrimaryGone`.
                    type: string
                  routeMs:
                    description: |-
                      Milliseconds from the Lease update until the Service routed to the new primary. Omitted unless the operator
                      observed both.
                    format: int64
                    nullable: true
                    type: integer
                  servingAt:
                    description: When the new primary reported that it serves clients.
                    format: date-time
                    nullable: true
                    type: string
                  to:
                    description: Pod name of the new primary.
                    type: string
                required:
                - epoch
                - reason
                - to
                type: object
              lastSwitchover:
                description: |-
                  Result of the last request made with the annotation `understudy.dev/switchover` or
                  `understudy.dev/force-primary`.
                nullable: true
                properties:
                  at:
                    description: When the operator answered the request.
                    format: date-time
                    type: string
                  gapMs:
                    description: |-
                      Milliseconds from the request to the previous primary until the new primary served clients. Omitted if no
                      switchover took place.
                    format: int64
                    nullable: true
                    type: integer
                  message:
                    description: Human-readable explanation of the outcome.
                    type: string
                  outcome:
                    description: 'Result of the request: `Done` if the pod is now
                      the primary, `Refused` if the primary did not change.'
                    enum:
                    - Done
                    - Refused
                    - Unknown
                    type: string
                  to:
                    description: Name of the pod requested as primary.
                    type: string
                required:
                - at
                - message
                - outcome
                - to
                type: object
              observedGeneration:
                description: The `metadata.generation` that this status describes.
                  `-1` until the operator has seen the cluster.
                format: int64
                nullable: true
                type: integer
              observers:
                description: Up to 16 remote standbys and running backups that read
                  this cluster's log.
                items:
                  description: A remote standby or a running backup, as the primary
                    sees it.
                  properties:
                    catchingUp:
                      default: false
                      description: Whether it is copying a snapshot. The lag then
                        covers only later records.
                      type: boolean
                    connected:
                      default: false
                      description: Whether it is connected to the primary.
                      type: boolean
                    lag:
                      default:
                        bytes: 0
                        records: 0
                        seconds: 0
                      description: The confirmed records that it has not written.
                      properties:
                        bytes:
                          description: Their size in bytes.
                          format: int64
                          type: integer
                        records:
                          description: Number of records.
                          format: int64
                          type: integer
                        seconds:
                          description: Age of the oldest one in seconds.
                          format: double
                          type: number
                      required:
                      - bytes
                      - records
                      - seconds
                      type: object
                    name:
                      description: Name of the observing broker.
                      type: string
                    store:
                      description: ID of its store, which distinguishes observers
                        of the same name.
                      type: string
                  required:
                  - name
                  - store
                  type: object
                type: array
              primary:
                description: Name of the primary's pod, which holds the Lease.
                nullable: true
                type: string
              replicaStatuses:
                default: []
                description: Status of each replica.
                items:
                  properties:
                    catchUp:
                      description: Progress of the replica's catch-up, if any.
                      nullable: true
                      properties:
                        bytes:
                          description: Total bytes to copy.
                          format: int64
                          type: integer
                        bytesDone:
                          description: Bytes copied so far.
                          format: int64
                          type: integer
                        bytesPerSecond:
                          default: 0
                          description: Current transfer rate in bytes per second.
                          format: int64
                          type: integer
                        messages:
                          default: 0
                          description: Total messages to copy.
                          format: int64
                          type: integer
                        messagesDone:
                          default: 0
                          description: Messages copied so far.
                          format: int64
                          type: integer
                        queues:
                          description: Total queues to copy.
                          format: int64
                          type: integer
                        queuesDone:
                          description: Queues copied so far.
                          format: int64
                          type: integer
                        remainingSeconds:
                          description: Estimated seconds until the catch-up completes
                            at the current rate.
                          format: int64
                          nullable: true
                          type: integer
                      required:
                      - bytes
                      - bytesDone
                      - queues
                      - queuesDone
                      type: object
                    inSync:
                      description: Whether the replica is in the in-sync set.
                      type: boolean
                    lag:
                      description: Number of records in the primary's log that the
                        replica has not made durable.
                      format: int64
                      nullable: true
                      type: integer
                    message:
                      description: Explanation of any problem with the replica.
                      nullable: true
                      type: string
                    name:
                      description: Name of the replica's pod.
                      type: string
                    node:
                      description: Node of the replica's pod. Reported only in a group.
                      nullable: true
                      type: string
                    position:
                      description: Position of the last record in the replica's log,
                        as `epoch:index`.
                      nullable: true
                      type: string
                    role:
                      description: |-
                        Role of the replica, such as `Recovering` (reading its log), `Idle` (following no primary), `Ended` (shutting
                        down or failed), `Unreachable` (from the operator) or `Absent` (no pod).
                      enum:
                      - Primary
                      - Backup
                      - CatchingUp
                      - Recovering
                      - Idle
                      - Ended
                      - Unreachable
                      - Absent
                      - Unknown
                      type: string
                  required:
                  - inSync
                  - name
                  - role
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              replicas:
                default: 0
                description: Number of broker pods that exist. Used by the scale subresource.
                format: int32
                type: integer
              sealed:
                description: Whether the cluster is sealed for a planned promotion,
                  and refuses clients.
                type: boolean
              selector:
                description: Label selector of the broker pods. Used by the scale
                  subresource.
                nullable: true
                type: string
              standby:
                description: State of this cluster's copy of its source. Present only
                  while it is a standby that the operator can reach.
                nullable: true
                properties:
                  lag:
                    description: The source's last report of the lag. Without new
                      reports, the seconds keep growing.
                    nullable: true
                    properties:
                      bytes:
                        description: Their size in bytes.
                        format: int64
                        type: integer
                      records:
                        description: Number of records.
                        format: int64
                        type: integer
                      seconds:
                        description: Age of the oldest one in seconds.
                        format: double
                        type: number
                    required:
                    - bytes
                    - records
                    - seconds
                    type: object
                  message:
                    description: Why the standby does not follow its source.
                    nullable: true
                    type: string
                  position:
                    description: |-
                      Position of the last record that a promotion would keep, as `epoch:index`. Omitted until the first snapshot is
                      complete.
                    nullable: true
                    type: string
                  promoted:
                    default: false
                    description: Whether the standby has been promoted and waits for
                      its restart.
                    type: boolean
                type: object
              uid:
                description: |-
                  UID of the BrokerCluster this status describes. If it differs from `metadata.uid`, the status comes from an
                  earlier cluster of the same name.
                nullable: true
                type: string
              volumeSize:
                description: |-
                  Size that every replica's volume has reached. `spec.storage.size` can be lowered to this
                  value.
                maxLength: 32
                pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                x-kubernetes-int-or-string: true
            type: object
        required:
        - spec
        title: BrokerCluster
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name is used in Service and pod names: use at most 40
            lowercase letters, digits and ''-'', starting with a letter and not ending
            with ''-'''
          rule: self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - fieldPath: .spec.storage.size
          message: 'storage.size can only grow, because volumes cannot shrink: use
            at least the previous size, or status.volumeSize after a failed expansion,
            or set storage.replaceVolumes'
          rule: (has(self.spec.storage.replaceVolumes) && self.spec.storage.replaceVolumes)
            || quantity(string(self.spec.storage.size)).compareTo(quantity(string(oldSelf.spec.storage.size)))
            >= 0 || (has(oldSelf.status) && has(oldSelf.status.volumeSize) && quantity(string(self.spec.storage.size)).compareTo(quantity(string(oldSelf.status.volumeSize)))
            >= 0)
        - fieldPath: .spec.replicaOf
          message: 'replicaOf cannot be added to a cluster that has its own data:
            remove the field, or create the standby as a new cluster with empty volumes'
          rule: (has(self.spec.replicaOf) && has(self.spec.replicaOf.promote)) ||
            !has(self.spec.replicaOf) || has(oldSelf.spec.replicaOf) || !has(oldSelf.status)
            || !has(oldSelf.status.epoch)
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: brokergroups.understudy.dev
spec:
  group: understudy.dev
  names:
    categories:
    - all
    kind: BrokerGroup
    plural: brokergroups
    shortNames:
    - ubg
    singular: brokergroup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.setCount
      name: Sets
      type: integer
    - jsonPath: .status.readySets
      name: Ready-Sets
      type: integer
    - jsonPath: .status.vhostCount
      name: Vhosts
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.catalog
      name: First-Set
      priority: 1
      type: string
    - jsonPath: .status.gateway.address
      name: Address
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Several BrokerClusters, called sets, that share users and gateways.
          Each virtual host is served by one set.
        properties:
          spec:
            description: 'Desired state of a group: several broker clusters, called
              sets, that serve clients at one address.'
            properties:
              backup:
                description: |-
                  Scheduled backups of the whole group, each in one object. Unlike those of `template.backup`, the sets' files agree
                  on where every virtual host is. Default: none.
                nullable: true
                properties:
                  access:
                    default:
                      podTemplate:
                        metadata: {}
                    description: Access to the object store.
                    properties:
                      caSecretName:
                        description: Secret with the key `ca.crt`, for an object store
                          with a private CA.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      credentialsSecretName:
                        description: |-
                          Secret whose keys become environment variables, such as `AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT`,
                          `GOOGLE_SERVICE_ACCOUNT_KEY` or `AZURE_STORAGE_ACCOUNT_NAME`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      podTemplate:
                        default:
                          metadata: {}
                        description: |-
                          Overrides merged into the Job's pod template, as in `spec.podTemplate`. The container is named `backup`. By
                          default it has the resources of a broker.
                        properties:
                          metadata:
                            default: {}
                            description: |-
                              Additional labels and annotations of the pods. The labels `app.kubernetes.io/name`, `app.kubernetes.io/instance`
                              and `app.kubernetes.io/managed-by` and the prefix `understudy.dev/` are reserved.
                            properties:
                              annotations:
                                additionalProperties:
                                  type: string
                                description: Additional pod annotations.
                                type: object
                              labels:
                                additionalProperties:
                                  type: string
                                description: Additional pod labels.
                                type: object
                            type: object
                          spec:
                            description: |-
                              Partial Pod spec to merge, for example to add a sidecar container. It cannot set `image`, `command` or `args` of
                              the operator's own container, which is named `broker` or `gateway`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      serviceAccountName:
                        description: |-
                          Existing ServiceAccount for the pod's workload identity. It needs no Kubernetes permissions. Default: the
                          namespace's default ServiceAccount.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  destination:
                    description: |-
                      Prefix for the backups: `s3://BUCKET/PATH/`, `gs://BUCKET/PATH/` or `az://CONTAINER/PATH/`. Give each cluster
                      its own, because a restore from a shared prefix must name one backup.
                    maxLength: 1024
                    minLength: 6
                    pattern: ^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$
                    type: string
                  keep:
                    description: 'Number of backups to keep. Older ones are deleted
                      after each successful backup. Default: all are kept.'
                    format: int32
                    maximum: 10000
                    minimum: 1
                    nullable: true
                    type: integer
                  schedule:
                    description: Schedule in the CronJob format, in UTC, such as `0
                      3 * * *`.
                    maxLength: 128
                    minLength: 1
                    type: string
                  suspend:
                    default: false
                    description: 'Start no backups. They are also suspended while
                      the cluster is hibernated or a standby. Default: `false`.'
                    type: boolean
                required:
                - destination
                - schedule
                type: object
              drain:
                description: Sets that move all their virtual hosts to other sets
                  and get no new ones. They keep running.
                items:
                  maxLength: 40
                  minLength: 1
                  type: string
                maxItems: 64
                type: array
              gateway:
                default:
                  logFormat: Text
                  podTemplate:
                    metadata: {}
                  replicas: 2
                  resources: {}
                  service:
                    type: ClusterIP
                description: |-
                  The gateways behind the Service `NAME-gateway`, through which clients reach every set; see `kubectl explain
                  brokercluster.spec.gateway`.
                properties:
                  acceptDelay:
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  brokerCa:
                    nullable: true
                    properties:
                      key:
                        default: ca.crt
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  brokerServerName:
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  disruptionBudget:
                    nullable: true
                    properties:
                      enabled:
                        nullable: true
                        type: boolean
                      maxUnavailable:
                        format: int32
                        maximum: 100
                        minimum: 0
                        nullable: true
                        type: integer
                    type: object
                  drainTimeout:
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  image:
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  imagePullPolicy:
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    - null
                    nullable: true
                    type: string
                  imagePullSecrets:
                    items:
                      properties:
                        name:
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    nullable: true
                    type: array
                  logFormat:
                    default: Text
                    enum:
                    - Text
                    - Json
                    type: string
                  maxConnections:
                    format: int32
                    maximum: 1048576
                    minimum: 1
                    nullable: true
                    type: integer
                  podTemplate:
                    default:
                      metadata: {}
                    properties:
                      metadata:
                        default: {}
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            type: object
                          labels:
                            additionalProperties:
                              type: string
                            type: object
                        type: object
                      spec:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  proxyProtocol:
                    nullable: true
                    properties:
                      from:
                        items:
                          maxLength: 43
                          pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                          type: string
                        maxItems: 64
                        minItems: 1
                        type: array
                    required:
                    - from
                    type: object
                  replicas:
                    default: 2
                    format: int32
                    maximum: 100
                    minimum: 1
                    type: integer
                  resources:
                    default: {}
                    properties:
                      limits:
                        additionalProperties:
                          maxLength: 32
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          x-kubernetes-int-or-string: true
                        type: object
                      omitCpuLimit:
                        type: boolean
                      requests:
                        additionalProperties:
                          maxLength: 32
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          x-kubernetes-int-or-string: true
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: 'resources cannot have both omitCpuLimit and limits.cpu:
                        remove one'
                      rule: '!has(self.omitCpuLimit) || !self.omitCpuLimit || !has(self.limits)
                        || !(''cpu'' in self.limits)'
                  resumeTimeout:
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  service:
                    default:
                      type: ClusterIP
                    properties:
                      amqpNodePort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpPort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpsNodePort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpsPort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      annotations:
                        additionalProperties:
                          type: string
                        type: object
                      externalTrafficPolicy:
                        enum:
                        - Cluster
                        - Local
                        - null
                        nullable: true
                        type: string
                      ipFamilies:
                        items:
                          enum:
                          - IPv4
                          - IPv6
                          type: string
                        maxItems: 2
                        type: array
                      ipFamilyPolicy:
                        enum:
                        - SingleStack
                        - PreferDualStack
                        - RequireDualStack
                        - null
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        type: object
                      loadBalancerClass:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        items:
                          type: string
                        maxItems: 64
                        type: array
                      type:
                        default: ClusterIP
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'service.externalTrafficPolicy applies only to NodePort
                        and LoadBalancer Services: change service.type or remove the
                        field'
                      rule: '!has(self.externalTrafficPolicy) || (has(self.type) &&
                        self.type != ''ClusterIP'')'
                    - message: 'service.loadBalancerClass and service.loadBalancerSourceRanges
                        apply only to LoadBalancer Services: change service.type or
                        remove the fields'
                      rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                        || (has(self.type) && self.type == ''LoadBalancer'')'
                    - message: service.ipFamilies can have two entries only if they
                        differ and ipFamilyPolicy is PreferDualStack or RequireDualStack
                      rule: '!has(self.ipFamilies) || self.ipFamilies.size() < 2 ||
                        (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy)
                        && self.ipFamilyPolicy != ''SingleStack'')'
                    - message: 'node ports apply only to NodePort and LoadBalancer
                        Services: change type or remove them'
                      rule: (!has(self.amqpNodePort) && !has(self.amqpsNodePort))
                        || (has(self.type) && self.type != 'ClusterIP')
                  sessionTimeout:
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                type: object
              join:
                description: |-
                  Existing BrokerClusters in this namespace that join the group with their data. They keep their own spec and are
                  never deleted with the group. Removing a name drains that cluster and then releases it. When the group is
                  created, the first entry becomes the first set. None may have the group's name, because their Secrets
                  `NAME-user` would collide.
                items:
                  maxLength: 40
                  minLength: 1
                  type: string
                maxItems: 64
                type: array
              placement:
                description: |-
                  Rules that place a virtual host when it is created. The first match applies; without one, the least loaded set
                  is chosen.
                items:
                  description: Where new virtual hosts with a matching name go.
                  properties:
                    pattern:
                      description: Regular expression that matches any part of the
                        virtual host's name.
                      maxLength: 255
                      type: string
                    set:
                      description: 'Name of the set that gets the virtual host. Specify
                        either this or `spread: true`.'
                      maxLength: 40
                      minLength: 1
                      nullable: true
                      type: string
                    spread:
                      description: 'Spread the virtual host over all sets, so that
                        each of its queues has a fragment in every set. Default: `false`.'
                      type: boolean
                  required:
                  - pattern
                  type: object
                  x-kubernetes-validations:
                  - message: 'a placement rule needs either set or spread: true'
                    rule: has(self.set) != (has(self.spread) && self.spread)
                maxItems: 64
                type: array
              restore:
                description: |-
                  Starts a new group, or single sets, from a backup. It never overwrites a volume, and has no effect on a set that
                  has started. Default: sets start empty.
                nullable: true
                properties:
                  access:
                    default:
                      podTemplate:
                        metadata: {}
                    description: Access to the object store.
                    properties:
                      caSecretName:
                        description: Secret with the key `ca.crt`, for an object store
                          with a private CA.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      credentialsSecretName:
                        description: |-
                          Secret whose keys become environment variables, such as `AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT`,
                          `GOOGLE_SERVICE_ACCOUNT_KEY` or `AZURE_STORAGE_ACCOUNT_NAME`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      podTemplate:
                        default:
                          metadata: {}
                        description: |-
                          Overrides merged into the Job's pod template, as in `spec.podTemplate`. The container is named `backup`. By
                          default it has the resources of a broker.
                        properties:
                          metadata:
                            default: {}
                            description: |-
                              Additional labels and annotations of the pods. The labels `app.kubernetes.io/name`, `app.kubernetes.io/instance`
                              and `app.kubernetes.io/managed-by` and the prefix `understudy.dev/` are reserved.
                            properties:
                              annotations:
                                additionalProperties:
                                  type: string
                                description: Additional pod annotations.
                                type: object
                              labels:
                                additionalProperties:
                                  type: string
                                description: Additional pod labels.
                                type: object
                            type: object
                          spec:
                            description: |-
                              Partial Pod spec to merge, for example to add a sidecar container. It cannot set `image`, `command` or `args` of
                              the operator's own container, which is named `broker` or `gateway`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      serviceAccountName:
                        description: |-
                          Existing ServiceAccount for the pod's workload identity. It needs no Kubernetes permissions. Default: the
                          namespace's default ServiceAccount.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  sets:
                    description: |-
                      The sets that start from the backup whenever the group creates their BrokerClusters. Default: the sets of a new
                      group, but none that is added or created again later.
                    items:
                      maxLength: 40
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                  source:
                    description: |-
                      URL of a group's backup, starting with `s3://`, `gs://` or `az://`. If `sets` has exactly one entry, it may also
                      be that set's own backup, or end with `/` to select the newest backup under that prefix.
                    maxLength: 1024
                    minLength: 6
                    pattern: ^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$
                    type: string
                required:
                - source
                type: object
              sets:
                default: 0
                description: |-
                  Number of sets that the group creates from `template`, named `NAME-0`, `NAME-1` and so on. Lowering it drains
                  and then deletes the last sets. `0` requires an entry in `join`. Default: `0`.
                format: int32
                maximum: 64
                minimum: 0
                type: integer
              sidecars:
                description: |-
                  Prepares namespaces for sidecar gateways. A pod there with the label `understudy.dev/gateway: NAME.NAMESPACE` gets a
                  gateway at `localhost:5672`, and keeps its connections while other nodes are drained. Default: no namespaces.
                nullable: true
                properties:
                  brokerCa:
                    description: 'CA certificates with which sidecars verify the brokers.
                      Default: as for `gateway.brokerCa`.'
                    nullable: true
                    properties:
                      key:
                        default: ca.crt
                        description: 'Secret key that holds the CA certificates. Default:
                          `ca.crt`.'
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: Name of the Secret, in the cluster's namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  brokerServerName:
                    description: 'Name that sidecars expect in the brokers'' certificate.
                      Default: as for `gateway.brokerServerName`.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  namespaces:
                    description: |-
                      Namespaces in which the operator keeps the Secret `NAME.NAMESPACE-sidecar`, with the brokers' addresses and CA. It
                      holds no credentials. List the cluster's own namespace too if applications run there.
                    items:
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 256
                    type: array
                required:
                - namespaces
                type: object
              spreadPrimaries:
                default: true
                description: 'Switch primaries over, one at a time, until they are
                  spread evenly over the nodes. Default: `true`.'
                type: boolean
              template:
                default:
                  broker: {}
                  clients:
                    backupConnections: Relay
                    plaintext: Serve
                  commonMetadata: {}
                  durability: Fsync
                  failover:
                    backupTimeout: 2s
                    leaseDuration: 10s
                    promotion: Automatic
                    stallTimeout: 10s
                  imagePullPolicy: IfNotPresent
                  links: {}
                  management: {}
                  memory:
                    watermarkPercent: 80
                  mode: HotStandby
                  monitoring: {}
                  networkPolicies:
                    enabled: true
                  podTemplate:
                    metadata: {}
                  primary: {}
                  replicas: 3
                  replication:
                    default: all
                    maxCatchUps: 1
                  resources: {}
                  scheduling:
                    spread: Preferred
                  service:
                    type: ClusterIP
                  storage:
                    retention:
                      whenDeleted: Retain
                      whenScaled: Retain
                    size: 8Gi
                  topology: {}
                  update:
                    strategy: Automatic
                  users: {}
                description: |-
                  Spec of the BrokerClusters that the group creates; see `kubectl explain brokercluster.spec`. `users` and
                  `definitions` apply to the first set, and each set appends its name to `backup.destination`. The same validation
                  applies, and also refuses `gateway` and `restore` (use the group's), `group`, `primary.preferred` (set it on one
                  BrokerCluster) and `replicaOf` (add a promoted standby to `join`). A change reaches one set at a time.
                properties:
                  anyService:
                    nullable: true
                    properties:
                      amqpPort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpsPort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      annotations:
                        additionalProperties:
                          type: string
                        type: object
                      externalTrafficPolicy:
                        enum:
                        - Cluster
                        - Local
                        - null
                        nullable: true
                        type: string
                      ipFamilies:
                        items:
                          enum:
                          - IPv4
                          - IPv6
                          type: string
                        maxItems: 2
                        type: array
                      ipFamilyPolicy:
                        enum:
                        - SingleStack
                        - PreferDualStack
                        - RequireDualStack
                        - null
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        type: object
                      loadBalancerClass:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        items:
                          type: string
                        maxItems: 64
                        type: array
                      type:
                        default: ClusterIP
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'service.externalTrafficPolicy applies only to NodePort
                        and LoadBalancer Services: change service.type or remove the
                        field'
                      rule: '!has(self.externalTrafficPolicy) || (has(self.type) &&
                        self.type != ''ClusterIP'')'
                    - message: 'service.loadBalancerClass and service.loadBalancerSourceRanges
                        apply only to LoadBalancer Services: change service.type or
                        remove the fields'
                      rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                        || (has(self.type) && self.type == ''LoadBalancer'')'
                    - message: service.ipFamilies can have two entries only if they
                        differ and ipFamilyPolicy is PreferDualStack or RequireDualStack
                      rule: '!has(self.ipFamilies) || self.ipFamilies.size() < 2 ||
                        (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy)
                        && self.ipFamilyPolicy != ''SingleStack'')'
                  backup:
                    nullable: true
                    properties:
                      access:
                        default:
                          podTemplate:
                            metadata: {}
                        properties:
                          caSecretName:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          credentialsSecretName:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          podTemplate:
                            default:
                              metadata: {}
                            properties:
                              metadata:
                                default: {}
                                properties:
                                  annotations:
                                    additionalProperties:
                                      type: string
                                    type: object
                                  labels:
                                    additionalProperties:
                                      type: string
                                    type: object
                                type: object
                              spec:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                          serviceAccountName:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        type: object
                      destination:
                        maxLength: 1024
                        minLength: 6
                        pattern: ^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$
                        type: string
                      keep:
                        format: int32
                        maximum: 10000
                        minimum: 1
                        nullable: true
                        type: integer
                      schedule:
                        maxLength: 128
                        minLength: 1
                        type: string
                      suspend:
                        default: false
                        type: boolean
                    required:
                    - destination
                    - schedule
                    type: object
                  broker:
                    default: {}
                    properties:
                      acceptDifferences:
                        type: boolean
                      announceOwnProduct:
                        type: boolean
                      autoDeleteGrace:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      checkpointRate:
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      checkpointSize:
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      confirmTransientFromMemory:
                        type: boolean
                      handshakeTimeout:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      logFormat:
                        enum:
                        - Text
                        - Json
                        type: string
                      resumeRecords:
                        format: int32
                        maximum: 2147483647
                        minimum: 0
                        nullable: true
                        type: integer
                      scrubInterval:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      segmentSize:
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      serverNamedGrace:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                    type: object
                  clients:
                    default:
                      backupConnections: Relay
                      plaintext: Serve
                    properties:
                      backupConnections:
                        default: Relay
                        enum:
                        - Relay
                        - Refuse
                        type: string
                      consumerTimeout:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      loginFailureDelay:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      maxChannelsPerConnection:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      maxConnections:
                        format: int32
                        maximum: 1048576
                        minimum: 1
                        nullable: true
                        type: integer
                      maxMessageSize:
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      plaintext:
                        default: Serve
                        enum:
                        - Serve
                        - Refuse
                        type: string
                      proxyProtocol:
                        nullable: true
                        properties:
                          from:
                            items:
                              maxLength: 43
                              pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                        required:
                        - from
                        type: object
                      saslMechanisms:
                        items:
                          enum:
                          - PLAIN
                          - AMQPLAIN
                          - EXTERNAL
                          type: string
                        maxItems: 3
                        type: array
                      saslTlsOnly:
                        items:
                          enum:
                          - PLAIN
                          - AMQPLAIN
                          - EXTERNAL
                          type: string
                        maxItems: 3
                        type: array
                      tls:
                        nullable: true
                        properties:
                          clientAuthority:
                            nullable: true
                            properties:
                              key:
                                default: ca.crt
                                maxLength: 253
                                minLength: 1
                                type: string
                              secretName:
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - secretName
                            type: object
                          clientCertificates:
                            default: Optional
                            enum:
                            - Optional
                            - Required
                            type: string
                          clusterDomain:
                            maxLength: 128
                            nullable: true
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                            type: string
                          commonName:
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          dnsNames:
                            items:
                              type: string
                            maxItems: 32
                            type: array
                          issuer:
                            nullable: true
                            properties:
                              group:
                                default: cert-manager.io
                                maxLength: 253
                                minLength: 1
                                type: string
                              kind:
                                default: Issuer
                                maxLength: 63
                                minLength: 1
                                type: string
                              name:
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          loginFrom:
                            default: CommonName
                            enum:
                            - CommonName
                            - DistinguishedName
                            - SanDns
                            - SanEmail
                            - SanUri
                            type: string
                          minVersion:
                            default: "1.2"
                            enum:
                            - "1.2"
                            - "1.3"
                            type: string
                          onlyDnsNames:
                            type: boolean
                          secretName:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: 'clients.tls cannot have both secretName and issuer:
                            remove one, or remove both to let the operator issue the
                            certificate'
                          rule: '!(has(self.secretName) && has(self.issuer))'
                        - message: 'clients.tls.clientCertificates is Required, which
                            needs a CA: set clientAuthority, or set clientCertificates
                            to Optional'
                          rule: '!(has(self.clientCertificates) && self.clientCertificates
                            == ''Required'') || has(self.clientAuthority)'
                        - message: 'clients.tls.commonName requires issuer: set it,
                            or remove commonName'
                          rule: '!has(self.commonName) || has(self.issuer)'
                        - message: clients.tls.onlyDnsNames requires at least one
                            name in dnsNames
                          rule: '!has(self.onlyDnsNames) || !self.onlyDnsNames ||
                            (has(self.dnsNames) && self.dnsNames.size() > 0)'
                      tokens:
                        nullable: true
                        properties:
                          oidc:
                            nullable: true
                            properties:
                              adminGroups:
                                items:
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                maxItems: 256
                                type: array
                              audience:
                                maxLength: 253
                                minLength: 1
                                pattern: ^[!-~]+$
                                type: string
                              audienceClaim:
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                pattern: ^[!-~]+$
                                type: string
                              caSecretName:
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              console:
                                nullable: true
                                properties:
                                  clientId:
                                    maxLength: 253
                                    minLength: 1
                                    pattern: ^[!-~]+$
                                    type: string
                                  parameters:
                                    additionalProperties:
                                      type: string
                                    type: object
                                  scopes:
                                    items:
                                      maxLength: 253
                                      minLength: 1
                                      pattern: ^[!-~]+$
                                      type: string
                                    maxItems: 32
                                    type: array
                                required:
                                - clientId
                                type: object
                              groupsClaim:
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                pattern: ^[!-~]+$
                                type: string
                              issuer:
                                maxLength: 512
                                minLength: 1
                                type: string
                                x-kubernetes-validations:
                                - message: clients.tokens.oidc.issuer must be an https://
                                    URL without credentials, query or fragment
                                  rule: self.matches('^https://[^/?#@ ]+(/[^?# ]*)?$')
                                    && isURL(self)
                              jwksUri:
                                maxLength: 512
                                minLength: 1
                                nullable: true
                                type: string
                                x-kubernetes-validations:
                                - message: clients.tokens.oidc.jwksUri must be an
                                    https:// URL without credentials or fragment
                                  rule: self.matches('^https://[^/?#@ ]+([/?][^# ]*)?$')
                                    && isURL(self)
                              roles:
                                items:
                                  properties:
                                    group:
                                      maxLength: 253
                                      minLength: 1
                                      type: string
                                    user:
                                      maxLength: 63
                                      minLength: 1
                                      pattern: ^[A-Za-z0-9_.:@-]+$
                                      type: string
                                  required:
                                  - group
                                  - user
                                  type: object
                                maxItems: 256
                                type: array
                              usernameClaim:
                                default: sub
                                maxLength: 253
                                minLength: 1
                                pattern: ^[!-~]+$
                                type: string
                              usernamePrefix:
                                default: 'oidc:'
                                maxLength: 63
                                pattern: ^[!-~]*$
                                type: string
                                x-kubernetes-validations:
                                - message: clients.tokens.oidc.usernamePrefix must
                                    not start with system:, which is reserved for
                                    ServiceAccounts
                                  rule: '!self.startsWith(''system:'')'
                            required:
                            - audience
                            - issuer
                            type: object
                          serviceAccounts:
                            nullable: true
                            properties:
                              audience:
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                pattern: ^[!-~]+$
                                type: string
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: 'clients.tokens names no issuer: set serviceAccounts
                            or oidc, or remove clients.tokens'
                          rule: has(self.serviceAccounts) || has(self.oidc)
                    type: object
                    x-kubernetes-validations:
                    - message: 'clients.saslTlsOnly requires clients.tls: configure
                        TLS or remove saslTlsOnly'
                      rule: '!has(self.saslTlsOnly) || has(self.tls)'
                    - message: 'clients.plaintext is Refuse, which requires clients.tls:
                        configure TLS or set plaintext to Serve'
                      rule: '!(has(self.plaintext) && self.plaintext == ''Refuse'')
                        || has(self.tls)'
                    - message: 'clients.tokens requires the SASL mechanism PLAIN:
                        add it to clients.saslMechanisms or remove clients.tokens'
                      rule: '!has(self.tokens) || !has(self.saslMechanisms) || self.saslMechanisms.size()
                        == 0 || ''PLAIN'' in self.saslMechanisms'
                  commonMetadata:
                    default: {}
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        maxProperties: 64
                        type: object
                        x-kubernetes-validations:
                        - message: 'commonMetadata.annotations has a reserved key:
                            remove keys that start with understudy.dev/'
                          rule: self.all(key, !key.startsWith('understudy.dev/'))
                      labels:
                        additionalProperties:
                          type: string
                        maxProperties: 64
                        type: object
                        x-kubernetes-validations:
                        - message: 'commonMetadata.labels has a reserved key: remove
                            app.kubernetes.io/name, instance and managed-by, and keys
                            that start with understudy.dev/'
                          rule: self.all(key, !key.startsWith('understudy.dev/') &&
                            !(key in ['app.kubernetes.io/name', 'app.kubernetes.io/instance',
                            'app.kubernetes.io/managed-by']))
                    type: object
                  definitions:
                    nullable: true
                    properties:
                      configMapName:
                        maxLength: 253
                        minLength: 1
                        type: string
                      key:
                        default: definitions.json
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - configMapName
                    type: object
                  disruptionBudget:
                    nullable: true
                    properties:
                      enabled:
                        nullable: true
                        type: boolean
                      maxUnavailable:
                        format: int32
                        maximum: 100
                        minimum: 0
                        nullable: true
                        type: integer
                    type: object
                  durability:
                    default: Fsync
                    enum:
                    - Fsync
                    - Replicated
                    type: string
                    x-kubernetes-validations:
                    - message: 'durability cannot be changed: create a new cluster
                        and move the messages to it'
                      rule: self == oldSelf
                  failover:
                    default:
                      backupTimeout: 2s
                      leaseDuration: 10s
                      promotion: Automatic
                      stallTimeout: 10s
                    properties:
                      backupTimeout:
                        default: 2s
                        maxLength: 10
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                        x-kubernetes-validations:
                        - message: failover.backupTimeout must be between 200ms and
                            5m
                          rule: duration(self) >= duration('200ms') && duration(self)
                            <= duration('5m')
                      leaseDuration:
                        default: 10s
                        maxLength: 10
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                        x-kubernetes-validations:
                        - message: failover.leaseDuration must be between 1s and 10m
                          rule: duration(self) >= duration('1s') && duration(self)
                            <= duration('10m')
                      promotion:
                        default: Automatic
                        enum:
                        - Automatic
                        - Manual
                        type: string
                      replaceLostBackups:
                        nullable: true
                        properties:
                          after:
                            default: 10m
                            maxLength: 10
                            pattern: ^[0-9]+(ms|s|m)$
                            type: string
                            x-kubernetes-validations:
                            - message: failover.replaceLostBackups.after must be between
                                30s and 10080m
                              rule: duration(self) >= duration('30s') && duration(self)
                                <= duration('10080m')
                        type: object
                      slowReplicas:
                        enum:
                        - Avoid
                        - Tolerate
                        - null
                        nullable: true
                        type: string
                      stallTimeout:
                        default: 10s
                        maxLength: 10
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                        x-kubernetes-validations:
                        - message: failover.stallTimeout must be between 1s and 10m
                          rule: duration(self) >= duration('1s') && duration(self)
                            <= duration('10m')
                    type: object
                    x-kubernetes-validations:
                    - message: 'failover.backupTimeout must not be longer than failover.leaseDuration:
                        lower backupTimeout or raise leaseDuration'
                      rule: duration(self.backupTimeout) <= duration(self.leaseDuration)
                  gateway:
                    nullable: true
                    properties:
                      acceptDelay:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      brokerCa:
                        nullable: true
                        properties:
                          key:
                            default: ca.crt
                            maxLength: 253
                            minLength: 1
                            type: string
                          secretName:
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - secretName
                        type: object
                      brokerServerName:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      drainTimeout:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      image:
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      imagePullPolicy:
                        enum:
                        - Always
                        - IfNotPresent
                        - Never
                        - null
                        nullable: true
                        type: string
                      imagePullSecrets:
                        items:
                          properties:
                            name:
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        maxItems: 8
                        nullable: true
                        type: array
                      logFormat:
                        default: Text
                        enum:
                        - Text
                        - Json
                        type: string
                      maxConnections:
                        format: int32
                        maximum: 1048576
                        minimum: 1
                        nullable: true
                        type: integer
                      podTemplate:
                        default:
                          metadata: {}
                        properties:
                          metadata:
                            default: {}
                            properties:
                              annotations:
                                additionalProperties:
                                  type: string
                                type: object
                              labels:
                                additionalProperties:
                                  type: string
                                type: object
                            type: object
                          spec:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        type: object
                      proxyProtocol:
                        nullable: true
                        properties:
                          from:
                            items:
                              maxLength: 43
                              pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                              type: string
                            maxItems: 64
                            minItems: 1
                            type: array
                        required:
                        - from
                        type: object
                      replicas:
                        default: 2
                        format: int32
                        maximum: 100
                        minimum: 1
                        type: integer
                      resources:
                        default: {}
                        properties:
                          limits:
                            additionalProperties:
                              maxLength: 32
                              pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                              x-kubernetes-int-or-string: true
                            type: object
                          omitCpuLimit:
                            type: boolean
                          requests:
                            additionalProperties:
                              maxLength: 32
                              pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                              x-kubernetes-int-or-string: true
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: 'resources cannot have both omitCpuLimit and limits.cpu:
                            remove one'
                          rule: '!has(self.omitCpuLimit) || !self.omitCpuLimit ||
                            !has(self.limits) || !(''cpu'' in self.limits)'
                      resumeTimeout:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      service:
                        default:
                          type: ClusterIP
                        properties:
                          amqpPort:
                            format: int32
                            maximum: 65535
                            minimum: 1
                            nullable: true
                            type: integer
                          amqpsPort:
                            format: int32
                            maximum: 65535
                            minimum: 1
                            nullable: true
                            type: integer
                          annotations:
                            additionalProperties:
                              type: string
                            type: object
                          externalTrafficPolicy:
                            enum:
                            - Cluster
                            - Local
                            - null
                            nullable: true
                            type: string
                          ipFamilies:
                            items:
                              enum:
                              - IPv4
                              - IPv6
                              type: string
                            maxItems: 2
                            type: array
                          ipFamilyPolicy:
                            enum:
                            - SingleStack
                            - PreferDualStack
                            - RequireDualStack
                            - null
                            nullable: true
                            type: string
                          labels:
                            additionalProperties:
                              type: string
                            type: object
                          loadBalancerClass:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          loadBalancerSourceRanges:
                            items:
                              type: string
                            maxItems: 64
                            type: array
                          type:
                            default: ClusterIP
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: 'service.externalTrafficPolicy applies only to
                            NodePort and LoadBalancer Services: change service.type
                            or remove the field'
                          rule: '!has(self.externalTrafficPolicy) || (has(self.type)
                            && self.type != ''ClusterIP'')'
                        - message: 'service.loadBalancerClass and service.loadBalancerSourceRanges
                            apply only to LoadBalancer Services: change service.type
                            or remove the fields'
                          rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                            || (has(self.type) && self.type == ''LoadBalancer'')'
                        - message: service.ipFamilies can have two entries only if
                            they differ and ipFamilyPolicy is PreferDualStack or RequireDualStack
                          rule: '!has(self.ipFamilies) || self.ipFamilies.size() <
                            2 || (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy)
                            && self.ipFamilyPolicy != ''SingleStack'')'
                      sessionTimeout:
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                    type: object
                  group:
                    nullable: true
                    properties:
                      catalog:
                        maxLength: 40
                        minLength: 1
                        type: string
                      name:
                        maxLength: 40
                        minLength: 1
                        type: string
                    required:
                    - catalog
                    - name
                    type: object
                  image:
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  imagePullPolicy:
                    default: IfNotPresent
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    type: string
                  imagePullSecrets:
                    items:
                      properties:
                        name:
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                  links:
                    default: {}
                    properties:
                      credentialSecrets:
                        items:
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxItems: 64
                        type: array
                    type: object
                  management:
                    default: {}
                    properties:
                      addToService:
                        nullable: true
                        type: boolean
                      enabled:
                        nullable: true
                        type: boolean
                      queueMetrics:
                        format: int32
                        maximum: 100000
                        minimum: 0
                        nullable: true
                        type: integer
                    type: object
                  memory:
                    default:
                      watermarkPercent: 80
                    properties:
                      budget:
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      watermarkPercent:
                        default: 80
                        format: int32
                        maximum: 100
                        minimum: 10
                        type: integer
                    type: object
                  minInSync:
                    format: int32
                    maximum: 9
                    minimum: 1
                    nullable: true
                    type: integer
                  mode:
                    default: HotStandby
                    enum:
                    - HotStandby
                    - SharedStore
                    type: string
                    x-kubernetes-validations:
                    - message: 'mode cannot be changed: create a new cluster from
                        a backup, or as a standby of this one'
                      rule: self == oldSelf
                  monitoring:
                    default: {}
                    properties:
                      podMonitor:
                        nullable: true
                        properties:
                          interval:
                            maxLength: 10
                            nullable: true
                            pattern: ^[0-9]+(ms|s|m)$
                            type: string
                          labels:
                            additionalProperties:
                              type: string
                            type: object
                        type: object
                    type: object
                  networkPolicies:
                    default:
                      enabled: true
                    properties:
                      clientsFrom:
                        items:
                          properties:
                            ipBlock:
                              nullable: true
                              properties:
                                cidr:
                                  maxLength: 43
                                  pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                  type: string
                                except:
                                  items:
                                    maxLength: 43
                                    pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                    type: string
                                  maxItems: 32
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              nullable: true
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        maxLength: 317
                                        minLength: 1
                                        type: string
                                      operator:
                                        enum:
                                        - In
                                        - NotIn
                                        - Exists
                                        - DoesNotExist
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                    x-kubernetes-validations:
                                    - message: matchExpressions needs values with
                                        the operators In and NotIn, and none with
                                        Exists and DoesNotExist
                                      rule: (self.operator in ['In', 'NotIn']) ==
                                        (has(self.values) && self.values.size() >
                                        0)
                                  maxItems: 16
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            podSelector:
                              nullable: true
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        maxLength: 317
                                        minLength: 1
                                        type: string
                                      operator:
                                        enum:
                                        - In
                                        - NotIn
                                        - Exists
                                        - DoesNotExist
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                    x-kubernetes-validations:
                                    - message: matchExpressions needs values with
                                        the operators In and NotIn, and none with
                                        Exists and DoesNotExist
                                      rule: (self.operator in ['In', 'NotIn']) ==
                                        (has(self.values) && self.values.size() >
                                        0)
                                  maxItems: 16
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                          type: object
                          x-kubernetes-validations:
                          - message: each source in networkPolicies needs either ipBlock,
                              or one or both of podSelector and namespaceSelector
                            rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                        maxItems: 32
                        nullable: true
                        type: array
                      enabled:
                        default: true
                        type: boolean
                      metricsFrom:
                        items:
                          properties:
                            ipBlock:
                              nullable: true
                              properties:
                                cidr:
                                  maxLength: 43
                                  pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                  type: string
                                except:
                                  items:
                                    maxLength: 43
                                    pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                    type: string
                                  maxItems: 32
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              nullable: true
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        maxLength: 317
                                        minLength: 1
                                        type: string
                                      operator:
                                        enum:
                                        - In
                                        - NotIn
                                        - Exists
                                        - DoesNotExist
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                    x-kubernetes-validations:
                                    - message: matchExpressions needs values with
                                        the operators In and NotIn, and none with
                                        Exists and DoesNotExist
                                      rule: (self.operator in ['In', 'NotIn']) ==
                                        (has(self.values) && self.values.size() >
                                        0)
                                  maxItems: 16
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            podSelector:
                              nullable: true
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        maxLength: 317
                                        minLength: 1
                                        type: string
                                      operator:
                                        enum:
                                        - In
                                        - NotIn
                                        - Exists
                                        - DoesNotExist
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                    x-kubernetes-validations:
                                    - message: matchExpressions needs values with
                                        the operators In and NotIn, and none with
                                        Exists and DoesNotExist
                                      rule: (self.operator in ['In', 'NotIn']) ==
                                        (has(self.values) && self.values.size() >
                                        0)
                                  maxItems: 16
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                          type: object
                          x-kubernetes-validations:
                          - message: each source in networkPolicies needs either ipBlock,
                              or one or both of podSelector and namespaceSelector
                            rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                  podTemplate:
                    default:
                      metadata: {}
                    properties:
                      metadata:
                        default: {}
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            type: object
                          labels:
                            additionalProperties:
                              type: string
                            type: object
                        type: object
                      spec:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  primary:
                    default: {}
                    properties:
                      preferred:
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  replicaOf:
                    nullable: true
                    properties:
                      addresses:
                        items:
                          maxLength: 260
                          minLength: 3
                          type: string
                        maxItems: 16
                        minItems: 1
                        type: array
                      queues:
                        maxLength: 1024
                        minLength: 1
                        nullable: true
                        type: string
                      tlsSecretName:
                        maxLength: 253
                        minLength: 1
                        type: string
                      vhosts:
                        maxLength: 1024
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - addresses
                    - tlsSecretName
                    type: object
                    x-kubernetes-validations:
                    - message: 'replicaOf.queues cannot be changed, because the standby
                        has only the messages that it selected: create a new standby
                        with empty volumes'
                      rule: has(self.queues) == has(oldSelf.queues) && (!has(self.queues)
                        || self.queues == oldSelf.queues)
                    - message: 'replicaOf.vhosts cannot be changed, because the standby
                        has only the messages that it selected: create a new standby
                        with empty volumes'
                      rule: has(self.vhosts) == has(oldSelf.vhosts) && (!has(self.vhosts)
                        || self.vhosts == oldSelf.vhosts)
                  replicas:
                    default: 3
                    format: int32
                    maximum: 9
                    minimum: 1
                    type: integer
                  replication:
                    default:
                      default: all
                      maxCatchUps: 1
                    properties:
                      catchUpBandwidth:
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      default:
                        default: all
                        enum:
                        - all
                        - configuration
                        - none
                        - persistent
                        type: string
                      maxCatchUps:
                        default: 1
                        format: int32
                        maximum: 8
                        minimum: 1
                        type: integer
                      snapshotSource:
                        enum:
                        - Primary
                        - Backup
                        type: string
                    type: object
                  resources:
                    default: {}
                    properties:
                      limits:
                        additionalProperties:
                          maxLength: 32
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          x-kubernetes-int-or-string: true
                        type: object
                      omitCpuLimit:
                        type: boolean
                      requests:
                        additionalProperties:
                          maxLength: 32
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                          x-kubernetes-int-or-string: true
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: 'resources cannot have both omitCpuLimit and limits.cpu:
                        remove one'
                      rule: '!has(self.omitCpuLimit) || !self.omitCpuLimit || !has(self.limits)
                        || !(''cpu'' in self.limits)'
                  restore:
                    nullable: true
                    properties:
                      access:
                        default:
                          podTemplate:
                            metadata: {}
                        properties:
                          caSecretName:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          credentialsSecretName:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          podTemplate:
                            default:
                              metadata: {}
                            properties:
                              metadata:
                                default: {}
                                properties:
                                  annotations:
                                    additionalProperties:
                                      type: string
                                    type: object
                                  labels:
                                    additionalProperties:
                                      type: string
                                    type: object
                                type: object
                              spec:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                          serviceAccountName:
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        type: object
                      source:
                        maxLength: 1024
                        minLength: 6
                        pattern: ^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$
                        type: string
                    required:
                    - source
                    type: object
                  scheduling:
                    default:
                      spread: Preferred
                    properties:
                      affinity:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      nodeSelector:
                        additionalProperties:
                          type: string
                        type: object
                      priorityClassName:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      spread:
                        default: Preferred
                        enum:
                        - Preferred
                        - Required
                        type: string
                      tolerations:
                        items:
                          properties:
                            effect:
                              nullable: true
                              type: string
                            key:
                              nullable: true
                              type: string
                            operator:
                              nullable: true
                              type: string
                            tolerationSeconds:
                              format: int64
                              maximum: 2147483647
                              minimum: 0
                              nullable: true
                              type: integer
                            value:
                              nullable: true
                              type: string
                          type: object
                        maxItems: 32
                        type: array
                      topologySpreadConstraints:
                        items:
                          properties:
                            maxSkew:
                              format: int32
                              maximum: 9
                              minimum: 1
                              type: integer
                            minDomains:
                              format: int32
                              maximum: 9
                              minimum: 1
                              nullable: true
                              type: integer
                            topologyKey:
                              maxLength: 317
                              minLength: 1
                              type: string
                            whenUnsatisfiable:
                              enum:
                              - ScheduleAnyway
                              - DoNotSchedule
                              type: string
                          required:
                          - topologyKey
                          type: object
                          x-kubernetes-validations:
                          - message: 'minDomains requires whenUnsatisfiable: DoNotSchedule'
                            rule: '!has(self.minDomains) || (has(self.whenUnsatisfiable)
                              && self.whenUnsatisfiable == ''DoNotSchedule'')'
                        maxItems: 8
                        type: array
                    type: object
                  service:
                    default:
                      type: ClusterIP
                    properties:
                      amqpPort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      amqpsPort:
                        format: int32
                        maximum: 65535
                        minimum: 1
                        nullable: true
                        type: integer
                      annotations:
                        additionalProperties:
                          type: string
                        type: object
                      externalTrafficPolicy:
                        enum:
                        - Cluster
                        - Local
                        - null
                        nullable: true
                        type: string
                      ipFamilies:
                        items:
                          enum:
                          - IPv4
                          - IPv6
                          type: string
                        maxItems: 2
                        type: array
                      ipFamilyPolicy:
                        enum:
                        - SingleStack
                        - PreferDualStack
                        - RequireDualStack
                        - null
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        type: object
                      loadBalancerClass:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        items:
                          type: string
                        maxItems: 64
                        type: array
                      type:
                        default: ClusterIP
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'service.externalTrafficPolicy applies only to NodePort
                        and LoadBalancer Services: change service.type or remove the
                        field'
                      rule: '!has(self.externalTrafficPolicy) || (has(self.type) &&
                        self.type != ''ClusterIP'')'
                    - message: 'service.loadBalancerClass and service.loadBalancerSourceRanges
                        apply only to LoadBalancer Services: change service.type or
                        remove the fields'
                      rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                        || (has(self.type) && self.type == ''LoadBalancer'')'
                    - message: service.ipFamilies can have two entries only if they
                        differ and ipFamilyPolicy is PreferDualStack or RequireDualStack
                      rule: '!has(self.ipFamilies) || self.ipFamilies.size() < 2 ||
                        (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy)
                        && self.ipFamilyPolicy != ''SingleStack'')'
                  standbyAccess:
                    nullable: true
                    properties:
                      serviceAnnotations:
                        additionalProperties:
                          type: string
                        type: object
                      serviceType:
                        default: ClusterIP
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                      standbysFrom:
                        items:
                          properties:
                            ipBlock:
                              nullable: true
                              properties:
                                cidr:
                                  maxLength: 43
                                  pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                  type: string
                                except:
                                  items:
                                    maxLength: 43
                                    pattern: ^(((25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])/(3[0-2]|[12]?[0-9])|([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))$
                                    type: string
                                  maxItems: 32
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              nullable: true
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        maxLength: 317
                                        minLength: 1
                                        type: string
                                      operator:
                                        enum:
                                        - In
                                        - NotIn
                                        - Exists
                                        - DoesNotExist
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                    x-kubernetes-validations:
                                    - message: matchExpressions needs values with
                                        the operators In and NotIn, and none with
                                        Exists and DoesNotExist
                                      rule: (self.operator in ['In', 'NotIn']) ==
                                        (has(self.values) && self.values.size() >
                                        0)
                                  maxItems: 16
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                            podSelector:
                              nullable: true
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        maxLength: 317
                                        minLength: 1
                                        type: string
                                      operator:
                                        enum:
                                        - In
                                        - NotIn
                                        - Exists
                                        - DoesNotExist
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                    x-kubernetes-validations:
                                    - message: matchExpressions needs values with
                                        the operators In and NotIn, and none with
                                        Exists and DoesNotExist
                                      rule: (self.operator in ['In', 'NotIn']) ==
                                        (has(self.values) && self.values.size() >
                                        0)
                                  maxItems: 16
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  type: object
                              type: object
                          type: object
                          x-kubernetes-validations:
                          - message: each source in networkPolicies needs either ipBlock,
                              or one or both of podSelector and namespaceSelector
                            rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                  storage:
                    default:
                      retention:
                        whenDeleted: Retain
                        whenScaled: Retain
                      size: 8Gi
                    properties:
                      freeWatermark:
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      replaceVolumes:
                        type: boolean
                      retention:
                        default:
                          whenDeleted: Retain
                          whenScaled: Retain
                        properties:
                          whenDeleted:
                            default: Retain
                            enum:
                            - Retain
                            - Delete
                            type: string
                          whenScaled:
                            default: Retain
                            enum:
                            - Retain
                            - Delete
                            type: string
                        type: object
                      size:
                        default: 8Gi
                        maxLength: 32
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        x-kubernetes-int-or-string: true
                      storageClassName:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'storage.freeWatermark must be at most half of storage.size,
                        or publishers would be blocked too early: lower freeWatermark
                        or raise size'
                      rule: '!has(self.freeWatermark) || quantity(string(self.freeWatermark)).add(quantity(string(self.freeWatermark))).compareTo(quantity(string(self.size)))
                        <= 0'
                  topology:
                    default: {}
                    properties:
                      allowedNamespaces:
                        items:
                          maxLength: 63
                          pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                          type: string
                        maxItems: 256
                        type: array
                      tenants:
                        items:
                          properties:
                            namespace:
                              maxLength: 63
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                              type: string
                            vhosts:
                              items:
                                maxLength: 255
                                minLength: 1
                                type: string
                              maxItems: 256
                              type: array
                          required:
                          - namespace
                          - vhosts
                          type: object
                        maxItems: 256
                        type: array
                    type: object
                  update:
                    default:
                      strategy: Automatic
                    properties:
                      strategy:
                        default: Automatic
                        enum:
                        - Automatic
                        - Supervised
                        type: string
                      windows:
                        items:
                          properties:
                            days:
                              items:
                                enum:
                                - Monday
                                - Tuesday
                                - Wednesday
                                - Thursday
                                - Friday
                                - Saturday
                                - Sunday
                                type: string
                              maxItems: 7
                              type: array
                            duration:
                              maxLength: 5
                              pattern: ^[0-9]+m$
                              type: string
                            start:
                              pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                              type: string
                          required:
                          - duration
                          - start
                          type: object
                        maxItems: 14
                        type: array
                    type: object
                  users:
                    default: {}
                    properties:
                      secretName:
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'minInSync must not be greater than replicas, or no message
                    could be confirmed: lower minInSync or add replicas'
                  rule: '!has(self.minInSync) || self.minInSync <= self.replicas'
                - message: 'gateway cannot be used when clients.tls.clientCertificates
                    is Required, because a gateway cannot present a client''s certificate
                    to the brokers: set clientCertificates to Optional or remove gateway'
                  rule: '!has(self.gateway) || !has(self.clients) || !has(self.clients.tls)
                    || !has(self.clients.tls.clientCertificates) || self.clients.tls.clientCertificates
                    != ''Required'''
                - message: 'anyService sends clients to backups, so it requires clients.backupConnections:
                    Relay'
                  rule: '!has(self.anyService) || !has(self.clients) || !has(self.clients.backupConnections)
                    || self.clients.backupConnections == ''Relay'''
                - message: 'restore cannot be used with replicaOf, because a standby
                    gets its data from its source: remove one of them'
                  rule: '!has(self.restore) || !has(self.replicaOf)'
                - message: 'mode SharedStore runs one broker on one volume: set replicas
                    to 1'
                  rule: self.mode != 'SharedStore' || self.replicas == 1
                - message: 'mode SharedStore keeps the only copy on its volume: set
                    durability to Fsync'
                  rule: self.mode != 'SharedStore' || self.durability == 'Fsync'
                - message: 'mode SharedStore has no backups to replace: remove failover.replaceLostBackups'
                  rule: self.mode != 'SharedStore' || !has(self.failover) || !has(self.failover.replaceLostBackups)
            type: object
            x-kubernetes-validations:
            - message: 'a group needs a set: raise sets or add a cluster to join'
              rule: self.sets > 0 || (has(self.join) && self.join.size() > 0)
            - message: 'template.gateway cannot be used, because the sets share their
                gateways: move it to spec.gateway'
              rule: '!has(self.template.gateway)'
            - message: 'template.restore and template.replicaOf would give every set
                the same data: use the group''s restore, or create the standby separately
                and add it to join once it is promoted'
              rule: '!has(self.template.restore) && !has(self.template.replicaOf)'
            - message: 'template.group is set by the operator: remove it'
              rule: '!has(self.template.group)'
            - message: 'template.primary.preferred names a pod of only one set: set
                it on that set''s BrokerCluster'
              rule: '!has(self.template.primary) || !has(self.template.primary.preferred)'
          status:
            default:
              observedGeneration: -1
            description: State of the group as observed by the operator. Counts may
              be 40 seconds old.
            nullable: true
            properties:
              backup:
                description: State of the backups that `spec.backup` schedules.
                nullable: true
                properties:
                  lastScheduleTime:
                    description: Scheduled time of the last backup.
                    format: date-time
                    nullable: true
                    type: string
                  lastSuccessTime:
                    description: When the last successful backup finished.
                    format: date-time
                    nullable: true
                    type: string
                  running:
                    default: false
                    description: Whether a backup is running.
                    type: boolean
                type: object
              catalog:
                description: Name of the first set, which holds the users, the policies
                  and the placement of virtual hosts. It never changes.
                nullable: true
                type: string
              conditions:
                default: []
                description: |-
                  Conditions of the group. `Ready` and `PrimariesSpread` are always present. `Reconciling` and `Stalled` are
                  present only while true, and `ScheduledBackupSucceeded`, `DefaultsCurrent` and `NetworkOpen` only while false.
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      default: ""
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
                      - "True"
                      - "False"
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
              gateway:
                description: State of the gateways.
                nullable: true
                properties:
                  address:
                    default: ""
                    description: Host and port of the Service `NAME-gateway`. The
                      port is the TLS port if gateways accept only TLS.
                    type: string
                  image:
                    description: Container image in the gateways' Deployment.
                    nullable: true
                    type: string
                  readyReplicas:
                    default: 0
                    description: Number of gateway pods ready to accept clients.
                    format: int32
                    type: integer
                  replicas:
                    default: 0
                    description: Number of gateway pods, excluding terminating ones.
                    format: int32
                    type: integer
                type: object
              observedGeneration:
                description: The `metadata.generation` that this status describes.
                  `-1` until the operator has seen the group.
                format: int64
                nullable: true
                type: integer
              ownedSets:
                default: 0
                description: Number of existing BrokerClusters that the group created.
                  Used by the scale subresource.
                format: int32
                type: integer
              readySets:
                default: 0
                description: Number of sets that have joined and whose BrokerCluster
                  is ready.
                format: int32
                type: integer
              setCount:
                default: 0
                description: Number of sets, including joined ones.
                format: int32
                type: integer
              sets:
                default: []
                description: Status of each set, starting with the first set.
                items:
                  properties:
                    bytes:
                      default: 0
                      description: Size of those messages in bytes.
                      format: int64
                      type: integer
                    connections:
                      default: 0
                      description: Number of client connections.
                      format: int64
                      type: integer
                    message:
                      description: Explanation of any problem with the set.
                      nullable: true
                      type: string
                    messages:
                      default: 0
                      description: Number of messages in the set.
                      format: int64
                      type: integer
                    name:
                      default: ""
                      description: Name of the set's BrokerCluster.
                      type: string
                    node:
                      description: Node of the primary's pod.
                      nullable: true
                      type: string
                    primary:
                      description: Name of the primary's pod.
                      nullable: true
                      type: string
                    queues:
                      default: 0
                      description: Number of queues in the set.
                      format: int64
                      type: integer
                    ready:
                      default: false
                      description: Whether the BrokerCluster is ready.
                      type: boolean
                    state:
                      default: Pending
                      description: |-
                        `Pending` (not yet known to the first set), `Joining`, `Active`, `Draining`, `Drained` (holds no virtual host
                        and no message) or `Removing` (about to be deleted or released).
                      enum:
                      - Pending
                      - Joining
                      - Active
                      - Draining
                      - Drained
                      - Removing
                      - Unknown
                      type: string
                    vhosts:
                      default: 0
                      description: Number of virtual hosts that the set serves.
                      format: int64
                      type: integer
                  type: object
                type: array
              updatedAt:
                description: When the operator wrote this status.
                format: date-time
                nullable: true
                type: string
              vhostCount:
                default: 0
                description: Number of virtual hosts in the group.
                format: int64
                type: integer
              vhosts:
                default: []
                description: 'Up to 100 virtual hosts: those that are moving, then
                  the others by name.'
                items:
                  properties:
                    messages:
                      default: 0
                      description: Number of messages in its queues.
                      format: int64
                      type: integer
                    move:
                      description: Progress of its move to another set, if any.
                      nullable: true
                      properties:
                        bytesCopied:
                          default: 0
                          description: Bytes copied so far.
                          format: int64
                          type: integer
                        bytesLeft:
                          default: 0
                          description: Bytes still to copy.
                          format: int64
                          type: integer
                        message:
                          description: Why the last attempt failed.
                          nullable: true
                          type: string
                        phase:
                          default: ""
                          description: |-
                            `copying` while clients are served, `paused` while the rest is copied, or `sealed` once the move can no longer
                            be cancelled.
                          type: string
                        to:
                          default: ""
                          description: Name of the destination set.
                          type: string
                      type: object
                    name:
                      default: ""
                      description: Name of the virtual host.
                      type: string
                    set:
                      description: The set that serves it. Omitted if it is spread
                        or not yet placed.
                      nullable: true
                      type: string
                    spread:
                      default: false
                      description: Whether every set serves it.
                      type: boolean
                  type: object
                type: array
            type: object
        required:
        - spec
        title: BrokerGroup
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name is used in the names of sets: use at most 36 lowercase
            letters, digits and ''-'', starting with a letter and not ending with
            ''-'''
          rule: self.metadata.name.size() <= 36 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'a group and a cluster that joins it need different names, because
            both name a Secret NAME-user: rename the group'
          rule: '!has(self.spec.join) || !(self.metadata.name in self.spec.join)'
    served: true
    storage: true
    subresources:
      scale:
        specReplicasPath: .spec.sets
        statusReplicasPath: .status.ownedSets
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
                description: 'Delete the exchange when its last binding is removed.
                  The operator then creates it again. Default: `false`.'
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
                description: 'Accept messages only from other exchanges, not from
                  publishers. Default: `false`.'
                type: boolean
              name:
                description: Name of the exchange in the broker.
                maxLength: 255
                minLength: 1
                type: string
              type:
                default: direct
                description: 'Type of the exchange, such as `direct`, `fanout`, `topic`
                  or `headers`. Default: `direct`.'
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
              message: 'clusterReference cannot be changed: delete this Exchange and
                create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Exchange and create a
                new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Exchange and create a
                new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
            - fieldPath: .type
              message: 'type cannot be changed: delete this Exchange and create a
                new one'
              rule: 'has(self.type) ? has(oldSelf.type) && self.type == oldSelf.type
                : !has(oldSelf.type)'
            - fieldPath: .durable
              message: 'durable cannot be changed: delete this Exchange and create
                a new one'
              rule: 'has(self.durable) ? has(oldSelf.durable) && self.durable == oldSelf.durable
                : !has(oldSelf.durable)'
            - fieldPath: .autoDelete
              message: 'autoDelete cannot be changed: delete this Exchange and create
                a new one'
              rule: 'has(self.autoDelete) ? has(oldSelf.autoDelete) && self.autoDelete
                == oldSelf.autoDelete : !has(oldSelf.autoDelete)'
            - fieldPath: .internal
              message: 'internal cannot be changed: delete this Exchange and create
                a new one'
              rule: 'has(self.internal) ? has(oldSelf.internal) && self.internal ==
                oldSelf.internal : !has(oldSelf.internal)'
            - fieldPath: .arguments
              message: 'arguments cannot be changed: delete this Exchange and create
                a new one'
              rule: 'has(self.arguments) ? has(oldSelf.arguments) && self.arguments
                == oldSelf.arguments : !has(oldSelf.arguments)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
        description: A federation upstream, which a policy selects for exchanges and
          queues.
        properties:
          spec:
            description: Desired state of the upstream.
            properties:
              clusterReference:
                description: The BrokerCluster that runs the upstream. It must be
                  in this namespace.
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
                description: 'Whether deleting this resource removes the upstream
                  from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              exchange:
                description: 'Name of the exchange at the upstream. Default: the local
                  exchange''s name.'
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              expires:
                description: 'Milliseconds after which a link''s unused queue at the
                  upstream is deleted with its messages. Default: never.'
                format: int32
                maximum: 2147483647
                minimum: 1
                nullable: true
                type: integer
              maxHops:
                description: 'Federated exchanges that a message may pass. Default:
                  `1`.'
                format: int32
                maximum: 32
                minimum: 1
                nullable: true
                type: integer
              messageTTL:
                description: 'Milliseconds after which a message in that queue is
                  dropped. Default: never.'
                format: int32
                maximum: 2147483647
                minimum: 1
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
                maximum: 65535
                minimum: 1
                nullable: true
                type: integer
              queue:
                description: 'Name of the queue at the upstream. Default: the local
                  queue''s name.'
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
                maximum: 86400
                minimum: 1
                nullable: true
                type: integer
              resourceCleanupMode:
                default: default
                description: '`never` keeps that queue when its link is removed. Default:
                  `default`, which drains and deletes it.'
                enum:
                - default
                - never
                type: string
              trustUserId:
                default: false
                description: 'Keep the `user_id` property of messages. Default: `false`.'
                type: boolean
              uri:
                description: URI of the upstream without a password, or several separated
                  by commas. Set either this or `uriSecret`.
                maxLength: 2048
                minLength: 1
                nullable: true
                type: string
              uriSecret:
                description: A Secret in this namespace with the key `uri`, which
                  may contain a password. Set either this or `uri`.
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
              message: 'clusterReference cannot be changed: delete this Federation
                and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Federation and create
                a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Federation and create
                a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: 'Types of queue that the operator policy applies to.
                  Default: `queues`.'
                enum:
                - queues
                - classic_queues
                - quorum_queues
                - streams
                type: string
              clusterReference:
                description: The BrokerCluster that holds the operator policy. It
                  must be in this namespace.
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
                description: 'Whether deleting this resource deletes the operator
                  policy from the broker. Default: `delete`.'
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
                description: Regular expression for the names of the queues that the
                  operator policy applies to.
                type: string
              priority:
                default: 0
                description: 'Of several matching operator policies, the one with
                  the highest priority applies. Default: `0`.'
                format: int32
                maximum: 2147483647
                minimum: -2147483648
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
              message: 'clusterReference cannot be changed: delete this OperatorPolicy
                and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this OperatorPolicy and create
                a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this OperatorPolicy and create
                a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: 'Whether deleting this resource deletes the permissions
                  from the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              permissions:
                description: Regular expressions for the names of the queues and exchanges
                  that the user may access.
                properties:
                  configure:
                    default: ""
                    description: 'Names that the user may declare and delete. Default:
                      none.'
                    type: string
                  read:
                    default: ""
                    description: 'Names that the user may consume from, purge, and
                      bind as the source. Default: none.'
                    type: string
                  write:
                    default: ""
                    description: 'Names that the user may publish to, and bind as
                      the destination. Default: none.'
                    type: string
                type: object
              user:
                description: Name of a user in the broker. Set either this or `userReference`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              userReference:
                description: A User resource in this namespace. Set either this or
                  `user`.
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
              message: 'clusterReference cannot be changed: delete this Permission
                and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Permission and create
                a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
            - fieldPath: .user
              message: 'user cannot be changed: delete this Permission and create
                a new one'
              rule: 'has(self.user) ? has(oldSelf.user) && self.user == oldSelf.user
                : !has(oldSelf.user)'
            - fieldPath: .userReference
              message: 'userReference cannot be changed: delete this Permission and
                create a new one'
              rule: 'has(self.userReference) ? has(oldSelf.userReference) && self.userReference
                == oldSelf.userReference : !has(oldSelf.userReference)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: 'Kinds of object that the policy applies to. Default:
                  `all`.'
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
                description: 'Policy keys and their values, such as `message-ttl:
                  60000`.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              deletionPolicy:
                default: delete
                description: 'Whether deleting this resource deletes the policy from
                  the broker. Default: `delete`.'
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
                description: Regular expression for the names of the queues and exchanges
                  that the policy applies to.
                type: string
              priority:
                default: 0
                description: 'Of several matching policies, the one with the highest
                  priority applies. Default: `0`.'
                format: int32
                maximum: 2147483647
                minimum: -2147483648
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
              message: 'clusterReference cannot be changed: delete this Policy and
                create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Policy and create a new
                one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Policy and create a new
                one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: 'Queue arguments, such as `x-max-length: 1000`. Use a
                  Policy for settings that may change.'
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
                description: 'Type of the queue. Default: the virtual host''s default
                  type for a new queue, and any type for an existing one.'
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
              message: 'clusterReference cannot be changed: delete this Queue and
                create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Queue and create a new
                one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Queue and create a new
                one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
            - fieldPath: .type
              message: 'type cannot be changed: delete this Queue and create a new
                one'
              rule: 'has(self.type) ? has(oldSelf.type) && self.type == oldSelf.type
                : !has(oldSelf.type)'
            - fieldPath: .durable
              message: 'durable cannot be changed: delete this Queue and create a
                new one'
              rule: 'has(self.durable) ? has(oldSelf.durable) && self.durable == oldSelf.durable
                : !has(oldSelf.durable)'
            - fieldPath: .autoDelete
              message: 'autoDelete cannot be changed: delete this Queue and create
                a new one'
              rule: 'has(self.autoDelete) ? has(oldSelf.autoDelete) && self.autoDelete
                == oldSelf.autoDelete : !has(oldSelf.autoDelete)'
            - fieldPath: .arguments
              message: 'arguments cannot be changed: delete this Queue and create
                a new one'
              rule: 'has(self.arguments) ? has(oldSelf.arguments) && self.arguments
                == oldSelf.arguments : !has(oldSelf.arguments)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: The BrokerCluster that runs the shovel. It must be in
                  this namespace.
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
                description: 'Whether deleting this resource removes the shovel from
                  the broker. Default: `delete`.'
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
                description: 'Routing key to publish with. Default: each message''s
                  own.'
                maxLength: 255
                nullable: true
                type: string
              destPredeclared:
                default: false
                description: 'Wait for a missing destination queue instead of declaring
                  it. Default: `false`.'
                type: boolean
              destPublishProperties:
                default: {}
                description: 'Message properties to replace, such as `delivery_mode:
                  2`.'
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
                maximum: 86400
                minimum: 1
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
                description: 'Wait for a missing source queue instead of declaring
                  it. Default: `false`.'
                type: boolean
              srcPrefetchCount:
                description: 'Messages in flight. Default: `1000`.'
                format: int32
                maximum: 65535
                minimum: 1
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
                description: URI of the source without a password, or several separated
                  by commas. `amqp://` is the shovel's virtual host.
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
              message: 'clusterReference cannot be changed: delete this Shovel and
                create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Shovel and create a new
                one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this Shovel and create a new
                one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: The exchange, and regular expressions for the routing
                  keys.
                properties:
                  exchange:
                    description: Name of the topic exchange.
                    maxLength: 255
                    minLength: 1
                    type: string
                  read:
                    default: ""
                    description: 'Routing keys that the user may bind with. Default:
                      none.'
                    type: string
                  write:
                    default: ""
                    description: 'Routing keys that the user may publish with. Default:
                      none.'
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
                description: A User resource in this namespace. Set either this or
                  `user`.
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
            - message: 'permissions.exchange cannot be changed: delete this TopicPermission
                and create a new one'
              rule: self.permissions.exchange == oldSelf.permissions.exchange
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this TopicPermission
                and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this TopicPermission and create
                a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
            - fieldPath: .user
              message: 'user cannot be changed: delete this TopicPermission and create
                a new one'
              rule: 'has(self.user) ? has(oldSelf.user) && self.user == oldSelf.user
                : !has(oldSelf.user)'
            - fieldPath: .userReference
              message: 'userReference cannot be changed: delete this TopicPermission
                and create a new one'
              rule: 'has(self.userReference) ? has(oldSelf.userReference) && self.userReference
                == oldSelf.userReference : !has(oldSelf.userReference)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: The BrokerCluster that holds the limit. It must be in
                  this namespace.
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
                description: 'Whether deleting this resource removes the limit from
                  the broker. Default: `delete`.'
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
                description: The size for `max-memory` or `max-stored-bytes`, in bytes
                  or as a quantity such as `512Mi`.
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
                description: The highest number allowed. `0` allows none. Required,
                  except for `max-memory` and `max-stored-bytes`.
                format: int32
                maximum: 2147483647
                minimum: 0
                type: integer
              vhost:
                description: Name of the virtual host to limit. Set exactly one of
                  `vhost`, `user` and `userReference`.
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
              rule: '[has(self.vhost), has(self.user), has(self.userReference)].exists_one(given,
                given)'
            - message: a virtual host has the limits max-connections and max-queues,
                and a user max-connections and max-channels
              rule: 'self.name != (has(self.vhost) ? ''max-channels'' : ''max-queues'')'
            - message: set quantity for max-memory and max-stored-bytes, and value
                for the other limits
              rule: has(self.quantity) == (self.name in ['max-memory', 'max-stored-bytes'])
                && has(self.value) != has(self.quantity)
            - message: 'max-memory and max-stored-bytes apply to a virtual host: set
                vhost'
              rule: '!has(self.quantity) || has(self.vhost)'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this UsageLimit
                and create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this UsageLimit and create
                a new one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .vhost
              message: 'vhost cannot be changed: delete this UsageLimit and create
                a new one'
              rule: 'has(self.vhost) ? has(oldSelf.vhost) && self.vhost == oldSelf.vhost
                : !has(oldSelf.vhost)'
            - fieldPath: .user
              message: 'user cannot be changed: delete this UsageLimit and create
                a new one'
              rule: 'has(self.user) ? has(oldSelf.user) && self.user == oldSelf.user
                : !has(oldSelf.user)'
            - fieldPath: .userReference
              message: 'userReference cannot be changed: delete this UsageLimit and
                create a new one'
              rule: 'has(self.userReference) ? has(oldSelf.userReference) && self.userReference
                == oldSelf.userReference : !has(oldSelf.userReference)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: 'Whether deleting this resource deletes the user from
                  the broker. Default: `delete`.'
                enum:
                - delete
                - retain
                type: string
              importCredentialsSecret:
                description: 'A Secret in this namespace with the key `password`.
                  Default: a random password.'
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
                description: 'Name of the user in the broker. Default: `NAMESPACE.NAME`
                  of this resource.'
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              passwordless:
                default: false
                description: 'Create the user without a password, for login with an
                  OIDC token or a client certificate. Default: `false`.'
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
                description: 'Virtual host in the URIs of the generated Secret. Access
                  to it needs a Permission. Default: `/`.'
                maxLength: 255
                minLength: 1
                type: string
            required:
            - clusterReference
            type: object
            x-kubernetes-validations:
            - message: 'serviceAccountName determines the user''s name: remove name
                or serviceAccountName'
              rule: '!has(self.serviceAccountName) || !has(self.name)'
            - message: 'a user with serviceAccountName or passwordless has no password:
                remove importCredentialsSecret'
              rule: '!has(self.importCredentialsSecret) || !(has(self.serviceAccountName)
                || self.passwordless)'
            - message: 'names that start with system:serviceaccount: are reserved:
                use serviceAccountName'
              rule: '!has(self.name) || !self.name.startsWith(''system:serviceaccount:'')'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this User and create
                a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this User and create a new
                one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
            - fieldPath: .serviceAccountName
              message: 'serviceAccountName cannot be changed: delete this User and
                create a new one'
              rule: 'has(self.serviceAccountName) ? has(oldSelf.serviceAccountName)
                && self.serviceAccountName == oldSelf.serviceAccountName : !has(oldSelf.serviceAccountName)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
                description: 'Type of new durable queues that are declared without
                  one. Default: `classic`.'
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
                default: ""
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
                description: Tags of the virtual host. The broker stores them and
                  does not act on them.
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
            - message: 'a resource cannot delete the default virtual host: set deletionPolicy
                to retain'
              rule: self.name != '/' || self.deletionPolicy == 'retain'
            - fieldPath: .clusterReference
              message: 'clusterReference cannot be changed: delete this Vhost and
                create a new one'
              rule: 'has(self.clusterReference) ? has(oldSelf.clusterReference) &&
                self.clusterReference == oldSelf.clusterReference : !has(oldSelf.clusterReference)'
            - fieldPath: .name
              message: 'name cannot be changed: delete this Vhost and create a new
                one'
              rule: 'has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name
                : !has(oldSelf.name)'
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
                      default: ""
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
                      - "True"
                      - "False"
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
                description: Whether this resource manages the object in the broker.
                  Of several resources that name one object, only one does.
                type: boolean
              observedGeneration:
                description: The `metadata.generation` that this status describes,
                  or -1 until the operator has seen the resource.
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
apiVersion: v1
kind: ServiceAccount
metadata:
  name: understudy-operator
  namespace: understudy-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: understudy-create-clusters
rules:
- apiGroups:
  - understudy.dev
  resources:
  - brokerclusters
  - brokergroups
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
  name: understudy-edit
rules:
- apiGroups:
  - understudy.dev
  resources:
  - brokerclusters
  - brokergroups
  verbs:
  - get
  - list
  - watch
  - update
  - patch
  - delete
  - deletecollection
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
  - create
  - update
  - patch
  - delete
  - deletecollection
- apiGroups:
  - understudy.dev
  resources:
  - brokerclusters/scale
  - brokergroups/scale
  verbs:
  - get
  - update
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: understudy-operator
rules:
- apiGroups:
  - ""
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
  - ""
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
  - ""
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
  - ""
  resources:
  - pods
  verbs:
  - list
  - watch
  - delete
  - patch
- apiGroups:
  - ""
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
  - ""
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
  - ""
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-view: "true"
  name: understudy-view
rules:
- apiGroups:
  - understudy.dev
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
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - understudy.dev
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
  verbs:
  - get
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
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/name: understudy-operator
  name: understudy-operator
  namespace: understudy-system
spec:
  ports:
  - name: http
    port: 8080
    targetPort: http
  selector:
    app.kubernetes.io/name: understudy-operator
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/name: understudy-operator
  name: understudy-operator
  namespace: understudy-system
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: understudy-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: understudy-operator
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: understudy-operator
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: understudy-operator
              topologyKey: topology.kubernetes.io/zone
            weight: 50
      containers:
      - env:
        - name: UNDERSTUDY_BROKER_IMAGE
          value: understudy.invalid/broker:dev
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        image: understudy.invalid/operator:dev
        imagePullPolicy: Never
        livenessProbe:
          failureThreshold: 3
          httpGet:
            path: /healthz
            port: http
          periodSeconds: 20
        name: operator
        ports:
        - containerPort: 8080
          name: http
        readinessProbe:
          httpGet:
            path: /healthz
            port: http
        resources:
          limits:
            cpu: "1"
            memory: 256Mi
          requests:
            cpu: 100m
            memory: 64Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: understudy-operator
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
        tolerationSeconds: 10
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
        tolerationSeconds: 10
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: understudy-operator
        matchLabelKeys:
        - pod-template-hash
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: understudy-operator
  namespace: understudy-system
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: understudy-operator
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: understudy-endpoints
  namespace: understudy-system
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchLabels:
        endpointslice.kubernetes.io/managed-by: understudy.dev
    resourceRules:
    - apiGroups:
      - discovery.k8s.io
      apiVersions:
      - v1
      operations:
      - UPDATE
      resources:
      - endpointslices
      scope: Namespaced
  validations:
  - expression: variables.keepsLimits && variables.addsOnlyListed || authorizer.requestResource.check('create').allowed()
    message: without the permission to create EndpointSlices, only the addresses that
      the operator has listed in the annotation understudy.dev/replica-addresses may
      be written
    reason: Forbidden
  variables:
  - expression: oldObject.metadata.?annotations[?'understudy.dev/replica-addresses'].orValue('')
    name: listed
  - expression: object.metadata.?annotations[?'understudy.dev/replica-addresses'].orValue('')
      == variables.listed && object.metadata.?labels[?'endpointslice.kubernetes.io/managed-by'].orValue('')
      == 'understudy.dev'
    name: keepsLimits
  - expression: '!has(object.endpoints) || dyn(object.endpoints) == null || object.?endpoints
      == oldObject.?endpoints || object.endpoints.all(endpoint, endpoint.addresses.all(address,
      address in variables.listed.split('','')))'
    name: addsOnlyListed
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: understudy-endpoints
  namespace: understudy-system
spec:
  policyName: understudy-endpoints
  validationActions:
  - Deny
