{{- if not .Values.secret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
type: Opaque
stringData:
  LOGMQ_CLUSTER: {{ .Values.cluster | quote }}
  {{- with .Values.objects }}
  LOGMQ_OBJECTS: {{ . | quote }}
  {{- end }}
  {{- range $name, $value := .Values.credentials }}
  {{- if $value }}
  {{ $name }}: {{ include "logmq.variable" $value | quote }}
  {{- end }}
  {{- end }}
  {{- if and (include "logmq.logins" .) (not (.Values.credentials).LOGMQ_INITIAL_ROOT_PASSWORD) }}
  {{- $kept := ((lookup "v1" "Secret" .Release.Namespace .Release.Name).data).LOGMQ_INITIAL_ROOT_PASSWORD }}
  LOGMQ_INITIAL_ROOT_PASSWORD: {{ $kept | default "" | b64dec | default (randAlphaNum 32) | quote }}
  {{- end }}
{{- end }}
