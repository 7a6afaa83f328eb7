# A cluster on one machine for testing, with two brokers and PostgreSQL:
#     docker compose --file deploy/postgresql/compose.yaml up --detach
# Use port 8080 or 8081. Kafka clients and the Python API receive the brokers' addresses in the Docker network, so they must run in
# a container there. In production, give each broker a machine of its own, and the database a synchronous standby.

x-broker: &broker
  build: ../..
  image: logmq
  environment:
    # The ports are published only for this machine.
    LOGMQ_INSECURE: "true"
    LOGMQ_CLUSTER: postgresql://logmq:change-me@database/logmq
  depends_on:
    database: {condition: service_healthy}
  restart: always
  stop_grace_period: 45s
  read_only: true
  tmpfs: [/var/lib/logmq, /tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  # With a fixed host name, a recreated broker replaces its predecessor at once.
  broker1:
    <<: *broker
    hostname: broker1
    ports: ["127.0.0.1:8080:8080"]
  broker2:
    <<: *broker
    hostname: broker2
    ports: ["127.0.0.1:8081:8080"]

  database:
    image: postgres:17
    restart: always
    environment:
      POSTGRES_USER: logmq
      POSTGRES_PASSWORD: change-me
      POSTGRES_DB: logmq
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=logmq]
      interval: 2s
      retries: 30
    volumes: ["database:/var/lib/postgresql/data"]

volumes:
  database:
