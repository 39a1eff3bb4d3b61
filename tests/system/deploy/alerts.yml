# promtool test rules: each alert fires for its fault, and none for a cluster that is well.
rule_files: [kvshim-alerts.yml]
evaluation_interval: 1m
tests:
  - name: a cluster that is well
    interval: 1m
    input_series:
      - {series: 'kvshim_backup_failures_total{job="etcd",instance="a"}', values: '0x30'}
      - {series: 'kvshim_backup_files_total{job="etcd",instance="a"}', values: '0+12x30'}
      - {series: 'kvshim_backup_lag_seconds{job="etcd",instance="a"}', values: '3x30'}
      - {series: 'kvshim_backup_key_changed{job="etcd",instance="a"}', values: '0x30'}
      - {series: 'kvshim_backup_retention_failing{job="etcd",instance="a"}', values: '0x30'}
      - {series: 'kvshim_backup_other_clusters{job="etcd",instance="a"}', values: '0x30'}
      - {series: 'kvshim_backup_last_verified_timestamp_seconds{job="etcd",instance="a"}', values: '60x30'}
      - {series: 'kvshim_disk_free_bytes{job="etcd",instance="a"}', values: '9000000000x30'}
      - {series: 'kvshim_disk_size_bytes{job="etcd",instance="a"}', values: '90000000000x30'}
      - {series: 'kvshim_disk_free_bytes{job="etcd",instance="large"}', values: '40000000000x30'}
      - {series: 'kvshim_disk_size_bytes{job="etcd",instance="large"}', values: '1000000000000x30'}
      - {series: 'kvshim_disk_free_bytes{job="etcd",instance="small"}', values: '400000000x30'}
      - {series: 'kvshim_disk_size_bytes{job="etcd",instance="small"}', values: '500000000x30'}
      - {series: 'etcd_debugging_server_alarms{job="etcd",instance="a",server_id="1",alarm_type="NOSPACE"}', values: '0x30'}
      - {series: 'kvshim_members_differing_total{job="etcd",instance="a"}', values: '0x30'}
      - {series: 'kvshim_mvcc_damaged_total{job="etcd",instance="a"}', values: '0x30'}
      - {series: 'kvshim_certificate_expiration_timestamp_seconds{job="etcd",instance="a",kind="member"}', values: '9000000x30'}
      - {series: 'kvshim_client_certificate_expiration_timestamp_seconds{job="etcd",instance="a",name="api"}', values: '2000000x30'}
      - {series: 'kvshim_wal_pinned_seconds{job="etcd",instance="a"}', values: '0x30'}
      - {series: 'kvshim_loop_lag_seconds_bucket{job="etcd",instance="a",le="0.001"}', values: '0+60x30'}
      - {series: 'kvshim_loop_lag_seconds_bucket{job="etcd",instance="a",le="+Inf"}', values: '0+60x30'}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 30m, exp_samples: [{labels: '{}', value: 0}]}
  - name: everything at once
    interval: 1m
    input_series:
      - {series: 'kvshim_backup_failures_total{job="etcd",instance="a"}', values: '0+10x30'}
      - {series: 'kvshim_backup_files_total{job="etcd",instance="a"}', values: '7x30'}
      - {series: 'kvshim_backup_lag_seconds{job="etcd",instance="a"}', values: '90x30'}
      - {series: 'kvshim_backup_key_changed{job="etcd",instance="a"}', values: '1x30'}
      - {series: 'kvshim_backup_retention_failing{job="etcd",instance="a"}', values: '1x30'}
      - {series: 'kvshim_backup_other_clusters{job="etcd",instance="a"}', values: '1x30'}
      - {series: 'kvshim_backup_last_verified_timestamp_seconds{job="etcd",instance="b"}', values: '0x30'}
      - {series: 'kvshim_disk_free_bytes{job="etcd",instance="a"}', values: '1000000x30'}
      - {series: 'kvshim_disk_size_bytes{job="etcd",instance="a"}', values: '90000000000x30'}
      - {series: 'etcd_debugging_server_alarms{job="etcd",instance="a",server_id="1",alarm_type="NOSPACE"}', values: '1x30'}
      - {series: 'kvshim_members_differing_total{job="etcd",instance="a"}', values: '0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 1 1 1 1 1 1'}
      - {series: 'kvshim_certificate_expiration_timestamp_seconds{job="etcd",instance="a",kind="member"}', values: '90000x30'}
      - {series: 'kvshim_client_certificate_expiration_timestamp_seconds{job="etcd",instance="a",name="api"}', values: '90000x30'}
      - {series: 'kvshim_wal_pinned_seconds{job="etcd",instance="a"}', values: '900x30'}
      - {series: 'kvshim_loop_lag_seconds_bucket{job="etcd",instance="a",le="0.5"}', values: '0x30'}
      - {series: 'kvshim_loop_lag_seconds_bucket{job="etcd",instance="a",le="2"}', values: '0+60x30'}
      - {series: 'kvshim_loop_lag_seconds_bucket{job="etcd",instance="a",le="+Inf"}', values: '0+60x30'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="KvshimBackupsFail"}', value: 1}
          - {labels: '{alertname="KvshimBackupsBehind"}', value: 1}
          - {labels: '{alertname="KvshimBackupKeyChanged"}', value: 1}
          - {labels: '{alertname="KvshimBackupsNotDeleted"}', value: 1}
          - {labels: '{alertname="KvshimBackupsOfAnotherCluster"}', value: 1}
          - {labels: '{alertname="KvshimDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="KvshimAlarm"}', value: 1}
          - {labels: '{alertname="KvshimDataDiffers"}', value: 1}
          - {labels: '{alertname="KvshimCertificateExpires"}', value: 1}
          - {labels: '{alertname="KvshimClientCertificateExpires"}', value: 1}
          - {labels: '{alertname="KvshimWalPinned"}', value: 1}
          - {labels: '{alertname="KvshimStalls"}', value: 1}
  - name: pairs
    interval: 1m
    input_series:
      - {series: 'kvshim_tie_breaker_state{job="rebooting",instance="a",state="alone"}', values: '0x7 1x2'}
      - {series: 'kvshim_tie_breaker_state{job="rebooting",instance="a",state="not-ready"}', values: '0x10'}
      - {series: 'kvshim_tie_breaker_state{job="apart",instance="a",state="alone"}', values: '1x10'}
      - {series: 'kvshim_tie_breaker_state{job="apart",instance="b",state="not-ready"}', values: '1x10'}
      - {series: 'kvshim_tie_breaker_state{job="no-share",instance="a",state="alone"}', values: '0x10'}
      - {series: 'kvshim_tie_breaker_state{job="no-share",instance="a",state="not-ready"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="KvshimOneCopy",job="apart"}', value: 1}
          - {labels: '{alertname="KvshimTieBreakerNotReady",job="no-share"}', value: 1}
  - name: no proof for hours
    interval: 1m
    input_series:
      - {series: 'kvshim_backup_last_verified_timestamp_seconds{job="etcd",instance="a"}', values: '600x300'}
      - {series: 'kvshim_backup_last_verified_timestamp_seconds{job="etcd",instance="b"}', values: '0x300'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5h
        exp_samples: [{labels: '{alertname="KvshimBackupsUnproved"}', value: 1}]
  - name: a large store is verified less often
    interval: 1m
    input_series:
      - {series: 'kvshim_backup_last_verified_timestamp_seconds{job="large",instance="a"}', values: '60x510'}
      - {series: 'kvshim_backup_copy_interval_seconds{job="large",instance="a"}', values: '21600x510'}
      - {series: 'kvshim_backup_last_verified_timestamp_seconds{job="small",instance="a"}', values: '60x510'}
      - {series: 'kvshim_backup_copy_interval_seconds{job="small",instance="a"}', values: '3600x510'}
    promql_expr_test:
      - expr: 'count by (job) (ALERTS{alertname="KvshimBackupsUnproved",alertstate="firing"})'
        eval_time: 3h20m
        exp_samples: [{labels: '{job="small"}', value: 1}]
      - expr: 'count by (job) (ALERTS{alertname="KvshimBackupsUnproved",job="large"})'
        eval_time: 8h
        exp_samples: []
      - expr: 'count by (job) (ALERTS{alertname="KvshimBackupsUnproved",alertstate="firing"})'
        eval_time: 8h20m
        exp_samples: [{labels: '{job="small"}', value: 1}, {labels: '{job="large"}', value: 1}]
  - name: a resource that each compaction admits for a moment
    interval: 1m
    input_series:
      - {series: 'kvshim_quota_resource_refused{job="etcd",instance="a",resource="pods"}', values: '1x8 stale'}
      - {series: 'kvshim_quota_resource_refused{job="etcd",instance="a",resource="events"}', values: '1 stale'}
    promql_expr_test:
      - expr: 'count by (alertname, resource) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KvshimResourceRefused",resource="pods"}', value: 1}]
  - name: lost members
    interval: 1m
    input_series:
      # No member has a leader.
      - {series: 'up{job="apart",instance="a"}', values: '1x20'}
      - {series: 'kvshim_disk_size_bytes{job="apart",instance="a"}', values: '1x20'}
      - {series: 'etcd_server_has_leader{job="apart",instance="a"}', values: '1 0x19'}
      # No member serves metrics, as when all pods wait on empty volumes.
      - {series: 'up{job="down",instance="a"}', values: '1 0x19'}
      - {series: 'kvshim_disk_size_bytes{job="down",instance="a"}', values: '1 stale'}
      - {series: 'etcd_server_has_leader{job="down",instance="a"}', values: '1 stale'}
      - {series: 'up{job="uninstalled",instance="a"}', values: '1 stale'}
      - {series: 'kvshim_disk_size_bytes{job="uninstalled",instance="a"}', values: '1 stale'}
      # etcd has its own rules.
      - {series: 'up{job="etcd",instance="a"}', values: '1x20'}
      - {series: 'etcd_server_has_leader{job="etcd",instance="a"}', values: '0x20'}
      - {series: 'etcd_network_known_peers{job="etcd",instance="a",Local="a",Remote="b"}', values: '1x20'}
      # b is connected, c is lost, and d restarts. A pending pod is not even a target.
      - {series: 'up{job="one",instance="a"}', values: '1x20'}
      - {series: 'kvshim_disk_size_bytes{job="one",instance="a"}', values: '1x20'}
      - {series: 'etcd_server_has_leader{job="one",instance="a"}', values: '1x20'}
      - {series: 'etcd_server_id{job="one",instance="a",server_id="a"}', values: '1x20'}
      - {series: 'etcd_network_known_peers{job="one",instance="a",Local="a",Remote="a"}', values: '1x20'}
      - {series: 'etcd_network_known_peers{job="one",instance="a",Local="a",Remote="b"}', values: '1x20'}
      - {series: 'etcd_network_known_peers{job="one",instance="a",Local="a",Remote="c"}', values: '1x20'}
      - {series: 'etcd_network_known_peers{job="one",instance="a",Local="a",Remote="d"}', values: '1x20'}
      - {series: 'etcd_network_active_peers{job="one",instance="a",Local="a",Remote="b"}', values: '1x20'}
      - {series: 'etcd_network_active_peers{job="one",instance="a",Local="a",Remote="c"}', values: '1 0x19'}
      - {series: 'etcd_network_active_peers{job="one",instance="a",Local="a",Remote="d"}', values: '1x17 0x2'}
    promql_expr_test:
      - expr: 'count by (alertname, job, Remote) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="KvshimNoQuorum",job="apart"}', value: 1}
          - {labels: '{alertname="KvshimNoQuorum",job="down"}', value: 1}
          - {labels: '{alertname="KvshimMemberDown",job="one",Remote="c"}', value: 1}
