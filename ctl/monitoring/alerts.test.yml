# Unit tests of alerts.yml, for `promtool test rules`. In each, the fault begins at minute 10. The alert must not fire
# before its `for` has passed, and must fire then.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="hearth"}', values: 1+0x9 0+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthUnreachable"})'
        eval_time: 11m
      - { expr: *firing, eval_time: 12m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'up{job="hearth"}', values: 1+0x9 stale }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthNotScraped"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="not_founded"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthNotFounded"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="no_leader"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthNoLeader"})'
        eval_time: 10m
      - { expr: *firing, eval_time: 11m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="quorum_at_risk"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthQuorumAtRisk"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="link_fault"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthLinkFault"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="package_mismatch"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthPackageMismatch"})'
        eval_time: 69m
      - { expr: *firing, eval_time: 70m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="unencrypted"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthUnencrypted"})'
        eval_time: 69m
      - { expr: *firing, eval_time: 70m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="disarmed"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthDisarmed"})'
        eval_time: 39m
      - { expr: *firing, eval_time: 40m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_spare_capacity{cluster="home"}', values: 1+0x9 0+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthNoSpareCapacity"})'
        eval_time: 39m
      - { expr: *firing, eval_time: 40m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_well{cluster="home"}', values: 1+0x9 0+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthNotWell"})'
        eval_time: 69m
      - { expr: *firing, eval_time: 70m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="board_silent"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBoardSilent"})'
        eval_time: 11m
      - { expr: *firing, eval_time: 12m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="board_joining"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBoardJoining"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="no_lease"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthNoLease"})'
        eval_time: 10m
      - { expr: *firing, eval_time: 11m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_board_alert{board="alpha",failure="true",kind="journal"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBoardFailure"})'
        eval_time: 10m
      - { expr: *firing, eval_time: 11m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="disk_damage"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthDiskDamage"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_board_damage_repaired_total{board="alpha"}', values: 0+0x9 1+1x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthDiskRepairs"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_pool_free_bytes{board="alpha"}', values: 21+0x9 20+0x80 }
      - { series: 'hearth_pool_size_bytes{board="alpha"}', values: 100+0x9 100+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthPoolNearlyFull"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_disk_slow{board="alpha"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthDiskSlow"})'
        eval_time: 39m
      - { expr: *firing, eval_time: 40m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_board_temperature_celsius{board="alpha"}', values: 79+0x9 80+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBoardHot"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_board_throttled{board="alpha",cause="throttled"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBoardThrottled"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_board_throttled_since_boot{board="alpha",cause="under_voltage"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBoardUnderpowered"})'
        eval_time: 10m
      - { expr: *firing, eval_time: 11m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="waits_for_space"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestWaitsForSpace"})'
        eval_time: 10m
      - { expr: *firing, eval_time: 11m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="guest_dead"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestDead"})'
        eval_time: 10m
      - { expr: *firing, eval_time: 11m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="replicas_degraded"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthReplicasDegraded"})'
        eval_time: 24m
      - { expr: *firing, eval_time: 25m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{kind="single_copy"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthSingleCopy"})'
        eval_time: 69m
      - { expr: *firing, eval_time: 70m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="unprotected"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestUnprotected"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="check_failing"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthCheckFailing"})'
        eval_time: 11m
      - { expr: *firing, eval_time: 12m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="image_lost"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthImageLost"})'
        eval_time: 11m
      - { expr: *firing, eval_time: 12m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="starting"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestStarting"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="restoring"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestRestoring"})'
        eval_time: 39m
      - { expr: *firing, eval_time: 40m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="failing_over"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestFailingOver"})'
        eval_time: 11m
      - { expr: *firing, eval_time: 12m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="stopping"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestStopping"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="awaiting_volumes"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestAwaitsVolumes"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="awaiting_placement"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestAwaitsPlacement"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_trouble{guest="web",kind="unplaceable"}', values: _x10 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestUnplaceable"})'
        eval_time: 11m
      - { expr: *firing, eval_time: 12m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_failures{guest="web"}', values: 2+0x9 3+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestFailing"})'
        eval_time: 11m
      - { expr: *firing, eval_time: 12m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_silent{guest="web"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestSilent"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_full_overlays{guest="web"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthOverlayFull"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_cpu_waited_ratio{guest="web"}', values: 0.2+0x9 0.4+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGuestStarved"})'
        eval_time: 24m
      - { expr: *firing, eval_time: 28m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_service_up{service="www"}', values: 1+0x9 0+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthServiceDown"})'
        eval_time: 10m
      - { expr: *firing, eval_time: 11m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="group_degraded"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthGroupDegraded"})'
        eval_time: 19m
      - { expr: *firing, eval_time: 20m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_backup_overdue{guest="web"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBackupOverdue"})'
        eval_time: 39m
      - { expr: *firing, eval_time: 40m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{kind="backup_damaged"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBackupDamaged"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_backup_failed{guest="web"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthBackupFailed"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_backup_trial_failed{guest="web"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthTrialFailed"})'
        eval_time: 14m
      - { expr: *firing, eval_time: 15m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_guest_backup_trial_skipped{guest="web"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthTrialSkipped"})'
        eval_time: 69m
      - { expr: *firing, eval_time: 70m, exp_samples: [{ value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_troubles{cluster="home",kind="shutting_down"}', values: 0+0x9 1+0x80 }
    promql_expr_test:
      - expr: &firing 'count(ALERTS{alertstate="firing", alertname="HearthShuttingDown"})'
        eval_time: 24m
      - { expr: *firing, eval_time: 25m, exp_samples: [{ value: 1 }] }

  # An alert names its subject and says what to do. A trouble that has its own alert keeps the general one quiet.
  - interval: 1m
    input_series:
      - { series: 'hearth_cluster_well{job="hearth",cluster="home"}', values: 0+0x90 }
      - { series: 'hearth_guest_trouble{job="hearth",guest="db",kind="unplaceable"}', values: 1+0x90 }
    alert_rule_test:
      - { alertname: HearthNotWell, eval_time: 90m }
      - alertname: HearthGuestUnplaceable
        eval_time: 90m
        exp_alerts:
          - exp_labels: { job: hearth, guest: db, kind: unplaceable, severity: critical, trouble: unplaceable }
            exp_annotations:
              summary: No board can run guest db
              description: "`hearth why db` gives each board's reason. Bring a board back, undrain one, or free memory."
