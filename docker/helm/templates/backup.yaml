{{- /* SPDX-License-Identifier: Apache-2.0 */}}
{{- if .Values.backup.enabled }}
{{- $name := include "mcomp.name" . }}
{{- $metadata := include "mcomp.metadata" (list . "-backup") | nindent 2 }}
{{- $selector := include "mcomp.selector" (list . "-backup") }}
{{- $claim := .Values.backup.existingClaim | default (print $name "-backup") }}
{{- if not .Values.backup.existingClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: # without the label mcomp-grid, so that deleting the grid's data spares the backups
  name: {{ $claim }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ $selector }}
  annotations: { helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: Prune=false }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: {{ include "mcomp.backupSize" . }} } }
  {{- with .Values.backup.storage.className }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
---
# An idle pod, through which `kubectl exec` reads the backups. It also gets the claim bound, which `helm install --wait` waits for.
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata }}
spec:
  strategy: { type: Recreate }
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
    spec:
      {{- include "mcomp.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: files
          {{- include "mcomp.container" . | nindent 10 }}
          command: [sleep, infinity]
          resources: {{ toJson .Values.jobResources }}
          volumeMounts: [{ name: backup, mountPath: /backup, readOnly: true }]
      volumes: [{ name: backup, persistentVolumeClaim: { claimName: {{ quote $claim }} } }]
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- $metadata }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 82800 # a stuck Job must not block later ones
      template:
        metadata:
          labels: {{ include "mcomp.selector" (list . "-backup-job") }}
        spec:
          {{- include "mcomp.pod" . | nindent 10 }}
          automountServiceAccountToken: false
          restartPolicy: Never
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution: # only one machine can mount the claim
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {{ $selector }}
          containers:
            - name: backup
              {{- include "mcomp.container" . | nindent 14 }}
              command: {{- list "bash" "-c" (.Files.Get "files/backup.sh") | toYaml | nindent 16 }}
              workingDir: /backup
              env:
                - { name: MCOMP_CERT, value: /etc/mcomp/tls/user.crt }
                - { name: MCOMP_KEY, value: /etc/mcomp/tls/user.key }
                - { name: KEEP, value: "{{ int .Values.backup.keep }}" }
              resources: {{ toJson .Values.jobResources }}
              volumeMounts:
                {{- include "mcomp.mounts" . | nindent 16 }}
                - { name: backup, mountPath: /backup }
          volumes:
            {{- include "mcomp.volumes" (list . (print $name "-user-backup")) | nindent 12 }}
            - { name: backup, persistentVolumeClaim: { claimName: {{ quote $claim }} } }
{{- end }}
