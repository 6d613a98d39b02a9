# Prometheus alert rules. They assume that the scrape job "holdfastd" lists each daemon of one deployment.
groups:
  - name: holdfastd
    rules:
      - alert: HoldfastDaemonDown
        expr: up{job="holdfastd"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped. Check the process and the scraper's access token."

      - alert: HoldfastAllDaemonsDown
        expr: absent(up{job="holdfastd"} == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No daemon can be scraped. Holders lose their locks within one TTL."

      - alert: HoldfastStoreUnavailable
        expr: holdfast_store_down{job="holdfastd"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot use its lock store. Its log has the reason."

      - alert: HoldfastAcquiresFailing
        expr: |
          sum by (job) (rate(holdfast_wait_duration_seconds_count{job="holdfastd", error_type="unavailable"}[5m]))
            / sum by (job) (rate(holdfast_wait_duration_seconds_count{job="holdfastd"}[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "More than 5% of acquires fail because the store is unavailable."

      - alert: HoldfastLocksLost
        expr: sum by (job) (increase(holdfast_lost_total{job="holdfastd"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "A holder lost its lock before releasing it. Look for late renewals and forced releases."

      - alert: HoldfastMemberUnhealthy
        expr: min by (job, member) (holdfast_member_healthy{job="holdfastd"}) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Cluster member {{ $labels.member }} is unhealthy. Another failure may stop the cluster."

      - alert: HoldfastNoLeader
        expr: max by (job) (holdfast_member_leader{job="holdfastd"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The cluster has no leader and cannot grant or renew locks. Restore a majority of its members."

      - alert: HoldfastDatabaseFilling
        expr: holdfast_database_used_bytes{job="holdfastd"} / holdfast_database_quota_bytes > 0.7
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The database on {{ $labels.instance }} is over 70% full. Raise --quota-mib."
