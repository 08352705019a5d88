{{- /* SPDX-License-Identifier: Apache-2.0 */}}
{{- $name := include "mcomp.name" . }}
{{- $metadata := include "mcomp.metadata" (list . "") | nindent 2 }}
{{- $selector := include "mcomp.selector" (list . "") }}
{{- $needs := include "mcomp.needs" . | fromYaml }}
{{- $requests := ternary (dict "cpu" "50m" "memory" $needs.shm) (dict "cpu" "1" "memory" $needs.memory) (not (empty .Values.trial)) }}
{{- /* Changed settings restart the pods. The servers load new nodes, users and certificates by themselves. */}}
{{- $checksum := include "mcomp.settings" . | sha256sum }}
{{- $annotations := dict "checksum/settings" $checksum "cluster-autoscaler.kubernetes.io/safe-to-evict" "true" }}
apiVersion: v1
kind: ConfigMap
metadata: {{- $metadata }}
  annotations: { helm.sh/resource-policy: keep } # a later installation is checked against it
data:
  mcomp.cfg: {{ print (include "mcomp.config" .) "\n" | toYaml | indent 2 | trim }}
---
apiVersion: v1
kind: Service
metadata: {{- $metadata }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # while one pod is down, its partners serve but are not ready
  selector: {{ $selector }}
  ports:
    - { name: memory, port: 7100 }
    - { name: snapshot, port: 7200 }
    - { name: second, port: 7110 }
    - { name: second-snapshot, port: 7210 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- $metadata }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.pods }}
  podManagementPolicy: Parallel # no pod becomes ready without the others
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
      annotations: {{ mergeOverwrite $annotations (.Values.podAnnotations | default dict) | toJson }}
    spec:
      {{- include "mcomp.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 330
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- if not .Values.trial }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: # two pods on one machine would be lost together
            - topologyKey: {{ quote .Values.topologyKey }}
              labelSelector:
                matchLabels: {{ $selector }}
      {{- end }}
      containers:
        - name: mcomp
          {{- include "mcomp.container" . | nindent 10 }}
          command: [mcomp, run, --listen, "*"]
          env:
            - { name: MCOMP_RUNNER, value: helm }
            - name: MCOMP_HOST
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # The certificate for commands in `kubectl exec`.
            - name: MCOMP_NODE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: MCOMP_CERT, value: /etc/mcomp/tls/node-$(MCOMP_NODE).crt }
            - { name: MCOMP_KEY, value: /etc/mcomp/tls/node-$(MCOMP_NODE).key }
          ports:
            - { name: memory, containerPort: 7100 }
            - { name: snapshot, containerPort: 7200 }
            - { name: metrics, containerPort: 7300 }
            - { name: second, containerPort: 7110 }
            - { name: second-snap, containerPort: 7210 }
            - { name: second-metrics, containerPort: 7310 }
          resources: {{ mergeOverwrite (dict "requests" $requests "limits" (dict "memory" $needs.memory)) (.Values.resources | default dict) | toJson }}
          readinessProbe: # passes when the next pod may stop
            exec: { command: [mcomp, run, --check, settled, --timeout, 4s] }
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 1
          livenessProbe: # tests only the supervisor, which itself restarts a server that hangs
            exec: { command: [mcomp, run, --check, alive, --timeout, 8s] }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 10
          volumeMounts:
            {{- include "mcomp.mounts" . | nindent 12 }}
            - { name: memory, mountPath: /dev/shm }
            - { name: snapshots, mountPath: /var/lib/mcomp, subPath: state }
            - { name: snapshots, mountPath: /var/lib/mcomp/snapshots }
      volumes:
        {{- include "mcomp.volumes" (list . (include "mcomp.tlsSecret" .)) | nindent 8 }}
        - { name: memory, emptyDir: { medium: Memory, sizeLimit: {{ $needs.shm }} } } # survives restarts of the container
  volumeClaimTemplates:
    - metadata:
        name: snapshots # also holds the journals
        labels: { mcomp-grid: {{ $name }} }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ $needs.storage }} } }
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- if not .Values.trial }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- $metadata }}
spec:
  podSelector:
    matchLabels: {{ $selector }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7100 }, { port: 7200 }, { port: 7110 }, { port: 7210 }]
      from:
        - podSelector: {}
        - namespaceSelector: { matchLabels: { mcomp-client: "true" } }
        {{- range include "mcomp.users" . | fromJson }}
        {{- range .namespaces }}
        - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: {{ quote . }} } }
        {{- end }}
        {{- end }}
    - ports: [{ port: 7300 }, { port: 7310 }] # metrics, which also need a certificate
      from:
        - namespaceSelector: {}
{{- end }}
