# Gives each pod a stable DNS name. A pod is ready only after it has reached a quorum, so the names must exist earlier.
apiVersion: v1
kind: Service
metadata:
  name: freecloud-peers
  labels: {app.kubernetes.io/name: freecloud}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: freecloud}
  ports:
    - {name: mesh, port: 6700, targetPort: mesh}
    - {name: gossip, port: 6700, targetPort: gossip, protocol: UDP}
---
# For clients in the cluster. The API is not here: an API token pins one node, so its clients use that pod's name.
apiVersion: v1
kind: Service
metadata:
  name: freecloud
  labels: {app.kubernetes.io/name: freecloud}
spec:
  selector: {app.kubernetes.io/name: freecloud}
  ports:
    - {name: ingress, port: 80, targetPort: ingress}
    - {name: sql, port: 6754, targetPort: sql}
    - {name: s3, port: 6790, targetPort: s3}
