{{- if (.Values.external).domain }}
{{- $authenticates := or (include "logmq.logins" .) (include "logmq.mutualTls" .) }}
{{- if not (or $authenticates .Values.external.insecure) }}
{{- fail "external.domain would give full access to anyone who can reach the load balancers: set settings.LOGMQ_AUTHENTICATION=required, or external.insecure=true on a private network" }}
{{- end }}
{{- range $index := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $.Release.Name $index }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  annotations:
    external-dns.alpha.kubernetes.io/hostname: {{ $pod }}.{{ $.Values.external.domain }}
    {{- with $.Values.external.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  type: LoadBalancer
  # The other brokers use this address too, and must reach a broker that is not ready.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: logmq
      port: {{ $.Values.port }}
      targetPort: logmq
{{- end }}
{{- end }}
