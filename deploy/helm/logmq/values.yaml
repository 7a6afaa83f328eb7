# An etcd (3.5 or later, three nodes, with auto-compaction) and a bucket. `secret` names an existing secret that contains these
# and the credentials as variables; without it the chart creates one. `helm upgrade` restarts the brokers if it has changed.
# `cluster` can also be postgresql://...; for PostgreSQL without a bucket, see values-postgresql.yaml.
cluster: etcd://etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379/logmq
objects: s3://bucket/logmq
secret: ""

# Variables of the object store's own tools; empty ones are left out. The pods need no keys if they have a role.
# An existing `secret` needs LOGMQ_INITIAL_ROOT_PASSWORD too, unless the cluster has its users.
credentials:
  # For the superuser root, which is created if there are no users. If it is empty, the chart generates one and keeps it.
  LOGMQ_INITIAL_ROOT_PASSWORD: ""
  AWS_REGION: eu-central-1
  AWS_ACCESS_KEY_ID: ""
  AWS_SECRET_ACCESS_KEY: ""

# Further settings as variables, such as LOGMQ_RETENTION_MS; see docs/reference/settings.md. Over HTTP the broker answers to the
# service's names in the cluster; for others, such as that of an ingress, set LOGMQ_HTTP_ALLOWED_HOSTS to all of them.
# To give full access to anyone who can reach the service, set LOGMQ_AUTHENTICATION: "off" and LOGMQ_INSECURE: "true".
settings:
  LOGMQ_AUTHENTICATION: required
  # Keeps the requests of three busy brokers under $200 a month on S3. An acknowledgement then takes up to 0.35 s, and longer for
  # librdkafka's idempotent producers (see docs/running/clusters.md). Use 20 with an object store that does not charge for requests.
  LOGMQ_CLUSTER_LINGER_MS: "250"

# A secret of the type kubernetes.io/tls with the brokers' certificate. It is mounted at /run/tls, and a renewed one needs
# no restart. Put LOGMQ_TLS and LOGMQ_TLS_CLIENT_CA into `settings`, not into `secret`: the readiness probe depends on them.
tlsSecret: ""

# For clients outside Kubernetes. With the domain mq.example.com, each broker gets a load balancer of its own, and tells Kafka
# clients and the other brokers to reach it at RELEASE-0.mq.example.com, RELEASE-1.mq.example.com and so on.
external:
  domain: ""
  # For the services, such as your cloud's annotation for an internal load balancer.
  annotations: {}
  # Allow this although clients need neither a login nor a certificate.
  insecure: false

replicas: 3
image: logmq
imagePullPolicy: IfNotPresent
port: 8080
serviceAccount: ""

# As in a pod's specification, for example `imagePullSecrets: [{name: registry}]`.
imagePullSecrets: []
nodeSelector: {}
tolerations: []

# A broker that stops takes up to 15 s to hand over its lanes, then drain_timeout_ms, then 10 s to wait for etcd and the object
# store.
terminationGracePeriodSeconds: 45

# A broker sizes its caches and buffers for the memory limit, which can be as low as 256Mi.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi
