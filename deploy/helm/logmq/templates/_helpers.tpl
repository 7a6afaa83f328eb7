{{/* A hash of the secret. It is part of the pods' template, so that an upgrade restarts them if the secret has changed. */}}
{{- define "logmq.secretChecksum" -}}
{{- if .Values.secret -}}
{{- (lookup "v1" "Secret" .Release.Namespace .Values.secret).data | toJson | sha256sum -}}
{{- else -}}
{{- pick .Values "cluster" "objects" "credentials" | toJson | sha256sum -}}
{{- end -}}
{{- end -}}

{{/* A value as the text of a variable. Helm reads numbers as floats, and would print 604800000 as 6.048e+08. */}}
{{- define "logmq.variable" -}}
{{- if kindIs "float64" . -}}
{{- toJson . -}}
{{- else if not (kindIs "invalid" .) -}}
{{- . -}}
{{- end -}}
{{- end -}}

{{/* Not empty if every client must log in. */}}
{{- define "logmq.logins" -}}
{{- if eq (toString (.Values.settings).LOGMQ_AUTHENTICATION) "required" -}}true{{- end -}}
{{- end -}}

{{/* Not empty if every client must present a certificate. */}}
{{- define "logmq.mutualTls" -}}
{{- if and (eq (toString (.Values.settings).LOGMQ_TLS) "require") (.Values.settings).LOGMQ_TLS_CLIENT_CA -}}true{{- end -}}
{{- end -}}

{{/* The request for /readyz, which needs no login. The kubelet has no client certificate, but the broker has one. */}}
{{- define "logmq.readinessRequest" -}}
{{- if include "logmq.mutualTls" . -}}
exec:
  command:
    - python
    - -c
    - |
      import http.client, os, ssl
      context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
      context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
      context.load_cert_chain(os.environ["LOGMQ_TLS_CERT"], os.environ.get("LOGMQ_TLS_KEY"))
      broker = http.client.HTTPSConnection("localhost", {{ .Values.port }}, timeout=2, context=context)
      broker.request("GET", "/readyz")
      answer = broker.getresponse()
      print(answer.read().decode())
      raise SystemExit(answer.status != 200)
{{- else -}}
httpGet:
  path: /readyz
  port: logmq
  scheme: {{ eq (toString (.Values.settings).LOGMQ_TLS) "require" | ternary "HTTPS" "HTTP" }}
{{- end -}}
{{- end -}}
