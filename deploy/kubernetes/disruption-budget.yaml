# Three nodes keep their quorum without one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: freecloud
  labels: {app.kubernetes.io/name: freecloud}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: freecloud}
