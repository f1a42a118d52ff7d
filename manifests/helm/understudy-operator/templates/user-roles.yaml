{{- /* A namespaced release without CRDs creates nothing cluster-scoped. */ -}}
{{- if and (dig "enabled" true (.Values.userRoles | default dict)) (or .Values.crd.install (not .Values.namespaced)) }}
{{ .Files.Get "files/user-roles.yaml" }}
{{- end }}
