{{- /* SPDX-License-Identifier: Apache-2.0 */}}

{{/* Converts a size such as 2GiB or 512Mi to a number of MiB. */}}
{{- define "mcomp.mib" -}}
{{ mul (regexFind "^[0-9]+" .) (get (dict "M" 1 "G" 1024 "T" 1048576) (regexFind "[MGT]" .)) }}
{{- end }}

{{/* The mcomp.cfg of the stored data, or nothing. The ConfigMap outlives the release, and describes the data for as long as a claim remains. */}}
{{- define "mcomp.installedConfig" -}}
{{- $name := include "mcomp.name" . -}}
{{- $config := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "mcomp.cfg" "" -}}
{{- $hasData := false -}}
{{- range until 3 -}}
  {{- if and $config (not $hasData) -}}
    {{- $hasData = lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "snapshots-%s-%d" $name .) -}}
  {{- end -}}
{{- end -}}
{{- if $hasData }}{{ $config }}{{ end -}}
{{- end }}

{{/* The settings other than nodes and users, as JSON: those of `mcomp init --production`, overridden by the value `config`. */}}
{{- define "mcomp.settings" -}}
{{- $size := include "mcomp.mib" .Values.size | int -}}
{{- $snapshot := dict "interval" "10min" "full_interval" "1h" "keep" 2 "compression" "zstd" "directory" "/var/lib/mcomp/snapshots" -}}
{{- range list (list 8 "30min" "6h") (list 64 "2h" "24h") (list 512 "6h" "24h") -}}
  {{- if gt (mul $size $.Values.maxPods) (mul (first .) 1024) -}}
    {{- $snapshot = merge (dict "interval" (index . 1) "full_interval" (last .)) $snapshot -}}
  {{- end -}}
{{- end -}}
{{- if gt $size 512 }}{{ $_ := set $snapshot "preserve_limit" (printf "%dMiB" (max 256 (div $size 8))) }}{{ end -}}
{{- $settings := dict
  "grid" (include "mcomp.grid" .) "segment_size" (printf "%dMiB" $size) "nodes" 3 "copies" 2 "journal" "always"
  "state" "/var/lib/mcomp" "journal_directory" "/var/lib/mcomp/journal"
  "migration" "full" "large_values" true "protect_structures" true "small_structures" true
  "server" (dict "metrics_port" 7300 "second_metrics_port" 7310) "snapshot" $snapshot "security" dict -}}
{{- if ge $size 256 }}{{ $_ := set $settings "max_regions" 16368 }}{{ end -}}
{{- if kindIs "bool" .Values.readLease }}{{ $_ := set $settings "read_lease" .Values.readLease }}{{ end -}}
{{- $settings = mergeOverwrite $settings (.Values.config | default dict) -}}
{{- /* Only files/setup.sh knows if the grid is new, so it adds `defaults` and read_lease. It also adds strict_names = false, which servers of 0.6 refuse. */ -}}
{{- if not $settings.strict_names }}{{ $_ := unset $settings "strict_names" }}{{ end -}}
{{ toJson $settings }}
{{- end }}

{{/* All users as JSON, including those of the chart's own components. */}}
{{- define "mcomp.users" -}}
{{- $users := dict "prometheus" (dict "monitor" true) -}}
{{- range list "web" "backup" -}}
  {{- if (get $.Values .).enabled }}{{ $_ := set $users . (dict "read" "all" "snapshots" true) }}{{ end -}}
{{- end -}}
{{- range $name, $user := .Values.users -}}
  {{- if and $user (dig "enabled" true ($user | default dict)) -}}
    {{- $user = omit $user "enabled" -}}
    {{- if and (hasKey $users $name) (omit $user "namespaces") -}}
      {{- fail (printf "users.%s: the chart defines this user's rights for its own use. Choose another name." $name) -}}
    {{- end -}}
    {{- if $user.namespaces }}{{ $_ := set $user "namespaces" (compact $user.namespaces) }}{{ end -}}{{/* --set turns {} into [""] */ -}}
    {{- if and $user.serial (not $.Values.tls.existingSecret) -}}
      {{- fail (printf "users.%s.serial: the chart's renewals change serial numbers. To shut out a key, see \"Revocations\" in docs/reference/helm.md." $name) -}}
    {{- end -}}
    {{- $defaults := get $users $name | default dict -}}
    {{- if eq (toString $user.names) "*" -}}
      {{- $_ := set $defaults "max_names" ((include "mcomp.settings" $ | fromJson).max_regions | default 1000) -}}
    {{- end -}}
    {{- $_ := set $users $name (mergeOverwrite $defaults $user) -}}
  {{- end -}}
{{- end -}}
{{ toJson $users }}
{{- end }}

{{/* The users that the values mention, even if only to disable them, and those that need no mention. Spaces separate them. */}}
{{- define "mcomp.knownUsers" -}}
prometheus web {{ if kindIs "bool" .Values.backup.enabled }}backup {{ end }}{{ .Values.users | default dict | keys | sortAlpha | join " " }}
{{- end }}

{{/* Formats a dictionary as lines of mcomp.cfg, each after a line break. Sizes may have the units of Kubernetes. */}}
{{- define "mcomp.lines" -}}
{{- range $key, $value := . }}
{{- if not (kindIs "string" $value) }}
{{ $key }} = {{ toJson $value }}
{{- else if and (regexMatch "^[0-9]+[KMGT]i$" $value) (not (has $key (list "grid" "names" "read_names"))) }}
{{ $key }} = "{{ $value }}B"
{{- else }}
{{ $key }} = "{{ $value | replace `\` `\\` | replace `"` `\"` }}"
{{- end }}
{{- end }}
{{- end }}

{{- define "mcomp.section" }} { {{- include "mcomp.lines" . | replace "\n" "\n  " }}
}
{{- end }}

{{/* mcomp.cfg. The first three pods host each other's second processes in a ring, and later ones in pairs, so that adding pods moves nothing. */}}
{{- define "mcomp.config" -}}
{{- $settings := include "mcomp.settings" . | fromJson -}}
# Generated by the Helm chart. Change its values instead of this file.
# The pods use the ConfigMap {{ include "mcomp.name" . }}-active, which adds earlier revocations.
{{- include "mcomp.lines" (omit $settings "server" "snapshot" "security") }}
{{- range list "server" "snapshot" "security" }}
{{ . }}{{ include "mcomp.section" (get $settings .) }}
{{- end }}
{{- $host := print (include "mcomp.name" .) "-%d." (include "mcomp.domain" .) }}
{{- range $i := until (int .Values.pods) }}
{{- $partner := ternary (mod (add1 $i) 3) (ternary (add1 $i) (sub $i 1) (eq (mod $i 2) 1)) (lt $i 3) }}
{{ ternary "node" "added_node" (lt $i 3) }} {{ $i }} {
  address = "{{ printf $host $i }}:7100"  snapshot_address = "{{ printf $host $i }}:7200"
  second_address = "{{ printf $host $partner }}:7110"  second_snapshot_address = "{{ printf $host $partner }}:7210"
}
{{- end }}
{{- range $name, $user := include "mcomp.users" . | fromJson }}
user "{{ $name }}"{{ include "mcomp.section" (omit $user "namespaces") }}
{{- end }}
{{- end }}

{{/* The shared memory, total memory and storage of a pod with two servers, as YAML. This follows needs_estimate() in src/cli/admin/needs.c. */}}
{{- define "mcomp.needs" -}}
{{- $settings := include "mcomp.settings" . | fromJson -}}
{{- $server := merge $settings.server (dict "io_threads" 1 "workers" 2 "max_message" "4MiB" "max_buffers" "256MiB") -}}
{{- $size := include "mcomp.mib" .Values.size -}}
{{- $message := min $size (include "mcomp.mib" $server.max_message) -}}
{{- $preserved := div (add1 $size) 2 -}}
{{- with $settings.snapshot.preserve_limit }}{{ $preserved = min $size (include "mcomp.mib" .) }}{{ end -}}
{{- $metadata := add (div (add $size 127) 128) 35 (mul (add $server.io_threads $server.workers) $message) -}}
{{- $shm := mul 2 (add $size $metadata $preserved 64) -}}
{{- $private := add 256 (max 256 (include "mcomp.mib" $server.max_buffers)) (div (add (mul $size 5) 255) 256) -}}
{{- $journal := add (mul 5 $size) (max 512 (mul 32 $message)) -}}
{{- with $settings.journal_size }}{{ $journal = include "mcomp.mib" . }}{{ end -}}
{{- $files := add $settings.snapshot.keep $settings.snapshot.keep_hourly $settings.snapshot.keep_daily 3 -}}
{{- $disk := add (mul 2 (add $journal $size)) (mul $files $size .Values.maxPods) -}}
shm: {{ $shm }}Mi
# Probes and `kubectl exec` get 128 MiB, because reaching the limit kills all processes of the container.
memory: {{ add $shm (mul 2 $private) 128 }}Mi
storage: {{ .Values.storage.size | default (include "mcomp.claimSize" $disk) | trimSuffix "B" }}
neededStorage: {{ div (add (mul 2 (add $journal $size)) (mul $files $size .Values.pods) 1023) 1024 }}Gi
{{- end }}

{{/* The size of the claim for backups, or nothing if the chart has none. */}}
{{- define "mcomp.backupSize" -}}
{{- if and .Values.backup.enabled (not .Values.backup.existingClaim) -}}
{{- /* A fetch needs space for two more files. An existing claim keeps its size, since not all can grow and none can shrink. */ -}}
{{- $size := include "mcomp.claimSize" (mul (add .Values.backup.keep 2) (include "mcomp.mib" .Values.size) .Values.maxPods) -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print (include "mcomp.name" .) "-backup") -}}
{{ .Values.backup.storage.size | default (dig "spec" "resources" "requests" "storage" $size $claim) | trimSuffix "B" }}
{{- end -}}
{{- end }}

{{/* The size of a claim for this many MiB of files. A tenth is added for the file system. */}}
{{- define "mcomp.claimSize" }}{{ div (add . (div . 10) 1023) 1024 }}Gi{{ end }}
