{{- /* SPDX-License-Identifier: Apache-2.0 */}}
{{- if .Values.prometheus.enabled }}
{{- $name := include "mcomp.name" . }}
{{- $job := print .Release.Namespace "/" $name }}
{{- $metadata := include "mcomp.metadata" (list . "") | fromYaml }}
{{- $_ := mergeOverwrite $metadata.labels (.Values.prometheus.labels | default dict) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{ toJson $metadata }}
spec:
  selector:
    matchLabels: {{ include "mcomp.selector" (list . "") }}
  podMetricsEndpoints:
    {{- range $port, $number := dict "metrics" 7300 "second-metrics" 7310 }}
    - port: {{ $port }}
      scheme: https
      tlsConfig:
        serverName: "{{ include "mcomp.grid" $ }}.mcomp"
        ca: { secret: { name: {{ $name }}-user-prometheus, key: ca.crt } }
        cert: { secret: { name: {{ $name }}-user-prometheus, key: user.crt } }
        keySecret: { name: {{ $name }}-user-prometheus, key: user.key }
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ $job }} }
        # Unlike its address, a pod's name survives a restart.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name], replacement: "${1}.{{ $.Release.Namespace }}:{{ $number }}" }
    {{- end }}
{{- /* Limit the rules to this release's job, or each release would raise the alerts of all. */}}
{{- $alerts := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- $matcher := printf "job=%q" $job }}
{{- range $alerts.groups }}
  {{- range .rules }}
    {{- $expr := regexReplaceAll `\b(mcomp_\w+)\{` (replace `job="mcomp"` $matcher .expr) (printf "${1}{%s, " $matcher) }}
    {{- $_ := set . "expr" (regexReplaceAll `\b(mcomp_\w+)([^\w{]|$)` $expr (printf "${1}{%s}${2}" $matcher)) }}
    {{- $_ := set .labels "namespace" $.Release.Namespace }}
  {{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{ toJson $metadata }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
