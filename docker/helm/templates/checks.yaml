{{- /* SPDX-License-Identifier: Apache-2.0 */}}
{{- /* Refuses values that cannot work or would lose data. Where `lookup` has no cluster, files/setup/checks.sh takes over. */}}

{{- define "mcomp.remedy" -}}
Keep the old value, as helm upgrade --reuse-values does, or restore a backup into a new release: see "Backups" in docs/run/kubernetes.md.
{{- end }}

{{- define "mcomp.podsRemedy" -}}
For fewer pods, restore a backup into a new release. If the added ones never started, see "Refused changes" in docs/reference/helm.md.
{{- end }}

{{- $name := include "mcomp.name" . }}
{{- $pods := int .Values.pods }}
{{- $needs := include "mcomp.needs" . | fromYaml }}
{{- $enlarge := `see "Enlarging the volumes" in docs/reference/helm.md` }}

{{- if or (lt $pods 3) (eq (mod $pods 2) 0) }}
  {{- fail (printf "pods=%d: a grid starts with 3 pods, and grows by pairs that keep each other's copies. Set pods=%d." $pods (max 3 (add1 $pods))) }}
{{- end }}
{{- if gt $pods (int .Values.maxPods) }}
  {{- fail (printf "pods=%d: the volumes are sized for maxPods=%v. Raise maxPods; for an installed grid, %s." $pods .Values.maxPods $enlarge) }}
{{- end }}
{{- if and .Values.tls.caSecret .Values.tls.existingSecret }}
  {{- fail "Set either tls.caSecret, to have certificates issued, or tls.existingSecret, to supply them." }}
{{- end }}
{{- if hasKey (.Values.config | default dict) "trusted_network" }}
  {{- fail "config.trusted_network: the chart always uses TLS, and needs no such setting. Remove it." }}
{{- end }}
{{- range list "grid" "segment_size" "nodes" "copies" "journal" "state" "journal_directory"
               "server.metrics_port" "server.second_metrics_port" "snapshot.directory" "snapshot.shared" }}
  {{- $path := splitList "." . }}
  {{- $section := $.Values.config | default dict }}
  {{- if rest $path }}{{ $section = get $section (first $path) | default dict }}{{ end }}
  {{- if hasKey $section (last $path) }}
    {{- fail (printf "config.%s: the chart controls this setting. Remove it; the values grid, size and pods define the grid." .) }}
  {{- end }}
{{- end }}

{{- $installed := include "mcomp.installedConfig" . }}
{{- $remedy := include "mcomp.remedy" . }}
{{- with regexFind `(?m)^grid *= *"[^"]+` $installed | splitList `"` | last }}
  {{- if ne . (include "mcomp.grid" $) }}
    {{- fail (printf "The stored data has grid=%s, which cannot change to %s. %s" . (include "mcomp.grid" $) $remedy) }}
  {{- end }}
{{- end }}
{{- with regexFind `(?m)^segment_size *= *"[0-9]+[MG]iB` $installed | splitList `"` | last }}
  {{- if ne (include "mcomp.mib" .) (include "mcomp.mib" $.Values.size) }}
    {{- fail (printf "The stored data has size=%s, which cannot change to %s. For more memory, add pods. %s" . $.Values.size $remedy) }}
  {{- end }}
{{- end }}
{{- $installedPods := regexFindAll `(?m)^(added_)?node ` $installed -1 | len }}
{{- range untilStep $pods $installedPods 1 }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "snapshots-%s-%d" $name .) }}
  {{- if and $claim (ne (dig "status" "phase" "" $claim) "Pending") }}
    {{- fail (printf "The grid has %d pods, and pods=%d would lose data. Set pods=%d. %s" $installedPods $pods $installedPods (include "mcomp.podsRemedy" $)) }}
  {{- end }}
{{- end }}
{{- range regexFindAll `(?m)^user +"[-a-z0-9]+"` $installed -1 }}
  {{- $user := index (splitList `"` .) 1 }}
  {{- if not (has $user (include "mcomp.knownUsers" $ | splitList " ")) }}
    {{- if eq $user "backup" }}
      {{- fail "These values would stop the backups. Keep backup.enabled=true, as helm upgrade --reuse-values does, or set it to false." }}
    {{- end }}
    {{- fail (printf "These values lack the grid's user %s. Keep it, as helm upgrade --reuse-values does, or set users.%s.enabled=false." $user $user) }}
  {{- end }}
{{- end }}

{{- if lt (include "mcomp.mib" $needs.storage | int) (include "mcomp.mib" $needs.neededStorage | int) }}
  {{- fail (printf "storage.size=%s: %d pods need %s each. Raise it; for an installed grid, %s." $needs.storage $pods $needs.neededStorage $enlarge) }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "volumeClaimTemplates" list | first }}
  {{- $size := .spec.resources.requests.storage }}
  {{- if ne (include "mcomp.mib" $size) (include "mcomp.mib" $needs.storage) }}
    {{- fail (printf "These values change the volume claims from %s to %s. Set storage.size=%s, or %s." $size $needs.storage $size $enlarge) }}
  {{- end }}
  {{- $class := .spec.storageClassName | default "" }}
  {{- if ne $class ($.Values.storage.className | default "") }}
    {{- fail (printf "The volume claims have storage.className=%q, which cannot change. %s" $class $remedy) }}
  {{- end }}
{{- end }}
