# One broker without a volume: kubectl apply --filename deploy/kubernetes/single-broker.yaml
# It backs itself up to a bucket, and a new pod restores that backup. Losing the node loses the last few seconds: see
# docs/running/backups.md. Fill in the secret. After changing it, run
# `kubectl rollout restart statefulset/logmq`. There is no disruption budget, as it would keep the node from being drained.

apiVersion: v1
kind: Secret
metadata:
  name: logmq
type: Opaque
stringData:
  LOGMQ_BACKUP: "s3://bucket/logmq"
  # For the superuser root. Brokers do not start until it has at least 8 characters.
  LOGMQ_INITIAL_ROOT_PASSWORD: "..."
  AWS_REGION: "eu-central-1"
  # Unless the pod has a role:
  # AWS_ACCESS_KEY_ID: "..."
  # AWS_SECRET_ACCESS_KEY: "..."
---
apiVersion: v1
kind: Service
metadata:
  name: logmq
spec:
  # For clients outside Kubernetes, add `type: LoadBalancer`, and set LOGMQ_ADVERTISE to its address.
  selector:
    app: logmq
  ports:
    - name: logmq
      port: 8080
      targetPort: logmq
---
# A StatefulSet starts the new pod only after the old one has stopped, and so has uploaded its last messages.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: logmq
spec:
  replicas: 1
  serviceName: logmq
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
      terminationGracePeriodSeconds: 45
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
            - name: LOGMQ_BACKUP_RESTORE
              value: "true"
            - name: LOGMQ_PORT
              value: "8080"
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: LOGMQ_HTTP_ALLOWED_HOSTS
              value: logmq.$(POD_NAMESPACE),logmq.$(POD_NAMESPACE).svc,logmq.$(POD_NAMESPACE).svc.cluster.local
            - name: LOGMQ_AUTHENTICATION
              value: required
          # The probes need no login. With LOGMQ_TLS=require, add `scheme: HTTPS` to each.
          # There is no answer until the restore has finished, which may take up to six hours.
          startupProbe:
            httpGet:
              path: /healthz
              port: logmq
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 4320
          livenessProbe:
            httpGet:
              path: /healthz
              port: logmq
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: logmq
            periodSeconds: 2
            timeoutSeconds: 3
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
            - name: data
              mountPath: /var/lib/logmq
            - name: scratch
              mountPath: /tmp
      volumes:
        - name: data
          emptyDir: {}
        - name: scratch
          emptyDir: {}
