# Two brokers on PostgreSQL alone. Use it with --values, and set `cluster` or `secret`.
cluster: postgresql://logmq@postgresql/logmq
objects: ""
replicas: 2

credentials:
  AWS_REGION: ""
  # Instead of a password in `cluster`.
  PGPASSWORD: ""

settings:
  LOGMQ_CLUSTER_LINGER_MS: "0"
