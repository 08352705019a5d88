{{- /* SPDX-License-Identifier: Apache-2.0 */}}

{{/* The name of the StatefulSet, and the prefix of all other names. It must be valid for a Service, and leave space for suffixes. */}}
{{- define "mcomp.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-mcomp") (contains "mcomp" .Release.Name) -}}
{{- if regexMatch "^[a-z][-a-z0-9]{0,44}$" $name -}}
{{ $name }}
{{- else -}}
mcomp-{{ .Release.Name | replace "." "-" | trunc 30 }}-{{ sha256sum .Release.Name | trunc 8 }}
{{- end -}}
{{- end }}

{{- define "mcomp.grid" }}{{ .Values.grid | default (include "mcomp.name" .) }}{{ end }}
{{- define "mcomp.domain" }}{{ include "mcomp.name" . }}.{{ .Release.Namespace }}.svc{{ end }}
{{- define "mcomp.url" }}mcomp://{{ include "mcomp.domain" . }}:7100/{{ include "mcomp.grid" . }}{{ end }}
{{- define "mcomp.tlsSecret" }}{{ .Values.tls.existingSecret | default (print (include "mcomp.name" .) "-tls") }}{{ end }}

{{/* The labels of a component's pods. Takes the context and the component's suffix, which is empty for the grid. */}}
{{- define "mcomp.selector" -}}
{ app.kubernetes.io/name: mcomp{{ last . }}, app.kubernetes.io/instance: {{ quote (first .).Release.Name }} }
{{- end }}

{{/* An object's name, namespace and labels. Takes the same arguments. */}}
{{- define "mcomp.metadata" -}}
{{- $ := first . -}}
name: {{ include "mcomp.name" $ }}{{ last . }}
namespace: {{ quote $.Release.Namespace }}
labels: { app.kubernetes.io/name: mcomp{{ last . }}, app.kubernetes.io/instance: {{ quote $.Release.Name }}, mcomp-grid: {{ include "mcomp.name" $ }} }
{{- end }}

{{/* Fields that all pods have. */}}
{{- define "mcomp.pod" -}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Fields that all containers have. */}}
{{- define "mcomp.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion | toJson | trimAll `"`) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
{{- end }}

{{/* Mounts for the volumes below. /etc/mcomp/mcomp.cfg is a directory that contains the file, so that it receives updates. */}}
{{- define "mcomp.mounts" -}}
- { name: config, mountPath: /etc/mcomp/mcomp.cfg, readOnly: true }
- { name: tls, mountPath: /etc/mcomp/tls, readOnly: true }
- { name: fetched, mountPath: /var/tmp }
{{- end }}

{{/* The volumes of a pod that connects to the grid. Takes the context and the name of the Secret with its certificate. */}}
{{- define "mcomp.volumes" -}}
- name: config
  projected:
    sources: # the last one that exists provides mcomp.cfg
      - configMap: { name: {{ include "mcomp.name" (first .) }}, optional: true }
      - configMap: { name: {{ include "mcomp.name" (first .) }}-active, optional: true }
- { name: tls, secret: { secretName: {{ quote (last .) }}, defaultMode: 0440 } }
- { name: fetched, emptyDir: {} }
{{- end }}
