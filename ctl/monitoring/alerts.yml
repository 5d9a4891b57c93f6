# Prometheus alert rules that mirror `hearth status`; see docs/how-to/monitoring.md.
#
# The label `trouble` is the identifier that `hearth status --json` has in `trouble_ids`. Rules without it cover notes
# and the exporter. Each `for` is longer than the state lasts in normal operation.
groups:
  - name: hearth-exporter
    rules:
      - alert: HearthUnreachable
        expr: up{job=~"hearth.*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No metrics come from {{ $labels.instance }}
          description: >-
            The exporter is down or refuses the token, or no board answers it. Run `hearth status` on that machine: if
            the cluster answers, check the exporter.

      - alert: HearthNotScraped
        expr: absent(up{job=~"hearth.*"})
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Prometheus has no job for Hearth
          description: >-
            Add a scrape job whose name begins with "hearth". Without one, no other alert can fire.

  - name: hearth-cluster
    rules:
      - alert: HearthNotFounded
        expr: hearth_cluster_troubles{kind="not_founded"} > 0
        for: 10m
        labels: { severity: critical, trouble: not_founded }
        annotations:
          summary: Cluster {{ $labels.cluster }} has not formed
          description: >-
            The first start needs all voters. Switch them all on, including the witness.

      - alert: HearthNoLeader
        expr: hearth_cluster_troubles{kind="no_leader"} > 0
        for: 1m
        labels: { severity: critical, trouble: no_leader }
        annotations:
          summary: Cluster {{ $labels.cluster }} has no leader
          description: >-
            Too few voters hear each other, so nothing can be decided. Bring back the voters that `hearth status` names.
            If they are gone for good, see `hearth reform --help`.

      - alert: HearthQuorumAtRisk
        expr: hearth_cluster_troubles{kind="quorum_at_risk"} > 0
        for: 10m
        labels: { severity: warning, trouble: quorum_at_risk }
        annotations:
          summary: Cluster {{ $labels.cluster }} would not survive the loss of one more voter
          description: >-
            Bring back the voter that `hearth status` names, or add a witness or a third board.

      - alert: HearthLinkFault
        expr: hearth_cluster_troubles{kind="link_fault"} > 0
        for: 5m
        labels: { severity: warning, trouble: link_fault }
        annotations:
          summary: Boards of cluster {{ $labels.cluster }} do not all hear each other
          description: >-
            `hearth status` names the link. Check its cables, switch ports and filters.

      - alert: HearthPackageMismatch
        expr: hearth_cluster_troubles{kind="package_mismatch"} > 0
        for: 1h
        labels: { severity: warning, trouble: package_mismatch }
        annotations:
          summary: Boards of cluster {{ $labels.cluster }} were packed from different configurations
          description: >-
            Run `hearth upgrade` to repack them.

      - alert: HearthUnencrypted
        expr: hearth_cluster_troubles{kind="unencrypted"} > 0
        for: 1h
        labels: { severity: warning, trouble: unencrypted }
        annotations:
          summary: Cluster {{ $labels.cluster }} is to encrypt its traffic, and a board does not
          description: >-
            `hearth status` names the board. Usually `hearth upgrade` helps.

      - alert: HearthDisarmed
        expr: hearth_cluster_troubles{kind="disarmed"} > 0
        for: 30m
        labels: { severity: warning, trouble: disarmed }
        annotations:
          summary: Failover is off in cluster {{ $labels.cluster }}
          description: >-
            Guests of a disarmed board are not restarted if it fails. Run `hearth arm` when the maintenance is over.

      - alert: HearthShuttingDown
        expr: hearth_cluster_troubles{kind="shutting_down"} > 0
        for: 15m
        labels: { severity: warning, trouble: shutting_down }
        annotations:
          summary: The shutdown of cluster {{ $labels.cluster }} does not finish
          description: >-
            No guest is started meanwhile. `hearth status` says how far it is, and how to call it off.

      - alert: HearthNoSpareCapacity
        expr: hearth_cluster_spare_capacity == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ $labels.cluster }} has no spare capacity
          description: >-
            If the board that `hearth status` names is lost, not all of its guests can run elsewhere. Add a board or
            stop guests. Silence this alert if a guest is pinned to its board on purpose.

      - alert: HearthNotWell
        expr: hearth_cluster_well == 0 unless on (job, instance) ALERTS{alertstate="firing", trouble!=""}
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Cluster {{ $labels.cluster }} has not been well for an hour
          description: >-
            No single trouble has lasted long enough for its own alert. Look at `hearth status` and `hearth events`.

  - name: hearth-boards
    rules:
      - alert: HearthBoardSilent
        expr: hearth_cluster_troubles{kind="board_silent"} > 0
        for: 2m
        labels: { severity: critical, trouble: board_silent }
        annotations:
          summary: A board or witness of cluster {{ $labels.cluster }} is silent
          description: >-
            `hearth status` names it. It is off, cut off, or packed with another key: check its power, its cable and its
            serial console.

      - alert: HearthBoardJoining
        expr: hearth_cluster_troubles{kind="board_joining"} > 0
        for: 5m
        labels: { severity: warning, trouble: board_joining }
        annotations:
          summary: A board of cluster {{ $labels.cluster }} is up but does not join
          description: >-
            Look at `hearth events`, and check that the board was packed from the current configuration.

      - alert: HearthNoLease
        expr: hearth_cluster_troubles{kind="no_lease"} > 0
        for: 1m
        labels: { severity: critical, trouble: no_lease }
        annotations:
          summary: A board of cluster {{ $labels.cluster }} has no lease, so its guests are paused
          description: >-
            Too few voters hear the board that `hearth status` names. Check its network.

      - alert: HearthBoardFailure
        expr: hearth_board_alert{failure="true"} == 1
        for: 1m
        labels: { severity: critical, trouble: board_alert }
        annotations:
          summary: Board {{ $labels.board }} reports a failure ({{ $labels.kind }})
          description: >-
            `hearth status` says what has failed, and `hearth board log {{ $labels.board }}` has the details. Drain the
            board before you restart it or replace a part.

      - alert: HearthDiskDamage
        expr: hearth_cluster_troubles{kind="disk_damage"} > 0
        for: 5m
        labels: { severity: critical, trouble: disk_damage }
        annotations:
          summary: A disk of cluster {{ $labels.cluster }} has damage that is not repaired
          description: >-
            `hearth status` names the board and the volume. Run `hearth volume check VOLUME --repair` if the volume is
            replicated, and otherwise restore a backup. Replace the disk.

      - alert: HearthDiskRepairs
        expr: increase(hearth_board_damage_repaired_total[1h]) > 0
        for: 5m
        labels: { severity: info }
        annotations:
          summary: Board {{ $labels.board }} has repaired damage on its disk
          description: >-
            `hearth events` lists the damage. Replace the disk if this recurs.

      - alert: HearthPoolNearlyFull
        expr: hearth_pool_free_bytes / hearth_pool_size_bytes <= 0.2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The pool of {{ $labels.board }} has {{ $value | humanizePercentage }} left
          description: >-
            Guests pause when it is full. Delete snapshots or volumes (`hearth volume list`), or run `fstrim` in its
            guests.

      - alert: HearthDiskSlow
        expr: hearth_disk_slow == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.board }} is much slower than its peers
          description: >-
            Guests with a copy there wait for it, so replace it. `hearth status` says how to take them off it.

      - alert: HearthBoardHot
        expr: hearth_board_temperature_celsius >= 80
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Board {{ $labels.board }} is at {{ $value }} degrees Celsius
          description: >-
            Improve its cooling, or move its guests away with `hearth drain {{ $labels.board }}`.

      - alert: HearthBoardThrottled
        expr: max without (cause) (hearth_board_throttled{cause!="under_voltage"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The firmware of {{ $labels.board }} slows its cores down
          description: >-
            `hearth status` gives the cause. Check the cooling and the power supply of the board.

      - alert: HearthBoardUnderpowered
        expr: hearth_board_throttled_since_boot{cause="under_voltage"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The supply voltage of {{ $labels.board }} is or has been too low
          description: >-
            This can corrupt its disk. Drain the board, and replace its power supply or cable. The alert lasts until the
            board restarts, since a dip is usually shorter than the time between two scrapes.

  - name: hearth-guests
    rules:
      - alert: HearthGuestWaitsForSpace
        expr: hearth_guest_trouble{kind="waits_for_space"} == 1
        for: 1m
        labels: { severity: critical, trouble: waits_for_space }
        annotations:
          summary: Guest {{ $labels.guest }} is paused at a write to a full pool
          description: >-
            Delete snapshots or volumes on its board (`hearth volume list`). The guest then continues, and loses
            nothing.

      - alert: HearthGuestDead
        expr: hearth_guest_trouble{kind="guest_dead"} == 1
        for: 1m
        labels: { severity: critical, trouble: guest_dead }
        annotations:
          summary: The kernel or firmware of guest {{ $labels.guest }} has crashed
          description: >-
            `hearth guest console {{ $labels.guest }}` shows why, and `hearth guest restart {{ $labels.guest }}` boots
            it again.

      - alert: HearthReplicasDegraded
        expr: hearth_guest_trouble{kind="replicas_degraded"} == 1
        for: 15m
        labels: { severity: warning, trouble: replicas_degraded }
        annotations:
          summary: A replica of the volumes of {{ $labels.guest }} is not in sync
          description: >-
            `hearth why {{ $labels.guest }}` says which. Bring its board back, or wait for the resync. Keep the boards
            with the in-sync replicas running until then.

      - alert: HearthSingleCopy
        expr: hearth_cluster_troubles{kind="single_copy"} > 0
        for: 1h
        labels: { severity: warning, trouble: single_copy }
        annotations:
          summary: A guest's volumes have one copy, although a second is possible
          description: >-
            `hearth status` names the guest, with the commands that add a second copy or accept a single one.

      - alert: HearthGuestUnprotected
        expr: hearth_guest_trouble{kind="unprotected"} == 1
        for: 10m
        labels: { severity: warning, trouble: unprotected }
        annotations:
          summary: Guest {{ $labels.guest }} has no standby
          description: >-
            It would reboot if its board failed. `hearth why {{ $labels.guest }}` says what keeps it from getting a
            standby.

      - alert: HearthCheckFailing
        expr: hearth_guest_trouble{kind="check_failing"} == 1
        for: 2m
        labels: { severity: critical, trouble: check_failing }
        annotations:
          summary: Guest {{ $labels.guest }} fails its check
          description: >-
            `hearth why {{ $labels.guest }}` says how it fails, and whether it will be restarted.

      - alert: HearthImageLost
        expr: hearth_guest_trouble{kind="image_lost"} == 1
        for: 2m
        labels: { severity: critical, trouble: image_lost }
        annotations:
          summary: Guest {{ $labels.guest }} needs an image that no board has
          description: >-
            Run `hearth apply` to upload the image again, and then `hearth upgrade`.

      - alert: HearthGuestStarting
        expr: hearth_guest_trouble{kind="starting"} == 1
        for: 10m
        labels: { severity: warning, trouble: starting }
        annotations:
          summary: Guest {{ $labels.guest }} does not finish starting
          description: >-
            Look at `hearth why {{ $labels.guest }}` and at the log of its board (`hearth board log`).

      - alert: HearthGuestRestoring
        expr: hearth_guest_trouble{kind="restoring"} == 1
        for: 30m
        labels: { severity: warning, trouble: restoring }
        annotations:
          summary: The restore of guest {{ $labels.guest }} does not finish
          description: >-
            Check that `hearth guest restore` still runs, and look at `hearth why {{ $labels.guest }}`.

      - alert: HearthGuestFailingOver
        expr: hearth_guest_trouble{kind="failing_over"} == 1
        for: 2m
        labels: { severity: critical, trouble: failing_over }
        annotations:
          summary: Guest {{ $labels.guest }} does not resume on its standby
          description: >-
            Look at `hearth why {{ $labels.guest }}` and `hearth events`.

      - alert: HearthGuestStopping
        expr: hearth_guest_trouble{kind="stopping"} == 1
        for: 10m
        labels: { severity: warning, trouble: stopping }
        annotations:
          summary: Guest {{ $labels.guest }} does not finish stopping
          description: >-
            Check that its board answers (`hearth status`), and look at `hearth why {{ $labels.guest }}`.

      - alert: HearthGuestAwaitsVolumes
        expr: hearth_guest_trouble{kind="awaiting_volumes"} == 1
        for: 5m
        labels: { severity: critical, trouble: awaiting_volumes }
        annotations:
          summary: Guest {{ $labels.guest }} waits for its volumes
          description: >-
            `hearth why {{ $labels.guest }}` names the board or volume that is missing. Bring that board back with its
            disk, or create the volume.

      - alert: HearthGuestAwaitsPlacement
        expr: hearth_guest_trouble{kind="awaiting_placement"} == 1
        for: 5m
        labels: { severity: critical, trouble: awaiting_placement }
        annotations:
          summary: Guest {{ $labels.guest }} is not being started
          description: >-
            It keeps failing, or waits for another guest to leave a board. Look at `hearth why {{ $labels.guest }}`.

      - alert: HearthGuestUnplaceable
        expr: hearth_guest_trouble{kind="unplaceable"} == 1
        for: 2m
        labels: { severity: critical, trouble: unplaceable }
        annotations:
          summary: No board can run guest {{ $labels.guest }}
          description: >-
            `hearth why {{ $labels.guest }}` gives each board's reason. Bring a board back, undrain one, or free memory.

      - alert: HearthGuestFailing
        expr: hearth_guest_failures >= 3
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Guest {{ $labels.guest }} keeps failing
          description: >-
            Look at `hearth why {{ $labels.guest }}`, and then at `hearth guest console {{ $labels.guest }}`.

      - alert: HearthGuestSilent
        expr: hearth_guest_silent == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Guest {{ $labels.guest }} runs without a sign of life
          description: >-
            Its kernel has died early, or uses a console that does not exist. Look at `hearth why {{ $labels.guest }}`.

      - alert: HearthOverlayFull
        expr: hearth_guest_full_overlays > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: An image-backed disk of {{ $labels.guest }} is full or nearly so
          description: >-
            `hearth why {{ $labels.guest }}` names the disk. Raise its `overlay` and restart the guest, or give the
            guest a volume.

      - alert: HearthGuestStarved
        expr: avg_over_time(hearth_guest_cpu_waited_ratio[5m]) > 0.3
        for: 15m
        labels: { severity: info }
        annotations:
          summary: Guest {{ $labels.guest }} is starved of CPU time
          description: >-
            `hearth top` shows which guests use the cores. Migrate one of them, or raise the weight of this guest.

  - name: hearth-backups
    rules:
      - alert: HearthBackupOverdue
        expr: hearth_guest_backup_overdue == 1
        for: 30m
        labels: { severity: warning, trouble: backup_overdue }
        annotations:
          summary: Guest {{ $labels.guest }} has no fresh backup
          description: >-
            Check that `hearth serve` or the cron job runs. `hearth backup run {{ $labels.guest }}` makes a backup, or
            shows why it cannot.

      - alert: HearthBackupDamaged
        expr: hearth_cluster_troubles{kind="backup_damaged"} > 0
        for: 5m
        labels: { severity: critical, trouble: backup_damaged }
        annotations:
          summary: A repository of backups is damaged
          description: >-
            Earlier backups may not restore. `hearth backup repair` repairs the repository, and backs up again.

      - alert: HearthBackupFailed
        expr: hearth_guest_backup_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The last backup of {{ $labels.guest }} has failed
          description: >-
            `hearth backup run {{ $labels.guest }}` tries again, and shows why. The earlier backups are kept.

      - alert: HearthTrialFailed
        expr: hearth_guest_backup_trial_failed == 1
        for: 5m
        labels: { severity: warning, trouble: trial_failed }
        annotations:
          summary: A backup of {{ $labels.guest }} did not boot when it was tried
          description: >-
            `hearth backup try {{ $labels.guest }}` tries again, and shows why. Check `trial_line`, and run
            `hearth backup verify`.

      - alert: HearthTrialSkipped
        expr: hearth_guest_backup_trial_skipped == 1
        for: 1h
        labels: { severity: info }
        annotations:
          summary: The restore of {{ $labels.guest }} could not be tried
          description: >-
            No board had the memory or space to spare. `hearth backup try {{ $labels.guest }}` says what is missing.

  - name: hearth-services
    rules:
      - alert: HearthServiceDown
        expr: hearth_service_up == 0
        for: 1m
        labels: { severity: critical, trouble: service_down }
        annotations:
          summary: Service {{ $labels.service }} does not serve
          description: >-
            It has no healthy back end or no announcer, or another machine uses its address. `hearth why
            {{ $labels.service }}` says which.

      - alert: HearthGroupDegraded
        expr: hearth_cluster_troubles{kind="group_degraded"} > 0
        for: 10m
        labels: { severity: warning, trouble: group_degraded }
        annotations:
          summary: A group of cluster {{ $labels.cluster }} is below its minimum size, or its restart is stuck
          description: >-
            `hearth status` names the group, and `hearth why GROUP` gives each member's reason.
