apiVersion: v2
name: althing
description: A replicated store that speaks the protocols of etcd, Redis, memcached, ZooKeeper and Consul
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.27.0-0"
