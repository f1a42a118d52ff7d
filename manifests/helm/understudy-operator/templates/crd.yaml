{{- if .Values.crd.install }}
{{- $files := list "files/brokercluster.yaml" "files/brokergroup.yaml" }}
{{- /* `helm upgrade --reuse-values` omits values that the earlier chart lacked, so each has its default here too. */}}
{{- if dig "topology" true .Values.crd }}
{{- $files = append $files "files/topology.yaml" }}
{{- end }}
{{- range $file := $files }}
{{- range regexSplit "(?m)^---$" ($.Files.Get $file) -1 }}
{{- with fromYaml . }}
{{- $_ := set .metadata "annotations" (dict "helm.sh/resource-policy" "keep") }}
---
{{ toYaml . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
