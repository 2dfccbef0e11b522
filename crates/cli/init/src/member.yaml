# The settings that all members share; `althing serve --help` lists the keys. After a change, run `althing init` and `./deploy`.
# Each member gets its own address for $address and $listen. If that is a DNS name, $listen is 0.0.0.0.

data-dir: /var/lib/althing/data
initial-cluster-token: production
initial-root-hash-file: /etc/althing/root.hash

listen-client-urls: https://$listen:2379
advertise-client-urls: https://$address:2379
listen-peer-urls: https://$listen:2380
initial-advertise-peer-urls: https://$address:2380
listen-metrics-urls: http://$listen:2381

cert-file: /etc/althing/member.pem
key-file: /etc/althing/member.key
peer-cert-file: /etc/althing/peer.pem
peer-key-file: /etc/althing/peer.key
peer-trusted-ca-file: /etc/althing/peer-ca.pem
gossip-key-file: /etc/althing/gossip.key
encryption-key-file: /etc/althing/data.key

# Without this, the history of etcd keyspaces grows until it fills their quota.
auto-compaction-retention: 1h
