# Everything on: TLS with client certificates, encryption at rest, and every kind of port.
minReadySeconds: 5
zones: { requireSpread: true }
tls:
  client: { secretName: althing-tls, requireCertificates: true }
  peer: { secretName: althing-tls }
encryption: { secretName: althing-encryption }
gossip: { secretName: althing-gossip }
networkPolicy: { enabled: true }
ports:
  redis: { port: 6379, tls: true }
  memcached: { port: 11211 }
  zookeeper: { port: 2181 }
  dns: { port: 8600 }
  gateway: { port: 8080 }
  gossip: { port: 8301 }
  my_events: { port: 2479, tls: true }
flags:
  election-timeout: 3000
  quota-backend-bytes: 1073741824
