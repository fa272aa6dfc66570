package sentry

// The node's role has the OID 10. A prepared transaction belongs to the role of SET ROLE, which may be a
// group, or pg_database_owner with the OID 6171. That one stands for the owner of the transaction's database.
const (
	databaseOwner = "6171"

	// places is the factor from the settings "per transaction" to the sizes of the tables.
	places = `(current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int)`

	// tryLocks fails if few locks are left. Counting would not tell, because the table grows into spare memory.
	// The keys are random, because a standby's clients can take locks in the same database.
	tryLocks = `SELECT pg_backend_pid(), count(pg_try_advisory_xact_lock((random() * 1e15)::bigint))
FROM generate_series(1, least(1024, current_setting('max_locks_per_transaction')::int * ` + places + ` / 16)) i`
	takeSpare   = `SELECT count(pg_try_advisory_lock(1, i)) FROM generate_series(1, 64) i`
	releaseSome = `SELECT count(pg_advisory_unlock(1, i)) FROM generate_series(1, 16) i`
	releaseAll  = `SELECT pg_advisory_unlock_all()`

	// survey reads what the sentry must know when it can read no shared catalogue: the owner of each
	// database in JSON, and the array of the roles that may lock any catalogue.
	survey = `SELECT (SELECT jsonb_object_agg(oid, datdba) FROM pg_database), ARRAY(WITH RECURSIVE r AS (
	SELECT oid FROM pg_authid WHERE rolsuper OR rolname = 'pg_maintain' UNION SELECT member FROM pg_auth_members JOIN r ON roleid = r.oid) TABLE r)`
	// preparer is the role of a row of pg_prepared_xact. $3 has the owners of survey.
	preparer = `coalesce(CASE ownerid WHEN 6171 THEN ($3::jsonb ->> dbid::text)::oid END, ownerid)`

	// An intruder is a session that queues for a lock on something that it may not change. Some statements lock
	// before they check rights, and logins then wait behind them. A failed statement also keeps its lock until
	// the client has read the error. Both queries return processes and roles, and $1
	// has the roles of survey. sharedIntruders is for the shared catalogues, and reads none of them.
	queued          = `SELECT pid, usesysid FROM pg_lock_status() JOIN pg_stat_get_activity(NULL) USING (pid) `
	lingers         = `(NOT granted OR wait_event = 'ClientWrite')`
	forCatalogue    = `locktype = 'relation' AND relation < 16384 AND mode IN ('AccessExclusiveLock', 'ShareRowExclusiveLock') AND usesysid <> ALL ($1::oid[])`
	sharedIntruders = queued + `WHERE ` + lingers + ` AND database = 0 AND ` + forCatalogue
	// otherIntruders is for a database and its catalogues. The join leaves out NOTIFY, which locks the database 0.
	otherIntruders = queued + `JOIN pg_database d ON d.oid = coalesce(objid, database) WHERE ` + lingers + ` AND usesysid IS NOT NULL
AND (` + forCatalogue + ` OR locktype = 'object' AND classid = d.tableoid AND (mode = 'AccessExclusiveLock' OR mode = 'ShareLock' AND NOT datistemplate OR granted AND mode LIKE 'Share%'))
AND NOT EXISTS (SELECT FROM pg_authid r WHERE (r.oid = datdba OR rolsuper) AND pg_has_role(usesysid, r.oid, 'MEMBER'))`

	// census returns the largest holder of each exhausted table, the table, and whether the holder's prepared
	// transactions are a cause. $1 says that tryLocks has failed, and $2 lists the node's atomic commits.
	// Predicate locks of finished transactions count for nobody, because another role may pin them.
	// Prepared transactions that linger must leave a quarter of their table for the atomic commits.
	census = `WITH locks AS (SELECT * FROM pg_lock_status() WHERE NOT fastpath OR locktype = 'virtualxid'),
prepared AS (SELECT transaction, prepared, ` + preparer + ` AS role FROM pg_prepared_xact()
	WHERE ownerid <> 10 AND gid <> ALL (string_to_array($2, ' '))),
holders AS (SELECT virtualtransaction, usesysid AS role, 0 AS lasting FROM locks JOIN pg_stat_get_activity(NULL) USING (pid)
		WHERE usesysid <> 10 AND mode <> 'SIReadLock'
	UNION SELECT virtualtransaction, role, 1 FROM locks JOIN prepared ON transactionid = transaction WHERE pid IS NULL),
held AS (SELECT * FROM locks JOIN holders USING (virtualtransaction) WHERE $1 OR mode = 'SIReadLock')
(SELECT role, 'locks', sum(lasting) * 8 > count(*) FROM held WHERE mode <> 'SIReadLock' GROUP BY 1 HAVING count(*) > 64 ORDER BY count(*) DESC LIMIT 1)
UNION ALL (SELECT role, 'predicate locks', sum(lasting) * 8 > count(*) FROM held WHERE mode = 'SIReadLock' GROUP BY 1
	HAVING greatest(count(DISTINCT concat_ws(' ', database, relation, page, tuple)), count(*) / 2) > current_setting('max_pred_locks_per_transaction')::int * ` + places + ` / 16 * 15)
UNION ALL (SELECT role, 'prepared transactions', true FROM prepared
	WHERE (SELECT greatest(count(*) * 16 / 15.0, count(*) FILTER (WHERE prepared < now() - interval '1 s') * 4 / 3.0) FROM prepared)
		> current_setting('max_prepared_transactions')::int GROUP BY 1 ORDER BY count(*) DESC LIMIT 1)`

	// sessionsOf returns the processes of the role $1, or for 0 of all clients.
	sessionsOf = `SELECT pid FROM pg_stat_get_activity(NULL) WHERE usesysid <> 10 AND $1::oid IN (0, usesysid)`

	// endLogins ends the logins that wait for a lock, if they fill the server. They outlive their clients.
	// It also ends a slow login that holds up a copy of its database, behind which all other logins wait.
	endLogins = `WITH sessions AS (SELECT pid FROM pg_stat_get_activity(NULL) WHERE usesysid IS NOT NULL),
logins AS (SELECT pid FROM pg_lock_status() WHERE NOT granted EXCEPT TABLE sessions),
databases AS (SELECT * FROM pg_lock_status() WHERE locktype = 'object' AND classid = 1262)
SELECT pg_terminate_backend(pid) FROM logins WHERE (SELECT count(*) FROM sessions) + (SELECT count(*) FROM logins)
	>= current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
UNION ALL SELECT pg_terminate_backend(pid) FROM databases WHERE granted AND mode = 'RowExclusiveLock'
	AND objid IN (SELECT objid FROM databases WHERE mode IN ('ShareLock', 'AccessExclusiveLock') AND waitstart < now() - interval '3 s')`

	// rolesOf returns the role $1 and, if that is a group, its members.
	rolesOf = `SELECT r.oid, r.rolname, r.rolsuper FROM pg_authid r, pg_authid o
WHERE o.oid = $1::oid AND (r.oid = o.oid OR NOT o.rolcanlogin AND NOT r.rolsuper AND pg_has_role(r.oid, o.oid, 'MEMBER'))`

	preparers = `SELECT DISTINCT CASE ownerid WHEN 6171 THEN datdba ELSE ownerid END FROM pg_prepared_xact() JOIN pg_database d ON d.oid = dbid WHERE NOT starts_with(gid, $1)`

	// ofClients begins a query for prepared transactions, without those of invariant 3. $1 is Sentry.Prefix.
	ofClients = `SELECT datname, gid FROM pg_prepared_xact() JOIN pg_database d ON d.oid = dbid WHERE NOT starts_with(gid, $1)
AND NOT EXISTS (SELECT FROM pg_subscription s WHERE subowner = ownerid AND starts_with(gid, 'pg_gid_' || s.oid || '_')) AND `
	preparedBy = ofClients + preparer + ` = $2::oid`

	// awaitedByNode has the transactions that hold up Reopen or NoLogin.
	awaitedByNode = `(SELECT transactionid FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE NOT granted AND usesysid = 10 AND query LIKE 'UPDATE pg\_%')`
	preparedInWay = ofClients + `transaction IN ` + awaitedByNode
	endInWay      = `SELECT pid, usename FROM pg_stat_activity WHERE usesysid <> 10 AND pid IN (SELECT pid FROM pg_locks, pg_database d
WHERE namesend(d.datname) = decode($1, 'hex') AND (mode = 'AccessExclusiveLock' AND (d.oid = database AND relation < 16384 OR d.oid = objid AND classid = d.tableoid)
	OR transactionid IN ` + awaitedByNode + `))`
)

// These are the statements with which the node gets into a database to finish a prepared transaction.
// [Sentry.Unblock] removes what is in the way of the first two.
const (
	// Reopen is a format for the name of a database, which need not be UTF-8. It allows connections to it.
	Reopen = `UPDATE pg_database SET datallowconn = true WHERE namesend(datname) = '\x%x'`
	// NoLogin is a format for a quoted array of roles. It bars those who can act as all of them, except for superusers.
	NoLogin = `UPDATE pg_authid SET rolcanlogin = false WHERE NOT rolsuper AND (SELECT every(pg_has_role(oid, r, 'MEMBER')) FROM unnest(%s::oid[]) r)`
	// Bolts returns the prepared transactions that hold up a Reopen: whether their own database is closed too,
	// its name, their gid, their xid, and an array of their role and that database's owner.
	Bolts = `SELECT NOT datallowconn, datname, gid, transaction, array_remove(ARRAY[ownerid, datdba], 6171::oid)
FROM pg_prepared_xact() JOIN pg_database d ON d.oid = dbid WHERE transaction IN (SELECT transactionid FROM pg_locks JOIN pg_stat_activity USING (pid)
	WHERE NOT granted AND usesysid = 10 AND query LIKE 'UPDATE pg\_database%')`
)
