{{- /* `helm upgrade --reuse-values` from an earlier chart has no such values. */ -}}
{{- $values := .Values.sidecarInjection | default dict }}
{{- $version := "" }}
{{- range list "v1beta1" "v1" }}
{{- if $.Capabilities.APIVersions.Has (printf "admissionregistration.k8s.io/%s/MutatingAdmissionPolicy" .) }}
{{- $version = . }}
{{- end }}
{{- end }}
{{- if and $values.enabled $version (not .Values.namespaced) }}
{{ .Files.Get "files/sidecar-policy.yaml" | replace "POLICY_VERSION" $version | replace "SIDECAR_IMAGE" ($values.image | default .Values.brokerImage) }}
{{- end }}
