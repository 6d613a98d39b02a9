# Run with "promtool test rules alerts_test.yml". Samples are one minute apart.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: up{job="holdfastd", instance="a"}
        values: 1x10 0x20
    alert_rule_test:
      - {alertname: HoldfastDaemonDown, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastDaemonDown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: holdfastd, instance: a, severity: warning}
            exp_annotations:
              summary: "a cannot be scraped. Check the process and the scraper's access token."

  - interval: 1m
    input_series:
      - series: up{job="holdfastd", instance="a"}
        values: 0x30
      - series: up{job="holdfastd", instance="b"}
        values: 1x10 0x20
    alert_rule_test:
      - {alertname: HoldfastAllDaemonsDown, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastAllDaemonsDown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No daemon can be scraped. Holders lose their locks within one TTL."

  - interval: 1m
    input_series:
      - series: holdfast_store_down{job="holdfastd", instance="a"}
        values: 0x9 1 0 1x20
    alert_rule_test:
      - {alertname: HoldfastStoreUnavailable, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastStoreUnavailable
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: holdfastd, instance: a, severity: critical}
            exp_annotations:
              summary: "a cannot use its lock store. Its log has the reason."

  - interval: 1m
    input_series:
      - series: holdfast_wait_duration_seconds_count{job="holdfastd", instance="a", error_type="held"}
        values: 0+100x30
      - series: holdfast_wait_duration_seconds_count{job="holdfastd", instance="a", error_type="unavailable"}
        values: 0x10 0+20x20
    alert_rule_test:
      - {alertname: HoldfastAcquiresFailing, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastAcquiresFailing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: holdfastd, severity: warning}
            exp_annotations:
              summary: "More than 5% of acquires fail because the store is unavailable."

  - interval: 1m
    input_series:
      - series: holdfast_lost_total{job="holdfastd", instance="a"}
        values: 3x20 4x10
    alert_rule_test:
      - {alertname: HoldfastLocksLost, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastLocksLost
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: holdfastd, severity: warning}
            exp_annotations:
              summary: "A holder lost its lock before releasing it. Look for late renewals and forced releases."

  - interval: 1m
    input_series:
      - series: holdfast_member_healthy{job="holdfastd", instance="a", member="c"}
        values: 1x10 0x20
      - series: holdfast_member_healthy{job="holdfastd", instance="b", member="c"}
        values: 1x30
    alert_rule_test:
      - {alertname: HoldfastMemberUnhealthy, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastMemberUnhealthy
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: holdfastd, member: c, severity: warning}
            exp_annotations:
              summary: "Cluster member c is unhealthy. Another failure may stop the cluster."

  - interval: 1m
    input_series:
      - series: holdfast_member_leader{job="holdfastd", instance="a", member="a"}
        values: 0x30
      - series: holdfast_member_leader{job="holdfastd", instance="a", member="b"}
        values: 1x10 0x20
    alert_rule_test:
      - {alertname: HoldfastNoLeader, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastNoLeader
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: holdfastd, severity: critical}
            exp_annotations:
              summary: "The cluster has no leader and cannot grant or renew locks. Restore a majority of its members."

  - interval: 1m
    input_series:
      - series: holdfast_database_used_bytes{job="holdfastd", instance="a"}
        values: 60x10 80x20
      - series: holdfast_database_quota_bytes{job="holdfastd", instance="a"}
        values: 100x30
    alert_rule_test:
      - {alertname: HoldfastDatabaseFilling, eval_time: 10m, exp_alerts: []}
      - alertname: HoldfastDatabaseFilling
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: holdfastd, instance: a, severity: warning}
            exp_annotations:
              summary: "The database on a is over 70% full. Raise --quota-mib."
