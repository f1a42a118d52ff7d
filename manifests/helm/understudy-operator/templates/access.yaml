{{- /* files/rules.yaml comes from manifests/base/access.yaml: `make generate`. */ -}}
{{- $prefix := ternary "" "Cluster" .Values.namespaced }}
{{- if dig "create" true (.Values.rbac | default dict) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $prefix }}Role
metadata:
  name: understudy-operator
  {{- if .Values.namespaced }}
  namespace: {{ .Release.Namespace }}
  {{- end }}
rules:
{{- range .Files.Get "files/rules.yaml" | fromYamlArray }}
  {{- if not (and $.Values.namespaced (has "nodes" .resources)) }}
  - {{ toYaml . | nindent 4 | trim }}
  {{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $prefix }}RoleBinding
metadata:
  name: understudy-operator
  {{- if .Values.namespaced }}
  namespace: {{ .Release.Namespace }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $prefix }}Role
  name: understudy-operator
subjects:
  - kind: ServiceAccount
    name: understudy-operator
    namespace: {{ .Release.Namespace }}
{{- end }}
