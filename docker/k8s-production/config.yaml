# SPDX-License-Identifier: Apache-2.0
apiVersion: v1
kind: ConfigMap
metadata:
  name: mcomp
data:
  mcomp.cfg: |
    grid         = "kubernetes"
    segment_size = "64MiB"
    nodes        = 3
    copies       = 2
    journal      = "always"
    trusted_network = true # without TLS, all pods that the NetworkPolicy admits have full access

    node 0 {
      address        = "mcomp-0.mcomp:7100"  snapshot_address        = "mcomp-0.mcomp:7200"
      second_address = "mcomp-1.mcomp:7110"  second_snapshot_address = "mcomp-1.mcomp:7210"
    }
    node 1 {
      address        = "mcomp-1.mcomp:7100"  snapshot_address        = "mcomp-1.mcomp:7200"
      second_address = "mcomp-2.mcomp:7110"  second_snapshot_address = "mcomp-2.mcomp:7210"
    }
    node 2 {
      address        = "mcomp-2.mcomp:7100"  snapshot_address        = "mcomp-2.mcomp:7200"
      second_address = "mcomp-0.mcomp:7110"  second_snapshot_address = "mcomp-0.mcomp:7210"
    }

    # Add pods in pairs that host each other's second processes. With replicas: 5:
    # added_node 3 {
    #   address        = "mcomp-3.mcomp:7100"  snapshot_address        = "mcomp-3.mcomp:7200"
    #   second_address = "mcomp-4.mcomp:7110"  second_snapshot_address = "mcomp-4.mcomp:7210"
    # }
    # added_node 4 {
    #   address        = "mcomp-4.mcomp:7100"  snapshot_address        = "mcomp-4.mcomp:7200"
    #   second_address = "mcomp-3.mcomp:7110"  second_snapshot_address = "mcomp-3.mcomp:7210"
    # }

    server   { metrics_port = 7300  second_metrics_port = 7310 } # also what the liveness probes ask
    snapshot { interval = "10min"  directory = "/var/lib/mcomp/snapshots"  keep = 5  compression = "zstd" }
