apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/managed-by: understudy-operator
    app.kubernetes.io/name: understudy-gateway
  name: orders-gateway
  namespace: shop
  ownerReferences:
  - apiVersion: understudy.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: BrokerCluster
    name: orders
    uid: u-1
spec:
  ports:
  - appProtocol: amqp
    name: amqp
    port: 5672
    protocol: TCP
    targetPort: amqp
  selector:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/name: understudy-gateway
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/managed-by: understudy-operator
    app.kubernetes.io/name: understudy-gateway
  name: orders-gateway
  namespace: shop
  ownerReferences:
  - apiVersion: understudy.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: BrokerCluster
    name: orders
    uid: u-1
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: orders
      app.kubernetes.io/name: understudy-gateway
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/managed-by: understudy-operator
    app.kubernetes.io/name: understudy-gateway
  name: orders-gateway
  namespace: shop
  ownerReferences:
  - apiVersion: understudy.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: BrokerCluster
    name: orders
    uid: u-1
spec:
  ingress:
  - ports:
    - port: 5672
      protocol: TCP
  - ports:
    - port: 15692
      protocol: TCP
  - ports:
    - port: 4143
      protocol: TCP
    - port: 15008
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: orders
      app.kubernetes.io/name: understudy-gateway
  policyTypes:
  - Ingress
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/instance: orders
    app.kubernetes.io/managed-by: understudy-operator
    app.kubernetes.io/name: understudy-gateway
  name: orders-gateway
  namespace: shop
  ownerReferences:
  - apiVersion: understudy.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: BrokerCluster
    name: orders
    uid: u-1
spec:
  replicas: 2
  revisionHistoryLimit: 5
  selector:
    matchLabels:
      app.kubernetes.io/instance: orders
      app.kubernetes.io/name: understudy-gateway
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    type: RollingUpdate
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: orders
        app.kubernetes.io/managed-by: understudy-operator
        app.kubernetes.io/name: understudy-gateway
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: orders
                  app.kubernetes.io/name: understudy-gateway
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: orders
                  app.kubernetes.io/name: understudy-gateway
              topologyKey: topology.kubernetes.io/zone
            weight: 50
      automountServiceAccountToken: false
      containers:
      - args:
        - --brokers=orders-nodes.shop.svc:5672,orders-any.shop.svc:5672
        - --listen=0.0.0.0:5672
        - --http-listen=0.0.0.0:15692
        - --session-timeout-ms=10000
        - --resume-timeout-ms=60000
        - --drain-timeout-ms=30000
        - --max-buffer-bytes=268435456
        command:
        - /usr/local/bin/understudy-gateway
        env:
        - name: UNDERSTUDY_DUAL_STACK
          value: 'true'
        image: understudy/broker:dev
        imagePullPolicy: Never
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz
            port: 15692
          periodSeconds: 10
          timeoutSeconds: 5
        name: gateway
        ports:
        - containerPort: 5672
          name: amqp
          protocol: TCP
        - containerPort: 15692
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /readyz
            port: 15692
          periodSeconds: 2
          timeoutSeconds: 2
        resources:
          limits:
            cpu: '2'
            memory: 1Gi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 40
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/instance: orders
            app.kubernetes.io/name: understudy-gateway
        matchLabelKeys:
        - pod-template-hash
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
---
# absent: PodMonitor orders-gateway
