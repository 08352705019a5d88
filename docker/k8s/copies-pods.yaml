# SPDX-License-Identifier: Apache-2.0
# MCOMP_NODE is the number of the pod, and of the node that is at home there. The script in FIND_SECOND prints the node whose second_address is this pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mcomp
spec:
  template:
    metadata:
      annotations: { cluster-autoscaler.kubernetes.io/safe-to-evict: "true", karpenter.sh/do-not-disrupt: null }
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution: null
          requiredDuringSchedulingIgnoredDuringExecution: # two pods on one machine would be lost together
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: mcomp }
      containers:
        - name: mcompd
          readinessProbe:
            exec:
              command: [sh, -c, "mcomp --json status --node $MCOMP_NODE --timeout 4s | grep -q '\"copies\": *2'"]
          # The ports are open before there is a segment, and nobody answers while a large one is made. No hurry: the node's other process serves meanwhile.
          livenessProbe: { failureThreshold: 180 }
        - name: second
          image: mcomp:0.9.0
          command: [sh, -ec, 'node=`sh -c "$FIND_SECOND"`; exec mcompd --node $node --second --listen 0.0.0.0:7110']
          env: &node
            - name: MCOMP_NODE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: MCOMP_CERT, value: /etc/mcomp/tls/node-$(MCOMP_NODE).crt }
            - { name: MCOMP_KEY, value: /etc/mcomp/tls/node-$(MCOMP_NODE).key }
            - name: FIND_SECOND
              value: |
                awk -v pod="mcomp-$MCOMP_NODE" '
                  { sub(/#.*/, "") }
                  $1 == "node" || $1 == "added_node" { node = $2 + 0 }
                  $0 ~ "second_address *= *\"" pod "[.]" { print node; found = 1; exit }
                  END { if (!found) { print "no second_address in mcomp.cfg names " pod ": add pods in pairs" >"/dev/stderr"; exit 1 } }
                ' /etc/mcomp/mcomp.cfg
          ports: [{ name: second, containerPort: 7110 }, { name: second-metrics, containerPort: 7310 }]
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 512Mi }
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          readinessProbe:
            exec:
              command: [sh, -ec, 'node=`sh -c "$FIND_SECOND"`; mcomp --json status --node $node --timeout 4s | grep -q "\"copies\": *2"']
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /alive, port: second-metrics }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 180
            terminationGracePeriodSeconds: 10
          volumeMounts:
            - { name: memory, mountPath: /dev/shm }
            - { name: config, mountPath: /etc/mcomp, readOnly: true }
            - { name: snapshots, mountPath: /var/lib/mcomp, subPath: state }
            - { name: snapshots, mountPath: /var/lib/mcomp/snapshots }
        - name: second-snapd
          image: mcomp:0.9.0
          command: [sh, -ec, 'node=`sh -c "$FIND_SECOND"`; exec mcomp-snapd --node $node --second --listen 0.0.0.0:7210']
          env: *node
          ports: [{ name: second-snap, containerPort: 7210 }]
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 256Mi }
          securityContext: *locked
          volumeMounts:
            - { name: memory, mountPath: /dev/shm }
            - { name: config, mountPath: /etc/mcomp, readOnly: true }
            - { name: snapshots, mountPath: /var/lib/mcomp, subPath: state } # the journal
            - { name: snapshots, mountPath: /var/lib/mcomp/snapshots }
      volumes:
        - { name: memory, emptyDir: { medium: Memory, sizeLimit: 256Mi } } # for two segments
