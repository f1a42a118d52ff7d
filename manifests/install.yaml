# All of it: kubectl apply --server-side -f install.yaml
# Generated from manifests/base by `make manifests`; do not edit.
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
    singular: brokercluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The replica that serves clients
      jsonPath: .status.primary
      name: Primary
      type: string
    - description: Counts the primaries the cluster has had
      jsonPath: .status.epoch
      name: Epoch
      type: integer
    - description: Replicas that hold every confirmed message, the primary included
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
        description: 'A hot-standby AMQP broker: one primary, and backups that hold
          every confirmed message and take over when it dies.'
        properties:
          spec:
            description: 'A hot-standby message broker: one primary, the other replicas
              backups that hold every confirmed message.'
            properties:
              broker:
                default: {}
                description: How each broker keeps its log, and what it does beside.
                  Nothing here is needed for an ordinary cluster.
                properties:
                  acceptDifferences:
                    description: |-
                      A replica counts although its state is not what its last primary had: for a cluster in which no replica's is, once
                      somebody has decided whose counts. To be taken out again when that is over.
                    type: boolean
                  announceOwnProduct:
                    description: |-
                      Tell clients that the product is Understudy, with its own version, instead of RabbitMQ 3.13.7. Some clients, such as Celery
                      and NServiceBus, choose features by that name. Default: false.
                    type: boolean
                  autoDeleteGrace:
                    description: |-
                      After a change of primary, a client-named auto-delete queue is deleted with its messages if no consumer returns within this
                      time. At most `1440m`; `0s` keeps the queue. Default: 60s.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  checkpointRate:
                    description: 'What checkpoints may write in a second, 1Mi to 64Gi.
                      If absent: 64Mi.'
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  checkpointSize:
                    description: |-
                      Log between two checkpoints, 1Mi to 64Gi: less means a shorter restart and less disk, more means less work beside. If
                      absent: 64Mi.
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  handshakeTimeout:
                    description: 'A client has this time from its connection''s beginning
                      to `connection.open`, `1s` to `2m`. If absent: 10s.'
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  resumeRecords:
                    description: |-
                      A backup that lacks more records than this, and more than twice the live messages, gets the live messages instead of the
                      log. If absent: 50000.
                    format: int32
                    maximum: 2147483647
                    minimum: 0
                    nullable: true
                    type: integer
                  scrubInterval:
                    description: |-
                      Within this time the primary has the backups compare all of their state with its own, like `10m`, at most `1440m`; `0s`:
                      never. If absent: 10m.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  segmentSize:
                    description: 'Size of one file of the log, 1Mi to 1Gi: disk space
                      comes back in steps of it. If absent: 64Mi.'
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  serverNamedGrace:
                    description: |-
                      After a change of primary, a server-named auto-delete queue is deleted with its messages if no consumer returns within this
                      time. At most `1440m`; `0s` keeps the queue. Default: 5s.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                type: object
              clients:
                default:
                  backupConnections: Relay
                  plaintext: Serve
                description: How clients come in, and what they may cost.
                properties:
                  backupConnections:
                    default: Relay
                    description: |-
                      What happens to a client that reaches a backup: `Relay`, its bytes go to the primary; `Refuse`, it is closed with a
                      text that names the primary.
                    enum:
                    - Relay
                    - Refuse
                    type: string
                  consumerTimeout:
                    description: |-
                      A channel that holds a delivery for longer than this without acknowledging it is closed (406), like `30m`; `0s`: never.
                      Changes without a restart. If absent: 30m.
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  loginFailureDelay:
                    description: 'A refused login is answered after this time, like
                      `1s`, at most `30s`. If absent: 1s.'
                    maxLength: 10
                    nullable: true
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                  maxChannelsPerConnection:
                    description: 'Channels on one connection. If absent: 2047.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  maxConnections:
                    description: 'Connections that one broker takes; one more is refused
                      (530). If absent: 16384.'
                    format: int32
                    maximum: 1048576
                    minimum: 1
                    nullable: true
                    type: integer
                  maxMessageSize:
                    description: 'Largest message. If absent: 128Mi.'
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  plaintext:
                    default: Serve
                    description: 'AMQP without encryption, at port 5672: `Serve` or
                      `Refuse`.'
                    enum:
                    - Serve
                    - Refuse
                    type: string
                  saslMechanisms:
                    description: 'Ways to log in. `EXTERNAL`, by a client''s certificate,
                      is offered only to clients that have shown one. If absent: all.'
                    items:
                      enum:
                      - PLAIN
                      - AMQPLAIN
                      - EXTERNAL
                      type: string
                    maxItems: 3
                    type: array
                  saslTlsOnly:
                    description: Those of them that are offered over TLS alone.
                    items:
                      enum:
                      - PLAIN
                      - AMQPLAIN
                      - EXTERNAL
                      type: string
                    maxItems: 3
                    type: array
                  tls:
                    description: AMQP over TLS, at port 5671. If absent there is none.
                    nullable: true
                    properties:
                      clientAuthority:
                        description: 'Authorities whose certificates clients may show,
                          in PEM: a key, `ca.crt` if none is given, of a Secret.'
                        nullable: true
                        properties:
                          key:
                            default: ca.crt
                            description: The key in it.
                            maxLength: 253
                            minLength: 1
                            type: string
                          secretName:
                            description: The Secret's name, in the cluster's namespace.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - secretName
                        type: object
                      clientCertificates:
                        default: Optional
                        description: Whether a client without a certificate is served.
                          One that shows a wrong one never is.
                        enum:
                        - Optional
                        - Required
                        type: string
                      dnsNames:
                        description: Names, beside those of the Services, that clients
                          reach the brokers by, such as a load balancer's.
                        items:
                          type: string
                        maxItems: 32
                        type: array
                      issuer:
                        description: |-
                          cert-manager's: the operator makes a Certificate of the Services' names. Without it and without `secretName` the
                          operator issues one of its own; the authority is in the Secret `NAME-client-tls` as `ca.crt`.
                        nullable: true
                        properties:
                          group:
                            default: cert-manager.io
                            description: The API group of that kind.
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            default: Issuer
                            description: '`Issuer` or `ClusterIssuer`, or another
                              one''s kind.'
                            maxLength: 63
                            minLength: 1
                            type: string
                          name:
                            description: The issuer's name.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      loginFrom:
                        default: CommonName
                        description: What of a client's certificate is its user's
                          name, for the mechanism EXTERNAL.
                        enum:
                        - CommonName
                        - DistinguishedName
                        - SanDns
                        - SanEmail
                        - SanUri
                        type: string
                      minVersion:
                        default: "1.2"
                        description: Lowest version of TLS.
                        enum:
                        - "1.2"
                        - "1.3"
                        type: string
                      secretName:
                        description: A Secret with `tls.crt` and `tls.key`, in the
                          cluster's namespace, that somebody else keeps.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: clients.tls takes secretName or issuer, or neither
                        for a certificate of the operator's own authority
                      rule: '!(has(self.secretName) && has(self.issuer))'
                    - message: clients.tls.clientCertificates is Required and there
                        is no clients.tls.clientAuthority to judge them by
                      rule: '!(has(self.clientCertificates) && self.clientCertificates
                        == ''Required'') || has(self.clientAuthority)'
                type: object
                x-kubernetes-validations:
                - message: 'clients.saslTlsOnly without clients.tls: nobody could
                    log in so'
                  rule: '!has(self.saslTlsOnly) || has(self.tls)'
                - message: 'clients.plaintext is Refuse and there is no clients.tls:
                    no client could come in'
                  rule: '!(has(self.plaintext) && self.plaintext == ''Refuse'') ||
                    has(self.tls)'
              definitions:
                description: |-
                  Queues, exchanges, users, permissions, policies and so on that the cluster is to have, as JSON in the format of RabbitMQ's
                  definitions file. Imported once a primary serves, and again whenever the ConfigMap changes; what it does not name is left alone.
                nullable: true
                properties:
                  configMapName:
                    description: The ConfigMap's name, in the cluster's namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                  key:
                    default: definitions.json
                    description: The key in it.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - configMapName
                type: object
              durability:
                default: Fsync
                description: 'What a confirm of a persistent message means: `Fsync`,
                  on the disk of every in-sync replica; `Replicated`, in their memory.'
                enum:
                - Fsync
                - Replicated
                type: string
                x-kubernetes-validations:
                - message: 'durability cannot be changed on a running cluster: make
                    a new one and move the messages'
                  rule: self == oldSelf
              failover:
                default:
                  backupTimeout: 2s
                  leaseDuration: 10s
                  promotion: Automatic
                  stallTimeout: 10s
                description: When the role of the primary passes on.
                properties:
                  backupTimeout:
                    default: 2s
                    description: Silence after which a peer counts as lost; also the
                      longest that confirms wait for a backup that hangs.
                    maxLength: 10
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                    x-kubernetes-validations:
                    - message: failover.backupTimeout must lie between 200ms and 5m
                      rule: duration(self) >= duration('200ms') && duration(self)
                        <= duration('5m')
                  leaseDuration:
                    default: 10s
                    description: |-
                      Without the operator, a backup stands once the Lease has not been renewed for this long. The primary renews it twice as
                      often: an idle cluster writes nothing else to the API server.
                    maxLength: 10
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                    x-kubernetes-validations:
                    - message: failover.leaseDuration must lie between 1s and 10m
                      rule: duration(self) >= duration('1s') && duration(self) <=
                        duration('10m')
                  promotion:
                    default: Automatic
                    description: |-
                      `Automatic`: a backup is elected as soon as the primary is lost. `Manual`: nothing is served until a person names one
                      that is in sync, by the annotation `understudy.dev/switchover` or `kubectl understudy switchover --to POD`. A cluster that
                      was stopped waits for that, too. Hand-overs are made either way.
                    enum:
                    - Automatic
                    - Manual
                    type: string
                  stallTimeout:
                    default: 10s
                    description: A primary whose journal has made no progress for
                      this long is replaced.
                    maxLength: 10
                    pattern: ^[0-9]+(ms|s|m)$
                    type: string
                    x-kubernetes-validations:
                    - message: failover.stallTimeout must lie between 1s and 10m
                      rule: duration(self) >= duration('1s') && duration(self) <=
                        duration('10m')
                type: object
                x-kubernetes-validations:
                - message: failover.backupTimeout must not be longer than failover.leaseDuration
                  rule: duration(self.backupTimeout) <= duration(self.leaseDuration)
              image:
                description: Image of the broker; the operator's own default if absent.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                default: IfNotPresent
                description: When the kubelet fetches the image.
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets by which the kubelet may fetch the image, in
                  the cluster's namespace.
                items:
                  description: An object of the cluster's namespace, by name.
                  properties:
                    name:
                      description: Its name.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 8
                type: array
              memory:
                default:
                  watermarkPercent: 80
                description: How each broker uses its memory.
                properties:
                  budget:
                    description: |-
                      Message bodies that are kept in memory; of the others only the index is, and they are read from disk ahead of their
                      consumers. If absent: 40 % of the container's memory limit.
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  watermarkPercent:
                    default: 80
                    description: |-
                      While the primary or an in-sync backup uses more of its memory limit than this, publishers wait; consumers and
                      acknowledgements do not. They go on once it uses 5 % of the limit less.
                    format: int32
                    maximum: 100
                    minimum: 10
                    type: integer
                type: object
              minInSync:
                description: |-
                  How many replicas, the primary included, must hold a message before its publisher gets a confirm. With fewer in
                  sync nothing is confirmed. Changes without a restart. If absent: 2, or 1 with one replica.
                format: int32
                maximum: 9
                minimum: 1
                nullable: true
                type: integer
              monitoring:
                default: {}
                description: Objects for the Prometheus operator.
                properties:
                  podMonitor:
                    description: A PodMonitor for this cluster's pods. Needs the Prometheus
                      operator.
                    nullable: true
                    properties:
                      interval:
                        description: 'Between two scrapes, like `15s`. If absent:
                          what that Prometheus has as its default.'
                        maxLength: 10
                        nullable: true
                        pattern: ^[0-9]+(ms|s|m)$
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels by which a Prometheus finds it.
                        type: object
                    type: object
                type: object
              networkPolicies:
                default:
                  enabled: true
                description: Who may reach the pods.
                properties:
                  enabled:
                    default: true
                    description: Whether there is one.
                    type: boolean
                type: object
              podTemplate:
                default:
                  metadata: {}
                description: What else the pods are to have.
                properties:
                  metadata:
                    default: {}
                    description: Labels and annotations of the pods, beside the operator's
                      own.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations.
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels.
                        type: object
                    type: object
                  spec:
                    description: |-
                      Parts of a pod's spec, for example another container. Image, command and arguments of the container `broker` are not to
                      be had here.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              primary:
                default: {}
                description: Which pod should be the primary.
                properties:
                  preferred:
                    description: |-
                      Pod that should be the primary, like `orders-0`. An election prefers it among those equally far; while another one
                      serves the role is handed over to it once it has been in sync for half a minute, and no sooner than a minute after the
                      last change of primary.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              replicas:
                default: 3
                description: 'Brokers in the cluster, the primary included. Odd or
                  even makes no difference: there is no majority vote.'
                format: int32
                maximum: 9
                minimum: 1
                type: integer
              replication:
                default:
                  default: all
                  maxCatchUps: 1
                description: What backups get, and how fast.
                properties:
                  catchUpBandwidth:
                    description: 'Bytes a second that the primary gives to backups
                      which catch up, all together, like `50Mi`. If absent: no limit.'
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  default:
                    default: all
                    description: |-
                      What becomes of queues and exchanges that do not say so themselves (`x-understudy-replicate`): `all`, they and their
                      messages are on every replica; `configuration`, they are, empty; `none`, they are on the primary alone.
                    enum:
                    - all
                    - configuration
                    - none
                    type: string
                  maxCatchUps:
                    default: 1
                    description: Backups that catch up at the same time; the others
                      wait for their turn.
                    format: int32
                    maximum: 8
                    minimum: 1
                    type: integer
                type: object
              resources:
                default: {}
                description: What each broker is granted.
                properties:
                  limits:
                    additionalProperties:
                      maxLength: 32
                      nullable: false
                      pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                      x-kubernetes-int-or-string: true
                    description: What the container may use at most, by resource.
                    type: object
                  requests:
                    additionalProperties:
                      maxLength: 32
                      nullable: false
                      pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                      x-kubernetes-int-or-string: true
                    description: What a node must have free for the pod, by resource.
                    type: object
                type: object
              scheduling:
                default:
                  spread: Preferred
                description: Which nodes the pods run on.
                properties:
                  affinity:
                    description: |-
                      As in a pod's spec. What it says of `nodeAffinity`, `podAffinity` and `podAntiAffinity` replaces what follows from
                      `spread`.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a node must have.
                    type: object
                  priorityClassName:
                    description: The pods' PriorityClass.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  spread:
                    default: Preferred
                    description: 'Whether two of the cluster''s pods may share a node:
                      `Preferred`, if there is no other way; `Required`, never.'
                    enum:
                    - Preferred
                    - Required
                    type: string
                  tolerations:
                    description: Taints that the pods put up with.
                    items:
                      description: As in a pod's spec.
                      properties:
                        effect:
                          description: '`NoSchedule`, `PreferNoSchedule` or `NoExecute`;
                            all if absent.'
                          nullable: true
                          type: string
                        key:
                          description: The taint's key; all if absent.
                          nullable: true
                          type: string
                        operator:
                          description: '`Equal`, the default, or `Exists`.'
                          nullable: true
                          type: string
                        tolerationSeconds:
                          description: How long a pod stays on a node with the taint
                            `NoExecute`, in seconds; for ever if absent.
                          format: int64
                          maximum: 2147483647
                          minimum: 0
                          nullable: true
                          type: integer
                        value:
                          description: The taint's value.
                          nullable: true
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  topologySpreadConstraints:
                    description: 'How evenly the pods lie over zones, racks and so
                      on. If absent: over nodes, as far as it goes.'
                    items:
                      description: As in a pod's spec; it is about the cluster's own
                        pods.
                      properties:
                        maxSkew:
                          default: 1
                          description: By how many pods two domains may differ.
                          format: int32
                          maximum: 9
                          minimum: 1
                          type: integer
                        topologyKey:
                          description: The node label whose values are the domains,
                            like `topology.kubernetes.io/zone`.
                          maxLength: 317
                          minLength: 1
                          type: string
                        whenUnsatisfiable:
                          default: ScheduleAnyway
                          description: Whether a pod that would break it is made all
                            the same.
                          enum:
                          - ScheduleAnyway
                          - DoNotSchedule
                          type: string
                      required:
                      - topologyKey
                      type: object
                    maxItems: 8
                    type: array
                type: object
              service:
                default:
                  type: ClusterIP
                description: The Service that follows the primary.
                properties:
                  amqpPort:
                    description: The Service's port for AMQP without encryption.
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  amqpsPort:
                    description: The Service's port for AMQP over TLS.
                    format: int32
                    maximum: 65535
                    minimum: 1
                    nullable: true
                    type: integer
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the Service, for example what a cloud's
                      load balancer is told by.
                    type: object
                  externalTrafficPolicy:
                    description: '`Cluster`, or `Local`: traffic enters at the primary''s
                      node alone and keeps the client''s address.'
                    enum:
                    - Cluster
                    - Local
                    - null
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels of the Service, beside the operator's own.
                    type: object
                  loadBalancerClass:
                    description: The load balancer's class, if there are several.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: Who may reach the load balancer, as CIDRs.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    default: ClusterIP
                    description: '`ClusterIP`, `NodePort` or `LoadBalancer`.'
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: service.externalTrafficPolicy is for the types NodePort
                    and LoadBalancer
                  rule: '!has(self.externalTrafficPolicy) || (has(self.type) && self.type
                    != ''ClusterIP'')'
                - message: service.loadBalancerClass and service.loadBalancerSourceRanges
                    are for the type LoadBalancer
                  rule: '!(has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))
                    || (has(self.type) && self.type == ''LoadBalancer'')'
              storage:
                default:
                  retention:
                    whenDeleted: Retain
                    whenScaled: Retain
                  size: 8Gi
                description: Volumes.
                properties:
                  freeWatermark:
                    description: |-
                      While less than this is free on the volume of the primary or of an in-sync backup, publishers wait; consumers and
                      acknowledgements do not. They go on once a fifth more is free. 0 turns it off. If absent: a tenth of the volume, at
                      least 64Mi and at most 2Gi.
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  retention:
                    default:
                      whenDeleted: Retain
                      whenScaled: Retain
                    description: What becomes of the volumes with the messages on
                      them.
                    properties:
                      whenDeleted:
                        default: Retain
                        description: 'When the BrokerCluster is deleted. `Retain`:
                          a cluster of the same name finds its messages again.'
                        enum:
                        - Retain
                        - Delete
                        type: string
                      whenScaled:
                        default: Retain
                        description: When `replicas` becomes smaller.
                        enum:
                        - Retain
                        - Delete
                        type: string
                    type: object
                  size:
                    default: 8Gi
                    description: |-
                      Of each replica's volume. It can grow, if the storage class allows that, and never shrink; a growth that does not come about can
                      be taken back, as far as `status.volumeSize`.
                    maxLength: 32
                    nullable: false
                    pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    x-kubernetes-int-or-string: true
                  storageClassName:
                    description: The namespace's default class if absent.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'storage.storageClassName cannot be changed: the volumes
                    exist already'
                  rule: has(self.storageClassName) == has(oldSelf.storageClassName)
                    && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)
                - message: 'storage.freeWatermark must be at most half of storage.size:
                    publishers would hardly ever go on'
                  rule: '!has(self.freeWatermark) || quantity(string(self.freeWatermark)).add(quantity(string(self.freeWatermark))).compareTo(quantity(string(self.size)))
                    <= 0'
              update:
                default:
                  strategy: Automatic
                description: How changes reach the pods.
                properties:
                  strategy:
                    default: Automatic
                    description: |-
                      `Automatic`: all of it. `Supervised`: the hand-over is a person's, by `kubectl understudy switchover`; until then the
                      old primary goes on. With one replica, whose restart clients wait for, until somebody deletes its pod.
                    enum:
                    - Automatic
                    - Supervised
                    type: string
                  windows:
                    description: |-
                      When pods that work may be replaced. Outside these times a changed template waits; a pod that does no work and is not
                      getting there is replaced all the same, and what changes without a restart does not wait. If absent: at any time.
                    items:
                      description: A time of the week, in UTC. An update that has
                        begun in it is not begun anew by the next one, but goes on
                        there.
                      properties:
                        days:
                          description: 'Days on which it begins. If absent: each.'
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
                          description: How long it lasts, 10m to 1440m, like `120m`.
                          maxLength: 5
                          pattern: ^[0-9]+m$
                          type: string
                        start:
                          description: When it begins, in UTC, like `02:30`.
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
                description: Who may log in from the beginning.
                properties:
                  secretName:
                    description: |-
                      A Secret with `username` and `password`, in the cluster's namespace, that somebody else keeps. A change counts within
                      two minutes, for connections that begin then.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
            type: object
            x-kubernetes-validations:
            - message: 'minInSync must not be greater than replicas: no message could
                ever be confirmed'
              rule: '!has(self.minInSync) || self.minInSync <= self.replicas'
          status:
            description: What the operator sees. Nothing acts on it.
            nullable: true
            properties:
              clusterVersion:
                description: What every replica's build knows, and what may therefore
                  be written; raised once all of them know the next one.
                format: int64
                nullable: true
                type: integer
              conditions:
                default: []
                description: |-
                  `Available`, `Ready`, `Durable`, `Progressing`, `ControlPlaneReachable`, `ResourcesAvailable`, and, while there is reason
                  to, `Reconciling` or `Stalled`, and `VolumesGrown` while they have not.
                items:
                  properties:
                    lastTransitionTime:
                      description: Since when the status is what it is.
                      format: date-time
                      type: string
                    message:
                      default: ""
                      description: For people.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it speaks of.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: One word, for machines.
                      type: string
                    status:
                      description: Whether it is so.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: What it is about.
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
                description: What became of `spec.definitions`.
                nullable: true
                properties:
                  at:
                    description: When.
                    format: date-time
                    type: string
                  changed:
                    description: Entries that were made or changed.
                    format: int64
                    type: integer
                  hash:
                    description: Of the text that was imported.
                    type: string
                  problems:
                    description: Entries that were not taken, or that exist and are
                      something else; the first twenty.
                    items:
                      type: string
                    type: array
                  unchanged:
                    description: Entries that were there already.
                    format: int64
                    type: integer
                required:
                - at
                - changed
                - hash
                - unchanged
                type: object
              epoch:
                description: Counts the primaries the cluster has had.
                format: int64
                nullable: true
                type: integer
              failovers:
                description: The last ten changes of primary, the newest first.
                items:
                  description: A change of primary that the operator has seen.
                  properties:
                    detectMs:
                      description: |-
                        From the last that was heard of the old one until the operator decided, in milliseconds; absent, here and below, if it was
                        not the operator's doing or not seen.
                      format: int64
                      nullable: true
                      type: integer
                    electMs:
                      description: From the decision until the Lease named the new
                        one.
                      format: int64
                      nullable: true
                      type: integer
                    electedAt:
                      description: When the operator saw the Lease name the new one;
                        absent if it happened while no operator ran.
                      format: date-time
                      nullable: true
                      type: string
                    epoch:
                      description: Its epoch.
                      format: int64
                      type: integer
                    from:
                      description: The pod that was the primary before, if there was
                        one.
                      nullable: true
                      type: string
                    noticedAt:
                      description: When the operator first knew that the old primary
                        had to be replaced; absent if it was not the operator's doing.
                      format: date-time
                      nullable: true
                      type: string
                    promoteMs:
                      description: From then until it served.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: One word, for machines.
                      type: string
                    routeMs:
                      description: From then, too, until the Service led to it.
                      format: int64
                      nullable: true
                      type: integer
                    servingAt:
                      description: When the new one said that it serves.
                      format: date-time
                      nullable: true
                      type: string
                    to:
                      description: The pod that is the primary since.
                      type: string
                  required:
                  - epoch
                  - reason
                  - to
                  type: object
                type: array
              inSync:
                default: []
                description: 'Pods in the in-sync set: each holds every confirmed
                  message and may be elected.'
                items:
                  type: string
                type: array
              inSyncReplicas:
                default: 0
                description: How many those are.
                format: int32
                type: integer
              lastFailover:
                description: The last change of primary.
                nullable: true
                properties:
                  detectMs:
                    description: |-
                      From the last that was heard of the old one until the operator decided, in milliseconds; absent, here and below, if it was
                      not the operator's doing or not seen.
                    format: int64
                    nullable: true
                    type: integer
                  electMs:
                    description: From the decision until the Lease named the new one.
                    format: int64
                    nullable: true
                    type: integer
                  electedAt:
                    description: When the operator saw the Lease name the new one;
                      absent if it happened while no operator ran.
                    format: date-time
                    nullable: true
                    type: string
                  epoch:
                    description: Its epoch.
                    format: int64
                    type: integer
                  from:
                    description: The pod that was the primary before, if there was
                      one.
                    nullable: true
                    type: string
                  noticedAt:
                    description: When the operator first knew that the old primary
                      had to be replaced; absent if it was not the operator's doing.
                    format: date-time
                    nullable: true
                    type: string
                  promoteMs:
                    description: From then until it served.
                    format: int64
                    nullable: true
                    type: integer
                  reason:
                    description: One word, for machines.
                    type: string
                  routeMs:
                    description: From then, too, until the Service led to it.
                    format: int64
                    nullable: true
                    type: integer
                  servingAt:
                    description: When the new one said that it serves.
                    format: date-time
                    nullable: true
                    type: string
                  to:
                    description: The pod that is the primary since.
                    type: string
                required:
                - epoch
                - reason
                - to
                type: object
              lastSwitchover:
                description: What became of the last request to move the role.
                nullable: true
                properties:
                  at:
                    description: When it was answered.
                    format: date-time
                    type: string
                  gapMs:
                    description: From the request to the old primary until the new
                      one served, in milliseconds; absent if nothing was handed over.
                    format: int64
                    nullable: true
                    type: integer
                  message:
                    description: For people.
                    type: string
                  outcome:
                    description: What became of it.
                    enum:
                    - Done
                    - Refused
                    - Unknown
                    type: string
                  to:
                    description: The pod that was asked for.
                    type: string
                required:
                - at
                - message
                - outcome
                - to
                type: object
              observedGeneration:
                description: The generation of the spec that the rest of the status
                  speaks of.
                format: int64
                nullable: true
                type: integer
              primary:
                description: The pod that holds the Lease.
                nullable: true
                type: string
              replicaStatuses:
                default: []
                description: One entry for each replica, by name.
                items:
                  properties:
                    catchUp:
                      description: How far it is with fetching what it lacks.
                      nullable: true
                      properties:
                        bytes:
                          description: Bytes to fetch, those included.
                          format: int64
                          type: integer
                        bytesDone:
                          description: Bytes it has fetched.
                          format: int64
                          type: integer
                        bytesPerSecond:
                          default: 0
                          description: The present rate.
                          format: int64
                          type: integer
                        messages:
                          default: 0
                          description: Messages to fetch, those included.
                          format: int64
                          type: integer
                        messagesDone:
                          default: 0
                          description: Messages it has fetched.
                          format: int64
                          type: integer
                        queues:
                          description: Queues there are.
                          format: int64
                          type: integer
                        queuesDone:
                          description: Queues whose messages it has.
                          format: int64
                          type: integer
                        remainingSeconds:
                          description: Until it is done, at the present rate.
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
                      description: Whether it is in the in-sync set.
                      type: boolean
                    lag:
                      description: Records of the primary's log that it has not made
                        durable.
                      format: int64
                      nullable: true
                      type: integer
                    message:
                      description: What keeps it from its work, if anything.
                      nullable: true
                      type: string
                    name:
                      description: The pod's name.
                      type: string
                    position:
                      description: Epoch and index of the last record in its log,
                        as `epoch:index`.
                      nullable: true
                      type: string
                    role:
                      description: What it does.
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
                description: Pods that exist, for the scale subresource.
                format: int32
                type: integer
              selector:
                description: Selects the pods, for the scale subresource.
                nullable: true
                type: string
              uid:
                description: 'The uid of the object that it speaks of: where it is
                  another one''s, that was of the same name, and the status is its
                  last.'
                nullable: true
                type: string
              volumeSize:
                description: 'What every replica''s volume has at least, or is on
                  its way to: `spec.storage.size` can be taken back to it.'
                maxLength: 32
                nullable: false
                pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                x-kubernetes-int-or-string: true
            type: object
        required:
        - spec
        title: BrokerCluster
        type: object
        x-kubernetes-validations:
        - message: 'a BrokerCluster''s name becomes part of Service and pod names:
            at most 40 characters, lower case letters, digits and ''-'', starting
            with a letter'
          rule: self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - fieldPath: .spec.storage.size
          message: 'storage.size can only grow: a volume cannot be made smaller'
          rule: quantity(string(self.spec.storage.size)).compareTo(quantity(string(oldSelf.spec.storage.size)))
            >= 0 || (has(oldSelf.status) && has(oldSelf.status.volumeSize) && quantity(string(self.spec.storage.size)).compareTo(quantity(string(oldSelf.status.volumeSize)))
            >= 0)
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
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
  - ""
  resources:
  - services
  - serviceaccounts
  - secrets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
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
- apiGroups:
  - ""
  resources:
  - persistentvolumeclaims
  verbs:
  - list
  - patch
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
      containers:
      - env:
        - name: UNDERSTUDY_BROKER_IMAGE
          value: understudy/broker:dev
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        image: understudy/operator:dev
        imagePullPolicy: IfNotPresent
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
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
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
