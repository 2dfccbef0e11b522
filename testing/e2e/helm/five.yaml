# Five members with the generated Secrets, whose zones are named instead of read from the pods' labels.
replicas: 5
zones:
  byPod: [east, west, north, east, west, north]
flags:
  election-timeout: 3000
