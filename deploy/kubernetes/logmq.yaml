# Stateless brokers: kubectl apply --filename deploy/kubernetes/logmq.yaml
# Needs an etcd (3.5 or later, three nodes, with auto-compaction) and a bucket; put their addresses and keys into the secret.
# Generated from the Helm chart's default values: helm template logmq deploy/helm/logmq
# After changing the secret, run `kubectl rollout restart deployment/logmq`. For TLS and for clients outside Kubernetes, generate
# these manifests with other values: see deploy/README.md.

apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: logmq
spec:
  # When nodes are drained, evict one broker at a time.
  maxUnavailable: 1
  selector:
    matchLabels:
      app: logmq
---
apiVersion: v1
kind: Secret
metadata:
  name: logmq
type: Opaque
stringData:
  LOGMQ_CLUSTER: "etcd://etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379/logmq"
  LOGMQ_OBJECTS: "s3://bucket/logmq"
  # For the superuser root. Brokers do not start until it has at least 8 characters.
  LOGMQ_INITIAL_ROOT_PASSWORD: "..."
  AWS_REGION: "eu-central-1"
  # Unless the pods have a role:
  # AWS_ACCESS_KEY_ID: "..."
  # AWS_SECRET_ACCESS_KEY: "..."
---
apiVersion: v1
kind: Service
metadata:
  name: logmq
spec:
  # Clients can start with any broker. Brokers connect to each other directly, not through this service.
  selector:
    app: logmq
  ports:
    - name: logmq
      port: 8080
      targetPort: logmq
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: logmq
spec:
  replicas: 3
  # Replace brokers one by one, and stop if a new one does not become ready. It gets its lanes within a few seconds.
  minReadySeconds: 5
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      app: logmq
  template:
    metadata:
      labels:
        app: logmq
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
    spec:
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app: logmq
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: logmq
          image: logmq
          imagePullPolicy: IfNotPresent
          ports:
            - name: logmq
              containerPort: 8080
          envFrom:
            - secretRef:
                name: logmq
          env:
            - name: LOGMQ_PORT
              value: "8080"
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The service's names; the one without a dot is always allowed.
            - name: LOGMQ_HTTP_ALLOWED_HOSTS
              value: logmq.$(POD_NAMESPACE),logmq.$(POD_NAMESPACE).svc,logmq.$(POD_NAMESPACE).svc.cluster.local
            - name: LOGMQ_AUTHENTICATION
              value: "required"
            # Limits the cost of requests on S3. An acknowledgement takes up to 0.35 s; see docs/running/clusters.md.
            - name: LOGMQ_CLUSTER_LINGER_MS
              value: "250"
          # These two only connect. A broker that is waiting for etcd may not answer, and a restart would not help it.
          startupProbe:
            tcpSocket:
              port: logmq
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            tcpSocket:
              port: logmq
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: logmq
              scheme: HTTP  # HTTPS with LOGMQ_TLS=require
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 2
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: scratch
              mountPath: /var/lib/logmq
            - name: scratch
              mountPath: /tmp
      # Temporary files only: brokers keep no state.
      volumes:
        - name: scratch
          emptyDir: {}
