# SPDX-License-Identifier: Apache-2.0
# docs/run/kubernetes.md shows how to use the chart.

image:
  repository: mcomp
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

# Number of pods: 3, 5, 7 and so on. It can be raised, but not lowered.
pods: 3
# The volume claims are sized for a grid of this many pods.
maxPods: 9
# Data that each pod adds to the grid, in MiB or GiB. It cannot change.
size: 256MiB
# The grid's name, which cannot change. Default: the name of the StatefulSet.
grid: ""
# Lets the pods share a machine, and requests little CPU and memory. Losing that machine loses both copies.
trial: false
# Sets read_lease, so that a read needs no round trip to the second copy. A machine that is paused can then serve stale
# values: see docs/run/two-copies.md.
readLease: null # true or false; unset means false for a new grid, and no change for an existing one

storage:
  className: "" # default: the cluster's default class
  size: "" # of each pod's claim, in Gi; default: derived from size, maxPods and config

# Each user has the keys of a `user` section in mcomp.cfg, and gets a Secret. Its name consists of a-z, 0-9 and -. `names` needs a `quota`.
users:
  app:
    enabled: true # false removes the user
    names: "*"
    quota: all
    # Existing namespaces that get a copy of the Secret, and that the NetworkPolicy admits.
    namespaces: []

# Lets one upgrade undo revocations. The refusal names the number to set.
undo: 0

# Further settings of mcomp.cfg, such as { server: { workers: 4 }, snapshot: { keep_daily: 7 } }.
config: {}

tls:
  # An existing Secret with ca.crt and ca.key. Default: a CA is created on the first installation.
  caSecret: ""
  # An existing Secret with ca.crt, and node-I.crt and node-I.key for each pod. The chart then issues and renews nothing.
  existingSecret: ""
  # When to renew the certificates, which last a year.
  renewSchedule: "17 3 1 * *"
  # URL of the Kubernetes API, for storing the Secrets. Default: the address that Kubernetes gives to each pod.
  apiServer: ""

networkPolicy:
  enabled: true

# The read-only web page.
web:
  enabled: false
  url: http://127.0.0.1:7180 # the address in the browser; change it if you add an Ingress
  resources: { requests: { cpu: 10m, memory: 128Mi } }

# A PodMonitor and a PrometheusRule, which need the Prometheus Operator.
prometheus:
  enabled: false
  labels: {} # the labels by which your Prometheus selects both

backup:
  enabled: null # true or false; unset means false, but is refused if the grid takes backups
  schedule: "47 2 * * *"
  keep: 7 # number of files
  existingClaim: "" # a claim for this release alone; default: one is created from `storage`
  storage:
    className: ""
    size: "" # in Gi; default: enough for `keep` uncompressed backups of maxPods pods

# For the grid's pods. Entries in `resources` override the derived ones.
resources: {}
podAnnotations: {}
priorityClassName: ""
# No two pods run on machines with the same value of this label. Use topology.kubernetes.io/zone if each pod can have its own zone.
topologyKey: kubernetes.io/hostname

# For all pods, including those of Jobs.
nodeSelector: {}
tolerations: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7100
  runAsGroup: 7100
  fsGroup: 7100
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

# For the pods that issue certificates and take backups.
jobResources: { requests: { cpu: 10m, memory: 64Mi } }
