# SPDX-License-Identifier: Apache-2.0
# Alerts for a grid, by the metrics of its servers. Names of jobs are yours: adjust job="mcomp", and give each grid a job of its own.
#
# Each cause raises one alert: what concerns the whole grid is there once and not for each node, and what follows from an alert raises no other one.
groups:
  - name: mcomp
    rules:
      - alert: McompNodeDown
        expr: count by (job, machine) (label_replace(up{job="mcomp"} == 0, "machine", "$1", "instance", "(.*?)(:[0-9]+)?"))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.machine }}: {{ $value }} servers do not answer"
          description: "They are down or cannot be reached. With two copies of each byte, the next failure can lose data; else the node's bytes cannot be used."
      - alert: McompNodeNotServed
        expr: |
          count by (job, grid) (max by (job, grid, node) (mcomp_process_info and on (instance) (mcomp_serves == 0 and mcomp_council_members))
            unless on (job, node) mcomp_info)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No process serves {{ $value }} nodes of {{ $labels.grid }}"
          description: "Their data cannot be used. mcomp doctor says what the processes wait for."
      - alert: McompCouncilNoMajority
        expr: |
          max by (job, grid) (mcomp_council_has_leader * on (instance) group_left (grid) mcomp_process_info) == 0
            unless on (job) ALERTS{alertname="McompNodeNotServed"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The council of {{ $labels.grid }} has no majority, so no process can take over"
          description: "Start the members that mcomp doctor names. If most have lost their disks, run mcomp recover."
      - alert: McompDiskFull
        expr: |
          max by (job, machine) (label_replace(mcomp_disk_full > 0, "machine", "$1", "instance", "(.*?)(:[0-9]+)?"))
        labels: { severity: critical }
        annotations:
          summary: "A disk of {{ $labels.machine }} is full"
          description: "Free space on it or enlarge it, but delete no journal or state file. mcomp doctor names the directory."
      - alert: McompDiskFails
        expr: |
          max by (job, machine) (label_replace(mcomp_disk_failed > 0, "machine", "$1", "instance", "(.*?)(:[0-9]+)?"))
            unless on (job, machine) label_replace(mcomp_disk_full > 0 or ALERTS{alertname="McompJournalFails", alertstate="firing"},
              "machine", "$1", "instance", "(.*?)(:[0-9]+)?")
        labels: { severity: critical }
        annotations:
          summary: "Writes to a disk of {{ $labels.machine }} fail or hang"
          description: "The grid may not survive the loss of another machine. mcomp doctor names the directory and the error."
      # In the next two, each server that is down, or whose pod is gone, explains one failing peer.
      - alert: McompDnsFails
        expr: |
          max by (job, machine) (label_replace(mcomp_peers_unresolved > 0, "machine", "$1", "instance", "(.*?)(:[0-9]+)?"))
            > on (job) group_left () 2 * max by (job) (mcomp_nodes) - sum by (job) (up{job="mcomp"})
        for: 20s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.machine }} cannot resolve the names of other machines"
          description: "A restart or a takeover may fail. Repair its name service; mcomp doctor has the details."
      - alert: McompLinkDown
        expr: |
          max by (job) (mcomp_peers_unreachable)
            > on (job) group_left () 2 * max by (job) (mcomp_nodes) - sum by (job) (up{job="mcomp"})
        for: 20s
        labels: { severity: critical }
        annotations:
          summary: "Some machines of {{ $labels.job }} cannot reach each other"
          description: "The grid may not survive the loss of a machine. mcomp doctor names the link: check its routes and firewalls."
      - alert: McompCouncilContactLost
        expr: |
          mcomp_council_has_leader == 0 and on (job) mcomp_council_has_leader == 1
            unless on (job) ALERTS{alertname=~"Mcomp(DiskFull|DiskFails|DnsFails|LinkDown)"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no contact with the council's leader"
          description: "It can neither vote nor take over. mcomp doctor says why."
      - alert: McompOldDisk
        expr: mcomp_old_disk > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has started with an old disk"
          description: "Writes that its machine acknowledged alone may be missing. mcomp doctor says what to do."
      - alert: McompOneCopy
        expr: |
          count by (grid) ((mcomp_copies < 2) * on (instance) group_left (grid) mcomp_info
            unless on (job) ALERTS{alertname=~"Mcomp(NodeDown|NodeNotServed|CouncilNoMajority|JournalFails|DiskFull|DiskFails|DnsFails|LinkDown)"})
        for: 10m # to fill one takes a while
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.grid }} have one copy of their bytes instead of two"
          description: "The next failure can lose them. mcomp doctor says why there is no second copy."
      - alert: McompCopiesDiffer
        expr: count by (grid) ((mcomp_copies_differ > 0) * on (instance) group_left (grid) mcomp_info)
        labels: { severity: critical }
        annotations:
          summary: "The two copies of {{ $value }} nodes of {{ $labels.grid }} were found to differ"
          description: "Either may be wrong, and a restart overwrites one. mcomp doctor says where they differ, and how to choose a copy."
      - alert: McompCopiesDiffer
        expr: count by (grid) ((mcomp_copies_differ > 0) * on (instance) group_left (grid) mcomp_info)
        labels: { severity: critical }
        annotations:
          summary: "The two copies of {{ $value }} nodes of {{ $labels.grid }} were found to differ"
          description: "Either may be wrong, and a restart overwrites one. mcomp doctor says where they differ, and how to choose a copy."
      - alert: McompOneDisk
        expr: |
          count by (grid) (((mcomp_disks < 2) and mcomp_copies == 2 unless mcomp_journal_failed > 0) * on (instance) group_left (grid) mcomp_info)
        for: 1h # to switch the journal on takes a while
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.grid }} have two copies, but not on two disks"
          description: "A power cut of all machines and one lost disk can lose their data. mcomp doctor names the process without a journal."
      - alert: McompMemoryLost
        expr: sum by (grid) (mcomp_memory_lost * on (instance) group_left (grid) mcomp_info) > 0
        for: 1m # if all nodes lost theirs, they recover by themselves
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.grid }} lost their memory and refuse requests"
          description: "Choose how they continue: mcomp recover."
      - alert: McompMemoryNew
        expr: |
          count by (grid) (((count without (id) (count_over_time(mcomp_segment_id[15m])) > 1) unless mcomp_memory_lost > 0 unless mcomp_copies
            unless mcomp_journal_whole > 0)
            * on (instance) group_left (grid) mcomp_info)
        labels: { severity: warning }
        annotations:
          summary: "The memory of {{ $value }} nodes of {{ $labels.grid }} is new"
          description: "After a reboot or mcompd --reset. Changes since the snapshot that it was restored from, if any, are gone."
      - alert: McompStateUnsafe
        expr: mcomp_state_unsafe > 0 unless mcomp_disk_failed > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write to its state folder"
          description: "After a reboot it would serve zeros instead of noticing the loss: mcomp doctor."
      - alert: McompJournalFails
        expr: mcomp_journal_failed > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its journal"
          description: "Its node refuses changes, or runs with one copy of two, until the disk works again. mcomp doctor says why."
      - alert: McompJournalLate
        expr: mcomp_journal_late > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Clients of {{ $labels.instance }} wait for the disk of its journal"
          description: "It has not taken the changes of the last second. Set journal_directory to a faster disk, or one with less other work."
      - alert: McompJournalNotWhole
        expr: mcomp_journal_whole == 0 unless mcomp_journal_failed > 0
        for: 1h # to write the first copy takes a while
        labels: { severity: warning }
        annotations:
          summary: "The journal of {{ $labels.instance }} does not have all data yet"
          description: "A power cut would cost the node its data: mcomp doctor."
      - alert: McompRestoring
        expr: count by (grid) ((mcomp_restore_state > 0 unless mcomp_memory_lost > 0) * on (instance) group_left (grid) mcomp_info)
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.grid }} have been waiting for the end of a restore for 15 minutes"
          description: "They refuse requests until a restore succeeds: run mcomp snapshot restore again."
      - alert: McompTransactionsInDoubt
        expr: |
          sum by (grid) (mcomp_transactions_in_doubt * on (instance) group_left (grid) mcomp_info
            unless on (job) ALERTS{alertname=~"McompNode(Down|NotServed)"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Transactions of {{ $labels.grid }} have been undecided for 5 minutes"
          description: "The words that they use are locked until the other nodes answer: mcomp txn list."
      - alert: McompConnectionsRefused
        expr: increase(mcomp_connections_refused_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses connections"
          description: "Raise max_connections, or the limit for file descriptors."
      - alert: McompBrokenConnections
        expr: sum by (grid) (increase(mcomp_connections_broken_total[15m]) * on (instance) group_left (grid) mcomp_info) > 10
        labels: { severity: warning }
        annotations:
          summary: "Clients of {{ $labels.grid }} send malformed requests, or stop in the middle of one"
          description: "The logs of the servers name them (mod=conn)."
      - alert: McompJobsWait
        expr: avg_over_time(mcomp_jobs_waiting[15m]) > 1 # they come in bursts: at most moments none is waiting
        labels: { severity: warning }
        annotations:
          summary: "Long requests wait for the workers of {{ $labels.instance }}"
          description: "Unless a migration runs, raise workers if the machine has idle processors. Otherwise clients send more than it can execute."
      - alert: McompOperationLogDrops
        expr: increase(mcomp_oplog_dropped_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The operation log of {{ $labels.instance }} has gaps"
          description: "Its disk is full, or too slow."
      - alert: McompCAExpires
        expr: min by (grid) (mcomp_ca_remaining_seconds * on (instance) group_left (grid) mcomp_process_info) < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The CA certificate of {{ $labels.grid }} expires in {{ $value | humanizeDuration }}, at least on one machine"
          description: "Then all connections fail. Run mcomp cert renew, copy the certificates to all machines, and reload the servers."
      - alert: McompCertificateEnds
        expr: |
          min by (grid) (mcomp_certificate_remaining_seconds * on (instance) group_left (grid) max by (instance, grid) (mcomp_info or mcomp_process_info))
            < 30 * 86400 unless on (grid) ALERTS{alertname="McompCAExpires"}
        labels: { severity: warning }
        annotations:
          summary: "The first certificate of {{ $labels.grid }} expires in {{ $value | humanizeDuration }}"
          description: "Then nobody can connect to its node any more. mcomp cert renew makes new ones; docs/run/security.md has the rest."
  - name: mcomp-growth
    rules:
      - alert: McompGridNearlyFull
        expr: |
          min by (grid) ((mcomp_capacity_free_bytes / mcomp_capacity_bytes < 0.2 and on (job) mcomp_structure_room_bytes{kind=~"dictionary|queue"}
            unless on (job) ALERTS{alertname="McompDictionaryFull", alertstate="firing"}) * on (instance) group_left (grid) mcomp_info)
        for: 5m # a migration takes memory twice for a while
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of {{ $labels.grid }} is free for dictionaries and queues to grow into"
          description: "Add a node before they refuse entries, or drop regions: docs/run/growing.md."
      - alert: McompQuotaNearlyUsed
        expr: |
          max by (grid, user) ((mcomp_quota_used_bytes / mcomp_quota_bytes >= 0.8 or mcomp_quota_used_names / mcomp_quota_names >= 0.8)
            * on (instance) group_left (grid) mcomp_info)
        for: 5m # a migration may count twice for a while
        labels: { severity: warning }
        annotations:
          summary: "User {{ $labels.user }} of {{ $labels.grid }} uses {{ $value | humanizePercentage }} of its quota or max_names"
          description: "mcomp region list --user {{ $labels.user }} shows its regions. Raise the setting in mcomp.cfg and reload, or drop some."
      - alert: McompDirectoryNearlyFull
        expr: max by (grid) ((mcomp_directory_used_entries / mcomp_directory_entries >= 0.8) * on (instance) group_left (grid) mcomp_info)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the entries in the region directory of {{ $labels.grid }} are in use"
          description: "When it is full, nobody can create a dictionary, queue, log or lock. Drop regions; mcomp doctor has the details."
      - alert: McompRegionsSuspect
        expr: max by (grid) ((mcomp_directory_suspect_entries > 0) * on (instance) group_left (grid) mcomp_info)
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} regions of {{ $labels.grid }} are suspect since a recovery, and their users cannot access them"
          description: "mcomp doctor names them. Inspect each, and run mcomp region trust or mcomp region drop."
      - alert: McompNodeNotJoined
        expr: |
          max by (grid) ((mcomp_join_blocked > 0 unless on (job) ALERTS{alertname=~"McompNode(Down|NotServed)"}) * on (instance) group_left (grid) mcomp_info)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "An added node cannot join {{ $labels.grid }}"
          description: "mcomp status says why."
      - alert: McompMigrationsFail
        expr: |
          sum by (grid) ((increase(mcomp_migration_failures_total[30m]) > 5 unless increase(mcomp_migrations_total[30m]) > 0
            unless on (job) ALERTS{alertname=~"McompNode(Down|NotServed)"}) * on (instance) group_left (grid) mcomp_info)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Migrations in {{ $labels.grid }} fail again and again"
          description: "The logs of the servers say why. A part under very heavy writes may not finish migrating."
  - name: mcomp-snapshots
    rules:
      - alert: McompSnapshotOld
        expr: |
          (time() - max by (grid) (mcomp_snapshot_last_timestamp_seconds * on (instance) group_left (grid) mcomp_info)
            > 3 * max by (grid) ((mcomp_snapshot_interval_seconds > 0) * on (instance) group_left (grid) mcomp_info) + 60)
            unless on (grid) (mcomp_info and on (job) ALERTS{alertname=~"McompNode(Down|NotServed)"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The newest snapshot of {{ $labels.grid }} is {{ $value | humanizeDuration }} old"
          description: "Snapshots fail, or none begin: mcomp snapshot status says why."
      - alert: McompSnapshotMissing
        expr: |
          max by (grid) ((mcomp_snapshot_interval_seconds > 0) * on (instance) group_left (grid) mcomp_info)
            unless max by (grid) (mcomp_snapshot_last_timestamp_seconds * on (instance) group_left (grid) mcomp_info)
            unless on (grid) (mcomp_info and on (job) ALERTS{alertname=~"McompNode(Down|NotServed)"})
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.grid }} has no snapshot"
          description: "mcomp snapshot status says why."
      - alert: McompJobsFailed
        expr: |
          (mcomp_queue_jobs{state="failed"} > 0) * on (job, address) group_left (name) max by (job, address, name) (mcomp_region_info)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.name }} have failed"
          description: "mcomp jobs list shows them, and mcomp jobs retry queues them again."
      - alert: McompDictionaryFull
        expr: |
          sum by (job, name) ((rate(mcomp_structure_refused_total[5m]) > 0) * on (job, address) group_left (name)
            max by (job, address, name) (label_replace(mcomp_region_info, "name", "dict/$1", "name", "dict-[0-9]+/(.*)")))
        for: 10m # one that can grow does so at the first refusal
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.name }} is full and refuses new entries"
          description: "The grid has no space for it to grow, or its user's quota is used up. Add a node, or drop regions; mcomp doctor has the details."
      - alert: McompDictionaryDamaged
        expr: |
          sum by (job, name) ((mcomp_structure_damaged > 0) * on (job, address) group_left (name)
            max by (job, address, name) (label_replace(mcomp_region_info, "name", "dict/$1", "name", "dict-[0-9]+/(.*)")))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.name }} is damaged"
          description: "A program wrote over it. Drop the region, or restore a snapshot. mcomp region list names the address."
      - alert: McompSnapshotProcessDown
        expr: |
          count by (job, machine) (label_replace(mcomp_snapshot_process_up == 0, "machine", "$1", "instance", "(.*?)(:[0-9]+)?"))
            unless on (job) (mcomp_info and on (grid) ALERTS{alertname=~"McompSnapshotOld|McompSnapshotMissing", alertstate="firing"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A snapshot process of {{ $labels.machine }} does not answer"
          description: "No snapshot can be taken without it."
      - alert: McompSnapshotsFail
        expr: |
          sum by (grid) (increase(mcomp_snapshot_failures_total[1h]) * on (instance) group_left (grid) mcomp_info
            unless on (job) ALERTS{alertname=~"McompNodeDown|McompNodeNotServed|McompSnapshotProcessDown"}) > 3
            unless on (grid) ALERTS{alertname=~"McompSnapshotOld|McompSnapshotMissing"}
        labels: { severity: warning }
        annotations:
          summary: "Snapshots of {{ $labels.grid }} fail again and again"
          description: "mcomp snapshot status says why."
      - alert: McompSnapshotPause
        expr: max by (grid) (mcomp_snapshot_last_pause_seconds * on (instance) group_left (grid) mcomp_info) > 0.1
        labels: { severity: warning }
        annotations:
          summary: "A snapshot of {{ $labels.grid }} paused writers for {{ $value | humanizeDuration }}"
          description: "A busy machine, or a slow network. Set the limit to what your writers can tolerate."
      - alert: McompSnapshotDiskFull
        expr: |
          min by (job, machine) (label_replace(mcomp_snapshot_free_bytes < 2 * mcomp_snapshot_last_bytes, "machine", "$1", "instance", "(.*?)(:[0-9]+)?"))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.machine }} has room for less than two more snapshots"
          description: "Make room, or lower keep."
      - alert: McompSnapshotDamaged
        expr: |
          max by (job, machine) (label_replace(mcomp_snapshot_damaged_files > 0, "machine", "$1", "instance", "(.*?)(:[0-9]+)?"))
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} snapshots on {{ $labels.machine }} are damaged"
          description: "mcomp snapshot list names them. Check the disk, run mcomp snapshot now, and delete those without a label."
      - alert: McompFullSnapshotOverdue
        expr: max by (grid) (mcomp_snapshot_full_overdue * on (instance) group_left (grid) mcomp_info) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Only differential snapshots of {{ $labels.grid }} succeed"
          description: "mcomp snapshot now says why full ones fail."
      - alert: McompMemoryChangedWithoutWrite
        expr: max by (grid) (mcomp_snapshot_stamps_failed * on (instance) group_left (grid) mcomp_info) > 0
        labels: { severity: critical }
        annotations:
          summary: "Memory of {{ $labels.grid }} has changed without a write"
          description: "The leading snapshot process has logged the address (op=stamps). Check that node's RAM."
      - alert: McompSnapshotWithoutCopy
        expr: max by (grid) (mcomp_snapshot_without_copy * on (instance) group_left (grid) mcomp_info) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} snapshots of {{ $labels.grid }} are on too few machines"
          description: "The log of the snapshot process says why (mod=copy)."
