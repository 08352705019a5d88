{{- /* SPDX-License-Identifier: Apache-2.0 */}}
{{- if .Values.web.enabled }}
{{- $metadata := include "mcomp.metadata" (list . "-web") | nindent 2 }}
{{- $selector := include "mcomp.selector" (list . "-web") }}
apiVersion: v1
kind: Service
metadata: {{- $metadata }}
spec:
  selector: {{ $selector }}
  ports: [{ name: http, port: 7180 }]
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata }}
spec:
  strategy: { type: Recreate } # each pod has its own token
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
    spec:
      {{- include "mcomp.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: web
          {{- include "mcomp.container" . | nindent 10 }}
          command: [mcomp, web, --listen, "*:7180", --plain-http, --url, {{ quote .Values.web.url }}]
          env:
            - { name: MCOMP_RUNNER, value: helm }
            - { name: MCOMP_CERT, value: /etc/mcomp/tls/user.crt }
            - { name: MCOMP_KEY, value: /etc/mcomp/tls/user.key }
            - { name: TMPDIR, value: /var/tmp }
          ports: [{ name: http, containerPort: 7180 }]
          readinessProbe: { tcpSocket: { port: http } }
          resources: {{ toJson .Values.web.resources }}
          volumeMounts: {{- include "mcomp.mounts" . | nindent 12 }}
      volumes: {{- include "mcomp.volumes" (list . (print (include "mcomp.name" .) "-user-web")) | nindent 8 }}
{{- end }}
