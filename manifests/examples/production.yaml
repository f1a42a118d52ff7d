# Everything there is to set. Most of it has a default: leave out what you have no reason to change.
apiVersion: understudy.dev/v1alpha1
kind: BrokerCluster
metadata:
  name: payments
spec:
  replicas: 3
  # Of three replicas one may be away without holding confirms.
  minInSync: 2
  # Fsync: on disk everywhere, survives power loss of all. Replicated: in memory everywhere, survives all but one.
  durability: Fsync

  # The operator's own default if absent.
  image: understudy/broker:dev
  imagePullPolicy: IfNotPresent
  imagePullSecrets:
    - name: registry

  storage:
    # May grow later, never shrink.
    size: 50Gi
    storageClassName: standard
    # With less than this free on one of the in-sync volumes, publishers wait (connection.blocked); consumers do not.
    freeWatermark: 2Gi
    # What becomes of the volumes: Retain or Delete.
    retention:
      whenDeleted: Retain
      whenScaled: Retain
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
    limits:
      cpu: "4"
      memory: 4Gi
  memory:
    # Message bodies beyond this wait on disk and are read back ahead of their consumers.
    budget: 1536Mi
    # Above this share of the memory limit publishers wait.
    watermarkPercent: 80

  scheduling:
    # Never two of them on one node.
    spread: Required
    nodeSelector:
      kubernetes.io/os: linux
    tolerations:
      - key: dedicated
        operator: Equal
        value: messaging
        effect: NoSchedule
      # Gone from a lost node after ten seconds; the failover does not wait for it.
      - key: node.kubernetes.io/unreachable
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 10
    topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
    # As in a pod's spec. Replaces what follows from `spread` where it says something of its own.
    affinity:
      nodeAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 1
            preference:
              matchExpressions:
                - key: disk
                  operator: In
                  values: [ssd]
    priorityClassName: system-cluster-critical
  # Laid over the pod template that the operator makes.
  podTemplate:
    metadata:
      labels:
        team: payments
      annotations:
        example.com/on-call: payments
    spec:
      dnsPolicy: ClusterFirst

  # The Service `payments`, behind which the primary stands.
  service:
    type: LoadBalancer
    annotations:
      example.com/load-balancer: internal
    labels:
      team: payments
    # Keeps the client's address; traffic enters at the primary's node alone.
    externalTrafficPolicy: Local
    loadBalancerClass: example.com/internal
    loadBalancerSourceRanges: [10.0.0.0/8]
    amqpPort: 5672
    amqpsPort: 5671
  clients:
    # A client that reaches a backup is relayed to the primary; or Refuse.
    backupConnections: Relay
    # AMQP without encryption: Serve or Refuse.
    plaintext: Refuse
    tls:
      # cert-manager's. Or `secretName`, of a Secret that somebody else keeps; or neither: the operator issues one.
      issuer:
        name: internal
        kind: ClusterIssuer
        group: cert-manager.io
      dnsNames: [amqp.example.com]
      # Whose certificates clients may show, and what of them is the user's name (mechanism EXTERNAL).
      clientAuthority:
        secretName: clients-ca
        key: ca.crt
      clientCertificates: Optional
      loginFrom: CommonName
      minVersion: "1.2"
    maxConnections: 16384
    maxChannelsPerConnection: 2047
    maxMessageSize: 128Mi
    # A delivery that stays unacknowledged for longer closes its channel; 0s: never.
    consumerTimeout: 30m
    loginFailureDelay: 1s
    # Ways to log in, and those of them that are offered over TLS alone.
    saslMechanisms: [PLAIN, EXTERNAL]
    saslTlsOnly: [PLAIN]
  users:
    # A Secret with username and password that you keep. If absent the operator makes one.
    secretName: payments-login
  definitions:
    configMapName: payments-definitions
    key: definitions.json

  # Few clusters need any of it.
  broker:
    # Of one file of the log: disk space comes back in steps of it.
    segmentSize: 64Mi
    # Log between two checkpoints, and what checkpoints may write in a second.
    checkpointSize: 64Mi
    checkpointRate: 64Mi
    # A backup that lacks more records gets the live messages instead of the log.
    resumeRecords: 50000
    # Within this time all of the state is compared on all replicas.
    scrubInterval: 10m
    # After a change of primary, an auto-delete queue is deleted if no consumer returns within this time.
    autoDeleteGrace: 60s
    # The same for queues that the server named.
    serverNamedGrace: 5s
    # From a client's connection to connection.open.
    handshakeTimeout: 10s
    # true: clients see the product Understudy instead of RabbitMQ; see docs/compatibility.md.
    announceOwnProduct: false
    # true: a replica counts although its state is not what its last primary had; see docs/troubleshooting.md.
    acceptDifferences: false

  failover:
    # Without the operator a backup stands once the Lease has not been renewed for this long.
    leaseDuration: 10s
    # Silence after which a peer counts as lost; also the longest that confirms wait for a backup that hangs.
    backupTimeout: 2s
    # A primary whose disk makes no progress for this long is replaced.
    stallTimeout: 10s
    # Manual: a person names who goes on.
    promotion: Automatic
  primary:
    # Handed the role once it has been in sync for half a minute, no sooner than a minute after the last change of primary.
    preferred: payments-0
  replication:
    # What backups that catch up may take of the primary's network, all together, in bytes a second.
    catchUpBandwidth: 50Mi
    # Others wait for their turn.
    maxCatchUps: 1
    # Of queues and exchanges that do not say so themselves (x-understudy-replicate): all, configuration or none.
    default: all
  update:
    # Supervised: the hand-over at the end of an update is a person's.
    strategy: Automatic
    # Times at which pods that work may be replaced, in UTC.
    windows:
      - days: [Saturday, Sunday]
        start: "02:00"
        duration: 180m
  monitoring:
    # Needs the Prometheus operator.
    podMonitor:
      labels:
        release: prometheus
      interval: 15s
  networkPolicies:
    enabled: true
