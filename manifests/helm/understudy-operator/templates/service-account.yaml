apiVersion: v1
kind: ServiceAccount
metadata:
  name: understudy-operator
  namespace: {{ .Release.Namespace }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
