apiVersion: v2
name: logmq
description: Stateless LogMQ brokers on an existing etcd and object store
type: application
version: 0.2.8
appVersion: 0.7.0
