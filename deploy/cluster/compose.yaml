# A cluster on one machine for testing, with three brokers, three etcd nodes and an S3 server:
#     docker compose --file deploy/cluster/compose.yaml up --detach
# Use any of the ports 8080, 8081 and 8082. Kafka clients receive the brokers' addresses in the Docker network, so they must run
# in a container there. In production, run each part on its own machines.
# This S3 server does not sync, so a power cut or a crash of the machine can lose acknowledged messages: see deploy/README.md.

x-broker: &broker
  build: ../..
  image: logmq
  environment:
    # The ports are published only for this machine.
    LOGMQ_INSECURE: "true"
    LOGMQ_CLUSTER: etcd://etcd1:2379,etcd2:2379,etcd3:2379/logmq
    LOGMQ_OBJECTS: s3://logmq/records
    AWS_ENDPOINT: http://objects:8333
    AWS_REGION: us-east-1
    AWS_ACCESS_KEY_ID: logmq
    AWS_SECRET_ACCESS_KEY: change-me-change-me
  depends_on: [etcd1, etcd2, etcd3, objects]
  # A broker that starts before etcd and the S3 server are ready exits.
  restart: always
  stop_grace_period: 45s
  read_only: true
  tmpfs: [/var/lib/logmq, /tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-etcd: &etcd
  image: quay.io/coreos/etcd:v3.5.21
  restart: always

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
  broker3:
    <<: *broker
    hostname: broker3
    ports: ["127.0.0.1:8082:8080"]

  # Every commit changes the same few keys. Without compaction etcd would keep every version of them.
  etcd1:
    <<: *etcd
    command:
      - etcd
      - --name=etcd1
      - --data-dir=/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd1:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd1:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      - --auto-compaction-mode=revision
      - --auto-compaction-retention=1000
    volumes: ["etcd1:/data"]
  etcd2:
    <<: *etcd
    command:
      - etcd
      - --name=etcd2
      - --data-dir=/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd2:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd2:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      - --auto-compaction-mode=revision
      - --auto-compaction-retention=1000
    volumes: ["etcd2:/data"]
  etcd3:
    <<: *etcd
    command:
      - etcd
      - --name=etcd3
      - --data-dir=/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd3:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd3:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      - --auto-compaction-mode=revision
      - --auto-compaction-retention=1000
    volumes: ["etcd3:/data"]

  # SeaweedFS answers before its files are on disk. For that, its volume must be on a file system that is mounted with `sync`.
  objects:
    image: chrislusf/seaweedfs:3.97
    command: server -dir=/data -filer -s3 -s3.port=8333 -s3.config=/etc/s3.json
    volumes:
      - objects:/data
      - ./s3.json:/etc/s3.json:ro
    restart: always

volumes:
  etcd1:
  etcd2:
  etcd3:
  objects:
