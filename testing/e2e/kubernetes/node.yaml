# A node that exists on paper: pods are given to it, and nobody starts them.
apiVersion: v1
kind: Node
metadata: { name: paper }
status:
  capacity: { cpu: "64", memory: 256Gi, pods: "1000" }
  allocatable: { cpu: "64", memory: 256Gi, pods: "1000" }
