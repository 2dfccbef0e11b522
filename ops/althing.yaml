# Configuration of one Althing member: althing serve --config-file /etc/althing.yaml
#
# The keys are etcd's, and are named as the flags that `althing serve --help` lists. As it stands, this file runs a
# cluster of one member that only this machine can reach.

# Unique in the cluster.
name: default
data-dir: /var/lib/althing/data

# Where clients connect, and the URL that they are told to use.
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379

# Where the other members connect, and the URL that they are told to use.
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380

# Read at the first start only. Give every member the same list and token.
# initial-cluster: n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380
# initial-cluster-token: production
# `existing` for a member that joins after `althing members add`.
# initial-cluster-state: new
# raft, multipaxos, vsr, zab or pbft.
# consensus: raft

# TLS for clients; the client URLs then begin with https://. Renewed files are picked up without a restart.
# client-transport-security:
#   cert-file: /etc/althing/member.pem
#   key-file: /etc/althing/member.key
#   trusted-ca-file: /etc/althing/ca.pem
#   client-cert-auth: true

# TLS between members; the peer URLs then begin with https://. Use a CA that signs no client certificates:
# otherwise any client can pose as a member.
# peer-transport-security:
#   cert-file: /etc/althing/peer.pem
#   key-file: /etc/althing/peer.key
#   trusted-ca-file: /etc/althing/peer-ca.pem
#   client-cert-auth: true

# In milliseconds. Raise both if the round trip between members exceeds half the heartbeat interval.
# heartbeat-interval: 100
# election-timeout: 1000

# How much history to keep. Without this, history grows until a client compacts it.
# auto-compaction-mode: periodic
# auto-compaction-retention: 1h

# Above this size, writes are refused until space is freed.
# quota-backend-bytes: 2GiB

# /metrics and /health for Prometheus, without client certificates.
# listen-metrics-urls: http://127.0.0.1:2381

# log-level: info
