# Alerts for ledgerd. Give each network a job whose name begins with "ledgerd". Each alert has the
# annotation "action": what to do. docs/monitoring.md has the setup.
groups:
  - name: ledgerd
    rules:
      - alert: LedgerdNodeDown
        expr: up{job=~"ledgerd.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          action: >-
            If the process has ended, look up its exit code with `ledgerd help exit-codes`, and start it. If it runs,
            check metrics.listen, metrics.hosts, and the token of Prometheus.

      # The nodes report on each other, so this also covers the members of other organisations.
      - alert: LedgerdMemberDown
        expr: avg by (job, member) (ledgerd_member_up) <= 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The member or log server {{ $labels.member }} does not answer the other nodes."
          action: >-
            Start it, or repair its network. `ledgerd log status` says how many more failures the network survives. If it is lost
            for good, run `ledgerd log reconfigure` with --replace or --remove while the others have a quorum.

      - alert: LedgerdNoQuorum
        expr: ledgerd_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no quorum, so its clients cannot write."
          action: >-
            `ledgerd log status` names the missing members, or the problem of the log's backing store. Bring them back. Only if
            they are lost for good, use `ledgerd log recover`, which may lose the newest writes.

      # A node that is cut off sees too little, so the best view counts. A network that has no spare node by design fires nothing.
      - alert: LedgerdNoSpare
        expr: max by (job) (ledgerd_spare_failures) == 0 and max by (job) (ledgerd_spare_failures_planned) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The next failure of a node may stop the network."
          action: >-
            Stop no node. `ledgerd log status` names each node that is not counted, with the reason. Bring these nodes back.

      - alert: LedgerdApplicationNoSpare
        expr: >-
          max by (job, app) (ledgerd_app_spare_failures) < clamp_max(max by (job, app) (ledgerd_app_spare_failures_planned), 1)
          and max by (job, app) (ledgerd_app_spare_failures) < on (job) group_left max by (job) (ledgerd_spare_failures)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "At most one member can serve the application {{ $labels.app }}."
          action: >-
            Stop no node. `ledgerd log status` says where the application has stopped or is not ready.

      - alert: LedgerdMemberNotCounted
        expr: max by (job, member) (ledgerd_member_counts) == 0 and avg by (job, member) (ledgerd_member_up) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} answers, but the network cannot count on its vote."
          action: >-
            `ledgerd log status` has the reason. After a lost disk, admit the member again with `ledgerd log reconfigure --replace NAME`.

      - alert: LedgerdApplicationNotReady
        expr: max by (job, app) (ledgerd_app_unready_members) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members could not serve the application {{ $labels.app }} by themselves."
          action: >-
            `ledgerd log status` names them. If the application or its standby does not catch up, read the messages of these nodes.

      - alert: LedgerdLogTimeOff
        expr: abs(ledgerd_log_time_ahead_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The log's time differs by {{ $value | humanizeDuration }} from the clock of {{ $labels.instance }}."
          action: >-
            Set the clocks of the members, and of a backing store. If the log stays ahead, see docs/recovery.md.

      - alert: LedgerdClockWrong
        expr: abs(ledgerd_clock_timestamp_seconds - timestamp(ledgerd_clock_timestamp_seconds)) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs by {{ $value | humanizeDuration }} from the clock of Prometheus."
          action: >-
            Set the wrong clock, and keep it right with NTP. `ledgerd doctor` compares the members' clocks.

      - alert: LedgerdLogDamaged
        expr: ledgerd_log_damaged > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The log of {{ $labels.instance }} has damage that the node cannot repair."
          action: >-
            `ledgerd log status` names the entry. Start all members that are down, because the node needs a good copy.
            See docs/incidents.md.

      # A node may repair before its first scrape, so the rule cannot wait for an increase.
      - alert: LedgerdDiskDamagesData
        expr: >-
          (ledgerd_scrub_repairs > 0 unless ledgerd_scrub_repairs == ledgerd_scrub_repairs offset 1d)
          or (ledgerd_scrub_findings_total > 0 unless ledgerd_scrub_findings_total == ledgerd_scrub_findings_total offset 1d)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damage on its disk within the last day."
          action: >-
            The node's messages say what it has repaired. A disk that damages data once often does so again, so replace it.

      - alert: LedgerdScrubOld
        expr: time() - ledgerd_scrub_last_pass_timestamp_seconds > 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not read all its data for 30 days."
          action: >-
            Raise node.scrub_rate, unless the node's messages say that the scrub cannot read some data.

      - alert: LedgerdNodeWarns
        expr: ledgerd_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a warning, such as a member that lies, or disk space that it cannot free."
          action: >-
            `ledgerd log status` has the warning, and the node's messages have the details.

      # Each outage may be too short for the other rules.
      - alert: LedgerdNodeRestarts
        expr: changes(process_start_time_seconds{job=~"ledgerd.*"}[30m]) > 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes."
          action: >-
            Read the node's last messages before each start, and look up its exit code with `ledgerd help exit-codes`.

      - alert: LedgerdWriterChanges
        expr: max by (job) (changes(ledgerd_postgres_term[30m])) > 9
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL has changed its writer {{ $value }} times in 30 minutes."
          action: >-
            The messages of the former writers' nodes say why. Look for a server that crashes or hangs, and for a slow log.

      - alert: LedgerdApplicationStopped
        expr: ledgerd_app_running == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The application {{ $labels.app }} does not advance on {{ $labels.instance }}."
          action: >-
            `ledgerd log status` at any node has the reason. The node rebuilds a damaged state by itself. If the
            application has stopped on all nodes, skip the entry (docs/operations.md, "When an application fails").

      # A node begins to refuse records at twice log.reserve. A log server has no reserve.
      - alert: LedgerdDiskFull
        expr: ledgerd_disk_free_bytes < clamp_min(2 * ledgerd_disk_reserve_bytes, 256 * 2^20)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space, and refuses writes now or soon."
          action: >-
            Enlarge the disk, or free some space, but delete nothing in the directory data. To bound the log, set
            snapshot.every and log.retain. A failing backup also keeps the node from trimming its log.

      - alert: LedgerdDiskFilling
        expr: >-
          predict_linear(ledgerd_disk_free_bytes[6h], 24 * 3600) < 2 * ledgerd_disk_reserve_bytes
          and ledgerd_disk_free_bytes < ledgerd_disk_size_bytes / 4
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "At this rate, the disk of {{ $labels.instance }} is full within a day."
          action: >-
            `ledgerd log status` shows which application grows. Enlarge the disk, or lower that application's quota or
            retention.

      - alert: LedgerdSlowDisk
        expr: rate(ledgerd_log_sync_seconds_sum[5m]) / rate(ledgerd_log_sync_seconds_count[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A synced write on {{ $labels.instance }} takes {{ $value | humanizeDuration }} on average."
          action: >-
            Look for other programs on the disk, for a throttled volume, and for errors of the kernel. Writes wait for
            the disks of a quorum. If one write takes longer than log.max_write, the process ends.

      - alert: LedgerdBackupOld
        expr: time() - ledgerd_backup_last_success_timestamp_seconds > 15 * 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ $labels.instance }} has not been complete for over 15 minutes."
          action: >-
            The node's log has the error. Repair the directory, the bucket or its credentials, and the node catches up by
            itself. Until then the node does not trim its log, so watch the disk.

      - alert: LedgerdBackupFails
        expr: increase(ledgerd_backup_errors_total[10m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A part of the backup of {{ $labels.instance }} keeps failing."
          action: >-
            The node's log has the error. If the place forbids deletions, set backup.add_only. Without snapshots, the
            backup deletes nothing, and a restore takes ever longer.

      - alert: LedgerdBackupUnproven
        expr: >-
          ledgerd_backup_proven_lsn < ledgerd_backup_lsn
          and ledgerd_backup_proven_lsn < ledgerd_backup_lsn offset 1m
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ $labels.instance }} is proven restorable only to an old position."
          action: >-
            A restore may lose the later writes. The node's log names any bad object. The node repairs the backup by itself
            if it can write to the place and make a snapshot. After an upgrade, it must first read the newest snapshot.

      - alert: LedgerdBackupDamaged
        expr: ledgerd_backup_damaged_objects > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.instance }} has damage that the node cannot repair."
          action: >-
            Some older positions may be lost. `ledgerd backup verify` names the objects. Check the storage, and put the
            objects back if you have a copy. Otherwise the alert ends when the retention has passed them.

      - alert: LedgerdHistoryMissing
        expr: ledgerd_files_bytes{state="missing"} > 0 and delta(ledgerd_files_bytes{state="missing"}[5m]) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks old data of {{ $labels.app }}, and does not get them."
          action: >-
            Search the node's messages for "closed files". Check its disk, its backup and the other nodes. Turn off no
            other node before `ledgerd doctor` finds the whole history.

      - alert: LedgerdOutboxBlocked
        expr: ledgerd_postgres_blocked_outboxes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.instance }} cannot publish the oldest messages of an outbox."
          action: >-
            The node's log names the database, the topic, the row and the reason (docs/postgres.md, "The outbox").

      - alert: LedgerdIndexFailing
        expr: ledgerd_postgres_failing_indexes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.instance }} has tables of events that no longer follow the chain."
          action: >-
            The node's log names the database and the index, and `SELECT * FROM chain.indexes()` there shows the error
            to its owner (docs/indexer.md, "When a trigger fails").

      - alert: LedgerdHistoryFailed
        expr: ledgerd_ledger_history_failed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot execute the chain's old blocks again, so it lacks their states."
          action: >-
            Read the node's messages, which name the block or the missing file. If a block gives another state root, run
            `ledgerd verify` on another node. The node tries again at its next start.

      - alert: LedgerdCertificateExpiring
        expr: ledgerd_port_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the port {{ $labels.port }} on {{ $labels.instance }} has less than 14 days left."
          action: >-
            Run `ledgerd authority install`, or replace the files of the port's settings cert and key.
            The node uses them without a restart.

      # A rolling upgrade mixes versions for a while.
      - alert: LedgerdMixedVersions
        expr: max by (job) (ledgerd_member_versions) > 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The members run {{ $value }} different versions."
          action: >-
            `ledgerd log status` has the version of each member. Finish the upgrade, or return to the earlier version
            (docs/upgrade.md).

      - alert: LedgerdRequestsFail
        expr: >-
          sum by (job, instance, protocol) (rate(ledgerd_requests_total{outcome="failed"}[5m]))
          / clamp_min(sum by (job, instance, protocol) (rate(ledgerd_requests_total[5m])), 1) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests of {{ $labels.protocol }} fail on {{ $labels.instance }}."
          action: >-
            Solve the other alerts first. Without any, the node is overloaded: the
            dashboard shows the methods, and the memory of the requests.

      - alert: LedgerdMemberBehind
        expr: max by (job, member) (ledgerd_member_lag_entries) > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} entries behind the log."
          action: >-
            If the number falls, the member catches up. Otherwise check its CPU, disk and network, and send its clients to
            another node.

      - alert: LedgerdQuotaAlmostUsed
        expr: max by (job, app) (ledgerd_app_state_bytes / ledgerd_app_quota_bytes) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The application {{ $labels.app }} has used {{ $value | humanizePercentage }} of its quota."
          action: >-
            Delete or compact data, or raise the quota with `ledgerd log reconfigure --app-param NAME.quota=SIZE`. At the
            quota, the application refuses writes that add to its state.

      - alert: LedgerdPoolAlmostFull
        expr: max by (job, app, param) (ledgerd_app_pool_used / ledgerd_app_pool_limit) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The application {{ $labels.app }} has used {{ $value | humanizePercentage }} of {{ $labels.param }}."
          action: >-
            Find the program that makes so many sessions, groups or producers, or raise the parameter with
            `ledgerd log reconfigure --app-param NAME.PARAMETER=VALUE`. A full pool refuses new ones.

      - alert: LedgerdLinkRelayed
        expr: ledgerd_peer_relayed_links > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches another node only through a third one."
          action: >-
            `ledgerd log status` names the cut link. Repair it, because it now depends on the relay.

      - alert: LedgerdHistoriesDiffer
        expr: increase(ledgerd_log_dissent_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A member reports another history than {{ $labels.instance }}."
          action: >-
            `ledgerd log status` names the member. Keep its home. Stop it, and run `ledgerd verify` there. If it is damaged
            or lies, remove it with `ledgerd log reconfigure --remove`.

      - alert: LedgerdReceiptsWait
        expr: min by (job) (ledgerd_notary_unsigned_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The notary has had no checkpoint for its newest leaves for {{ $value | humanizeDuration }}."
          action: >-
            A majority of the members must sign. `ledgerd log status` at a member names those that do not. Start them,
            or mend their notary. No statement is lost meanwhile.

      - alert: LedgerdWitnessFails
        expr: min by (job, witness) (ledgerd_notary_witness_up) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The witness {{ $labels.witness }} does not cosign the notary's checkpoints."
          action: >-
            `ledgerd log status` at the member that sends to it says why. After a recovery or a restore, the witness
            must register the new origin.

      - alert: LedgerdWitnessInconsistent
        expr: max by (job, witness) (ledgerd_notary_witness_inconsistent) == 1
        labels: {severity: critical}
        annotations:
          summary: "The witness {{ $labels.witness }} knows a tree that the notary's tree does not extend."
          action: >-
            Either the members run from old copies of their homes, or somebody has misled the witness. Keep all homes, and
            run `ledgerd notary audit` with its old state. docs/receipts.md has the next steps.

      - alert: LedgerdParentUnreachable
        expr: ledgerd_parent_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the parent network, so its clients cannot commit with the parent."
          action: >-
            `ledgerd parent status` at this node has the reason. Start your nodes in the parent, bring back the parent's
            quorum, or correct the section [parent] of config.toml. The node connects again by itself.

      # A busy child always has open commits, so only their age counts. A failed sender costs up to a minute.
      - alert: LedgerdParentCommitOpen
        expr: ledgerd_parent_open_seconds > 120 unless ledgerd_parent_forgotten_commits > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A commit has waited for its outcome in the parent network for {{ $value | humanizeDuration }} on {{ $labels.instance }}."
          action: >-
            The commit's applications wait with it. `ledgerd parent status` at this node names the commit and the reason.
            It ends by itself when the parent answers and has a quorum. Give it up only if the parent is gone for
            good (docs/private-data.md).

      - alert: LedgerdParentOutcomeForgotten
        expr: ledgerd_parent_forgotten_commits > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The parent network has forgotten the outcome of a commit for which {{ $labels.instance }} waits."
          action: >-
            `ledgerd parent status` has the commit's LSN. Start all members of this network, because one of them may know
            the outcome. If the commit stays open, give it up with `ledgerd log reconfigure --app-param parent.skip=LSN`.
            It may have taken effect in the parent, so check there before you repeat it.
