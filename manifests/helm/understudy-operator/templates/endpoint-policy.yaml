{{- /* A namespaced release without CRDs creates nothing cluster-scoped. */ -}}
{{- if or .Values.crd.install (not .Values.namespaced) }}
{{ .Files.Get "files/endpoint-policy.yaml" }}
{{- end }}
