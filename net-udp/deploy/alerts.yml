# Prometheus alerts for the output of `biglock status --metrics`. See docs/monitoring.md.
groups:
  - name: biglock
    rules:
      - alert: BiglockNodeDown
        expr: biglock_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The node does not answer.
      - alert: BiglockMetricsMissing
        expr: last_over_time(biglock_up[1d]) unless biglock_up
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The exporter is down, or has no valid file for this node.
      - alert: BiglockNoMetrics
        expr: absent(biglock_up)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No node exports any metrics.
      - alert: BiglockMetricsStale
        expr: time() - node_textfile_mtime_seconds{file=~".*biglock.*"} > 300
        labels:
          severity: critical
        annotations:
          summary: The export script fails or does not run, so the values are outdated.
      - alert: BiglockNoLeader
        expr: biglock_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The node knows no leader. Its status says why.
      - alert: BiglockDiskDamaged
        expr: biglock_disk_damaged == 1
        labels:
          severity: critical
        annotations:
          summary: The node has lost files or corrupt data. Do not stop it.
      - alert: BiglockDiskHung
        expr: biglock_disk_hung == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A disk operation does not return.
      - alert: BiglockDiskFull
        expr: biglock_disk_lacks_room == 1
        labels:
          severity: critical
        annotations:
          summary: The disk is nearly full. Delete data, or free or enlarge the disk.
      - alert: BiglockApplyBlocked
        expr: biglock_apply_blocked == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The state machine or a callback does not return.
      - alert: BiglockDiskSlow
        expr: biglock_disk_slow == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk is slow. If the node leads, run biglock transfer.
      - alert: BiglockDiskCorrupt
        expr: increase(biglock_disk_failed_reads_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: The node has read corrupt data. Check its disk.
      - alert: BiglockFollowerStalled
        expr: biglock_disk_stalled_followers > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A follower replies to this leader, but writes nothing.
      - alert: BiglockFollowerLags
        expr: biglock_follower_lag > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A follower stays behind, so recent writes have fewer replicas.
      - alert: BiglockFollowerSilent
        expr: biglock_follower_last_contact_seconds > 60
        labels:
          severity: warning
        annotations:
          summary: A follower no longer replies to this leader.
      - alert: BiglockLeaderUnstable
        expr: increase(biglock_leaders_lost_total[15m]) > 5
        labels:
          severity: warning
        annotations:
          summary: The leader keeps changing. Check the timeouts and the firewall.
