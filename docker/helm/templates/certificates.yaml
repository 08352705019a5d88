{{- /* SPDX-License-Identifier: Apache-2.0 */}}
{{- /*
Runs files/setup.sh as the hook NAME-setup and as the CronJob NAME-renew. Each has its own account and ConfigMap, because
a hook runs before the release's objects are created or updated.
*/}}
{{- $name := include "mcomp.name" . }}
{{- $home := .Release.Namespace }}
{{- $ca := "" }}
{{- $modes := list "setup" }}
{{- /* $clients, and $copies for other namespaces, have entries IDENTITY=NAMESPACE/SECRET. $secrets has all names, by namespace. */}}
{{- $clients := list }}
{{- $copies := list }}
{{- $secrets := dict $home (list (include "mcomp.tlsSecret" .)) }}
{{- if not .Values.tls.existingSecret }}
  {{- $ca = .Values.tls.caSecret | default (print $name "-ca") }}
  {{- $modes = append $modes "renew" }}
  {{- $clients = list (printf "admin-root=%s/%s-admin" $home $name) }}
  {{- $_ := set $secrets $home (concat (get $secrets $home) (list $ca (print $name "-admin"))) }}
  {{- range $user, $settings := include "mcomp.users" . | fromJson }}
    {{- range prepend ($settings.namespaces | default list) $home | uniq }}
      {{- $entry := printf "user-%s=%s/%s-user-%s" $user . $name $user }}
      {{- if eq . $home }}{{ $clients = append $clients $entry }}{{ else }}{{ $copies = append $copies $entry }}{{ end }}
      {{- $_ := set $secrets . (append (get $secrets . | default list) (print $name "-user-" $user)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $env := dict "NAME" $name "NAMESPACE" $home "URL" (include "mcomp.url" .) "API_SERVER" (.Values.tls.apiServer | default "" | trimSuffix "/")
  "CA_SECRET" $ca "TLS_SECRET" (include "mcomp.tlsSecret" .) "CLIENTS" (join " " $clients) "COPIES" (join " " $copies) }}

{{- /* The version of the ConfigMap NAME-active, or "none", or nothing without a cluster. The hook recognizes a rollback by it. */}}
{{- $renderedFor := lookup "v1" "ConfigMap" $home (print $name "-active") | dig "metadata" "resourceVersion" "" }}
{{- if not $renderedFor }}{{ if lookup "v1" "ConfigMap" $home "" }}{{ $renderedFor = "none" }}{{ end }}{{ end }}
{{- $components := list "prometheus" }}
{{- range list "web" "backup" }}{{ if (get $.Values .).enabled }}{{ $components = append $components . }}{{ end }}{{ end }}
{{- $disabled := list }}
{{- range $user, $settings := .Values.users }}
  {{- if not (dig "enabled" true ($settings | default dict)) }}{{ $disabled = append $disabled $user }}{{ end }}
{{- end }}
{{- $hookEnv := dict "RELEASE" .Release.Name "REVISION" .Release.Revision "RENDERED_FOR" $renderedFor "UNDO" (int .Values.undo)
  "COMPONENTS" (join " " $components) "DISABLED_USERS" (join " " $disabled) "KNOWN_USERS" (include "mcomp.knownUsers" .)
  "STORAGE_SIZE" (include "mcomp.needs" . | fromYaml).storage "STORAGE_CLASS" (.Values.storage.className | default "")
  "BACKUP_SIZE" (include "mcomp.backupSize" .) "REMEDY" (include "mcomp.remedy" .) "PODS_REMEDY" (include "mcomp.podsRemedy" .) }}

{{- define "mcomp.certificateJob" -}}
backoffLimit: {{ ternary 0 6 (eq .mode "setup") }}
activeDeadlineSeconds: 3600
template:
  metadata:
    labels: {{ include "mcomp.selector" (list .root (print "-" .mode)) }}
  spec:
    {{- include "mcomp.pod" .root | nindent 4 }}
    serviceAccountName: {{ .env.NAME }}-{{ .mode }}
    restartPolicy: Never
    containers:
      - name: {{ .mode }}
        {{- include "mcomp.container" .root | nindent 8 }}
        command: [bash, /chart/setup.sh, {{ .mode }}, /chart/mcomp.cfg, /installed/mcomp.cfg, /var/run/secrets/kubernetes.io/serviceaccount]
        workingDir: /tmp
        resources: {{ toJson .root.Values.jobResources }}
        env:
          {{- range $key, $value := .env }}
          - { name: {{ $key }}, value: {{ quote $value }} }
          {{- end }}
        volumeMounts:
          - { name: chart, mountPath: /chart }
          - { name: installed, mountPath: /installed }
          - { name: keys, mountPath: /tmp }
    volumes:
      - { name: chart, configMap: { name: {{ .env.NAME }}-{{ .mode }} } }
      - { name: installed, configMap: { name: {{ .env.NAME }}, optional: true } }
      - { name: keys, emptyDir: { medium: Memory } }
{{- end }}

{{- range $mode := $modes }}
{{- $metadata := include "mcomp.metadata" (list $ (print "-" $mode)) | nindent 2 }}
{{- $job := include "mcomp.certificateJob" (dict "root" $ "mode" $mode "env" (merge (ternary $hookEnv dict (eq $mode "setup")) $env)) }}
{{- $hook := dict }}
{{- if eq $mode "setup" }}
  {{- $hook = dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
  annotations: {{ toJson $hook }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- $metadata }}
  annotations: {{ toJson $hook }}
data: {{- dict "mcomp.cfg" (include "mcomp.config" $) "setup.sh" ($.Files.Get "files/setup.sh") | toYaml | nindent 2 }}
  {{- ($.Files.Glob "files/setup/*").AsConfig | nindent 2 }}
{{- range $namespace, $names := $secrets }}
{{- $role := printf "%s-%s.%s" $name $mode $home }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: {{ $role }}, namespace: {{ quote $namespace }}, annotations: {{ toJson $hook }} }
rules:
  - { apiGroups: [""], resources: [secrets], verbs: [get{{ if $ca }}, create, patch{{ end }}], resourceNames: {{ toJson $names }} }
  {{- if eq $namespace $home }}
  - { apiGroups: [""], resources: [configmaps], verbs: [get{{ if $hook }}, create, patch{{ end }}], resourceNames: [{{ $name }}-active] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get{{ if $hook }}, patch{{ end }}], resourceNames: [{{ $name }}] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: {{ $role }}, namespace: {{ quote $namespace }}, annotations: {{ toJson $hook }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }}-{{ $mode }}, namespace: {{ quote $home }} }]
{{- end }}
---
apiVersion: batch/v1
{{- if $hook }}
kind: Job
metadata: {{- $metadata }}
  annotations: {{ merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed") $hook | toJson }}
spec: {{- $job | nindent 2 }}
  ttlSecondsAfterFinished: 3600
{{- else }}
kind: CronJob
metadata: {{- $metadata }}
spec:
  schedule: {{ quote $.Values.tls.renewSchedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec: {{- $job | nindent 6 }}
{{- end }}
{{- end }}
