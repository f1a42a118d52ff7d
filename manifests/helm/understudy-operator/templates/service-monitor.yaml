{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: understudy-operator
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "understudy.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "understudy.labels" $ | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      # Keep the metrics' own labels: `namespace` is the cluster's, not the operator's.
      honorLabels: true
      {{- with .interval }}
      interval: {{ . }}
      {{- end }}
{{- end }}
{{- end }}
