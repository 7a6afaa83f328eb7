apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  # When nodes are drained, evict one broker at a time.
  maxUnavailable: 1
  selector:
    matchLabels:
      app: {{ .Release.Name }}
