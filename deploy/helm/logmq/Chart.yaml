apiVersion: v2
name: logmq
description: Stateless LogMQ brokers on an existing PostgreSQL, or etcd and an object store
type: application
version: 0.2.19
appVersion: 0.16.0
