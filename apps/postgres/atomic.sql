-- The functions for atomic commits (docs/postgres.md), and the Indexer's. planFunctions runs this text again
-- whenever it changes, and users' objects may depend on the functions. A paragraph that begins with a function
-- outside the schema atomic may be left out, and its schema may get another name. So no function calls it.
--
-- The parts of a transaction are lines in two local settings. So savepoints undo them, and SERIALIZABLE
-- transactions share no rows. Users can change settings, so the transaction also has a row in atomic.armed,
-- whose seal is a checksum of the lines. ledgerd.token has the place of that row. No row is ever committed.
CREATE UNLOGGED TABLE IF NOT EXISTS atomic.armed (token text, at timestamptz);
ALTER TABLE atomic.armed ADD IF NOT EXISTS seal bigint;
CREATE TABLE IF NOT EXISTS atomic.outbox (topic text COLLATE "C", id bigint GENERATED ALWAYS AS IDENTITY, message text NOT NULL, PRIMARY KEY (topic, id));
ALTER TABLE atomic.outbox ADD IF NOT EXISTS key text COLLATE "C", ADD IF NOT EXISTS sender text, ADD IF NOT EXISTS limited boolean; -- as in storedRow
CREATE INDEX IF NOT EXISTS outbox_keys ON atomic.outbox (key, id) WHERE key IS NOT NULL;
ALTER TABLE atomic.outbox ENABLE ROW LEVEL SECURITY; -- against pg_write_all_data

CREATE OR REPLACE FUNCTION atomic.arm(token text, at timestamptz) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE place tid;
BEGIN
  SET CONSTRAINTS atomic.guard DEFERRED;
  INSERT INTO atomic.armed VALUES (token, at) RETURNING ctid INTO place;
  DELETE FROM atomic.armed WHERE ctid = place; -- the trigger still fires; a scan would take a predicate lock
END $$;

CREATE OR REPLACE FUNCTION atomic.preparing() RETURNS boolean LANGUAGE sql
RETURN starts_with(current_query(), 'PREPARE TRANSACTION ''ledgerd:') OR starts_with(current_query(), 'SET LOCAL synchronous_commit = local; PREPARE TRANSACTION ''ledgerd:');

CREATE OR REPLACE FUNCTION atomic.place() RETURNS tid LANGUAGE sql STABLE
RETURN CASE WHEN current_setting('ledgerd.token', true) ~ '^[(][0-9]{1,9},[0-9]{1,4}[)]$' THEN current_setting('ledgerd.token', true)::tid END;
CREATE OR REPLACE FUNCTION atomic.seal(older text, parts text) RETURNS bigint LANGUAGE sql IMMUTABLE RETURN hashtextextended(older, 1) # hashtextextended(parts, 2);

-- The guard refuses every end of a transaction with parts, except for the node's PREPARE.
CREATE OR REPLACE FUNCTION atomic.guard() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE place tid := atomic.place(); found_seal bigint := atomic.seal(current_setting('ledgerd.older_parts', true), current_setting('ledgerd.parts', true));
BEGIN
  IF NOT EXISTS (SELECT FROM atomic.armed WHERE ctid = place AND token = NEW.token AND seal = found_seal) THEN
    RAISE 'SET or RESET has changed the writes of this transaction to other applications' USING ERRCODE = '2D000';
  ELSIF found_seal = atomic.seal('', '') THEN -- atomic.defer has taken the parts
    DELETE FROM atomic.armed WHERE ctid = place;
  ELSIF NEW.at = statement_timestamp() THEN -- deferred once more, and fired again: this is a commit
    RAISE 'this transaction writes to other applications, and cannot end in this way' USING ERRCODE = '2D000',
      HINT = 'Use BEGIN, and send COMMIT as a statement of its own. The network must have atomic commits turned on.';
  ELSIF atomic.preparing() IS NOT TRUE THEN -- perhaps SET CONSTRAINTS ALL IMMEDIATE
    PERFORM atomic.arm(NEW.token, statement_timestamp());
  ELSE
    DELETE FROM atomic.armed WHERE ctid = place;
  END IF;
  RETURN NULL;
END $$;
DROP TRIGGER IF EXISTS guard ON atomic.armed;
CREATE CONSTRAINT TRIGGER guard AFTER INSERT ON atomic.armed INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION atomic.guard();
ALTER TABLE atomic.armed ENABLE ALWAYS TRIGGER guard;

CREATE OR REPLACE FUNCTION atomic.add(app text, request jsonb, slot text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE place tid := atomic.place(); line text := concat(jsonb_build_array(app, slot, request), E'\n');
  parts text := coalesce(current_setting('ledgerd.parts', true), ''); older text; change bigint;
BEGIN
  IF atomic.preparing() THEN
    RAISE 'a trigger writes to other applications after the node has read the parts' USING ERRCODE = '2D000';
  ELSIF place IS NOT NULL THEN -- a seal that is wrong stays wrong
    change := atomic.seal('', parts) # atomic.seal('', parts || line);
    UPDATE atomic.armed SET seal = seal # change WHERE ctid = place RETURNING ctid INTO place;
  END IF;
  IF place IS NULL THEN -- the first part; otherwise the guard of the earlier ones will miss its row
    parts := set_config('ledgerd.older_parts', '', true);
    SET CONSTRAINTS atomic.guard DEFERRED;
    INSERT INTO atomic.armed VALUES (gen_random_uuid(), NULL, atomic.seal('', line)) RETURNING ctid INTO place;
    RAISE INFO 'parts' USING ERRCODE = 'LD001'; -- hintParts; client_min_messages cannot hide INFO
  END IF;
  -- COMMIT checks the rights again, so the session may remember that it has all of an application.
  IF app IN ('kv', 'topics') AND current_setting('ledgerd.writes_' || app, true) IS DISTINCT FROM 'true' THEN
    PERFORM set_config('ledgerd.writes_' || app, atomic.ask_often(jsonb_build_object('Permit', jsonb_build_object(app, request), 'Role', session_user))::text, false);
  END IF;
  parts := parts || line;
  IF octet_length(parts) > 32768 THEN -- most calls copy only the short setting
    older := current_setting('ledgerd.older_parts');
    IF octet_length(set_config('ledgerd.older_parts', older || parts, true)) > 4194304 THEN
      RAISE '%: the parts of this transaction are too large', app USING ERRCODE = '54000';
    END IF;
    change := atomic.seal(older, parts) # atomic.seal(older || parts, '');
    UPDATE atomic.armed SET seal = seal # change WHERE ctid = place RETURNING ctid INTO place;
    parts := '';
  END IF;
  parts := set_config('ledgerd.parts', parts, true);
  parts := set_config('ledgerd.token', place::text, true);
END $$;

-- dblink, unlike postgres_fdw, does not forbid PREPARE. The node answers a question (functions.go).
-- The random name keeps dblink from taking the text for the name of a user's foreign server.
CREATE OR REPLACE FUNCTION atomic.dblink(text, text) RETURNS SETOF record LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_record';
CREATE OR REPLACE FUNCTION atomic.ask(question jsonb) RETURNS SETOF jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN RETURN QUERY SELECT answer FROM atomic.dblink('service=ledgerd port=4 application_name=' || gen_random_uuid()::text, question::text) AS t(answer jsonb); END $$;
CREATE OR REPLACE FUNCTION atomic.base64(bytes bytea) RETURNS text LANGUAGE sql IMMUTABLE RETURN replace(encode(bytes, 'base64'), E'\n', '');
CREATE OR REPLACE FUNCTION atomic.base64(t text) RETURNS text LANGUAGE sql STABLE RETURN atomic.base64(convert_to(t, 'UTF8'));
CREATE OR REPLACE FUNCTION atomic.read(query text, argument text DEFAULT NULL) RETURNS SETOF jsonb LANGUAGE sql SECURITY DEFINER
BEGIN ATOMIC SELECT atomic.ask(jsonb_build_object('Query', query, 'Args', array_remove(ARRAY[atomic.base64(argument)], NULL))); END;
-- ask_often keeps its connection, which costs more than a short answer. With the extension dblink, a caller can use that connection, or
-- put another one under its name. So the connection begins with a key of this session alone. The node proves that it knows the key,
-- and answers only questions that have it. The key is never in a variable, which debug_print_plan would show.
CREATE TABLE IF NOT EXISTS atomic.secret AS SELECT gen_random_uuid()::text AS secret;
ALTER TABLE atomic.secret ENABLE ROW LEVEL SECURITY; -- against pg_read_all_data
CREATE OR REPLACE FUNCTION atomic.key() RETURNS text LANGUAGE plpgsql AS $$
BEGIN RETURN (SELECT 'key:' || encode(sha256(convert_to(concat_ws(' ', secret, pg_backend_pid(), extract(epoch FROM pg_postmaster_start_time())), 'UTF8')), 'hex') FROM atomic.secret); END $$;
CREATE OR REPLACE FUNCTION atomic.connections() RETURNS text[] LANGUAGE c AS '$libdir/dblink', 'dblink_get_connections';
CREATE OR REPLACE FUNCTION atomic.connect(text, text) RETURNS text LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_connect';
CREATE OR REPLACE FUNCTION atomic.disconnect(text) RETURNS text LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_disconnect';
CREATE OR REPLACE FUNCTION atomic.ask_often(question jsonb) RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE link constant text := 'ledgerd atomic'; nonce text := gen_random_uuid();
BEGIN
  BEGIN
    IF (link = ANY (atomic.connections())) IS NOT TRUE THEN
      PERFORM atomic.connect(link, 'service=ledgerd port=4 application_name=' || atomic.key());
    END IF;
    IF (SELECT answer #>> '{}' FROM atomic.dblink(link, jsonb_build_object('Prove', nonce)::text) AS t(answer jsonb)) = encode(sha256(convert_to(nonce || atomic.key(), 'UTF8')), 'hex') THEN
      RETURN (SELECT answer FROM atomic.dblink(link, (question || jsonb_build_object('Key', atomic.key()))::text) AS t(answer jsonb));
    END IF;
  EXCEPTION WHEN OTHERS THEN -- a cancel may have left it in the middle of an answer; a lasting error comes again below
  END;
  PERFORM atomic.disconnect(link) WHERE link = ANY (atomic.connections());
  RETURN (SELECT atomic.ask(question));
END $$;
-- A standby may still have a node of 1.0, which knows only Query.
CREATE OR REPLACE FUNCTION atomic.look_up(kind text, argument text) RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN RETURN atomic.ask_often(jsonb_build_object('Lookup', kind, 'Query', {{lookups}}::jsonb->kind, 'Args', ARRAY[atomic.base64(argument)])); END $$;

CREATE OR REPLACE FUNCTION atomic.read_key(key text, checked boolean) RETURNS text LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE got jsonb := atomic.look_up('key', CASE WHEN starts_with(key, E'\\x') THEN E'\\x' || encode(convert_to(key, 'UTF8'), 'hex') ELSE key END);
BEGIN
  PERFORM atomic.add('kv', jsonb_build_object('compare', jsonb_build_array(jsonb_build_object('key', atomic.base64(key), 'target', 'MOD',
    'mod_revision', coalesce(got->>'revision', '0')))), concat('compare ', got->>'revision', ' ', key)) WHERE checked;
  RETURN got->>'value';
END $$;

CREATE OR REPLACE FUNCTION atomic.key_request(op text, key text, more jsonb) RETURNS jsonb LANGUAGE sql
RETURN jsonb_build_object('success', jsonb_build_array(jsonb_build_object(op, jsonb_build_object('key', atomic.base64(key)) || more)));
CREATE OR REPLACE FUNCTION atomic.write_key(op text, key text, more jsonb) RETURNS void LANGUAGE sql RETURN atomic.add('kv', atomic.key_request(op, key, more), 'write ' || key);

CREATE OR REPLACE FUNCTION kv.put(key text, value text) RETURNS void LANGUAGE sql RETURN atomic.write_key('request_put', key, jsonb_build_object('value', atomic.base64(value)));
CREATE OR REPLACE FUNCTION kv.put(key text, value bytea) RETURNS void LANGUAGE sql RETURN atomic.write_key('request_put', key, jsonb_build_object('value', atomic.base64(value)));

CREATE OR REPLACE FUNCTION kv.delete(key text) RETURNS void LANGUAGE sql RETURN atomic.write_key('request_delete_range', key, '{}');

CREATE OR REPLACE FUNCTION kv.get(key text) RETURNS text LANGUAGE sql RETURN atomic.read_key(key, false);

CREATE OR REPLACE FUNCTION kv.get_for_update(key text) RETURNS text LANGUAGE sql RETURN atomic.read_key(key, true);

CREATE OR REPLACE FUNCTION atomic.write_node(op text, path text, data text) RETURNS void LANGUAGE sql
RETURN atomic.add('zookeeper', jsonb_build_array(jsonb_strip_nulls(jsonb_build_object('op', op, 'path', path, 'dataBase64', data))));
CREATE OR REPLACE FUNCTION atomic.read_node(path text, checked boolean) RETURNS text LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE got jsonb := atomic.look_up('znode', path);
BEGIN
  PERFORM atomic.add('zookeeper', jsonb_build_array(jsonb_build_object('op', 'check', 'path', path, 'mzxid', coalesce((got->>'mzxid')::bigint, 0)))) WHERE checked;
  RETURN got->>'data';
END $$;

CREATE OR REPLACE FUNCTION zookeeper.create(path text, data text) RETURNS void LANGUAGE sql RETURN atomic.write_node('create', path, atomic.base64(data));
CREATE OR REPLACE FUNCTION zookeeper.create(path text, data bytea) RETURNS void LANGUAGE sql RETURN atomic.write_node('create', path, atomic.base64(data));

CREATE OR REPLACE FUNCTION zookeeper.set(path text, data text) RETURNS void LANGUAGE sql RETURN atomic.write_node('set', path, atomic.base64(data));
CREATE OR REPLACE FUNCTION zookeeper.set(path text, data bytea) RETURNS void LANGUAGE sql RETURN atomic.write_node('set', path, atomic.base64(data));

CREATE OR REPLACE FUNCTION zookeeper.delete(path text) RETURNS void LANGUAGE sql RETURN atomic.write_node('delete', path, NULL);

CREATE OR REPLACE FUNCTION zookeeper.get(path text) RETURNS text LANGUAGE sql RETURN atomic.read_node(path, false);

CREATE OR REPLACE FUNCTION zookeeper.get_for_update(path text) RETURNS text LANGUAGE sql RETURN atomic.read_node(path, true);

CREATE OR REPLACE FUNCTION atomic.hash(signed text) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN RETURN (SELECT atomic.ask(jsonb_build_object('Hash', atomic.base64(decode(substr(coalesce(signed, ''), 3), 'hex')))) #>> '{}'); END $$;
CREATE OR REPLACE FUNCTION atomic.send(signed text) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN PERFORM atomic.add('ledger', to_jsonb(signed)); RETURN atomic.hash(signed); END $$;

CREATE OR REPLACE FUNCTION chain.send(signed text) RETURNS text LANGUAGE sql RETURN atomic.send(signed);
CREATE OR REPLACE FUNCTION chain.send(signed bytea) RETURNS text LANGUAGE sql RETURN atomic.send('0x' || encode(signed, 'hex'));

-- The lock lasts through PREPARE, so the next holder reads the nonce after this commit.
CREATE OR REPLACE FUNCTION atomic.next_nonce(address text, lock_name text, lookup text) RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF address IS NULL OR address !~ '^0x[0-9a-fA-F]{40}$' THEN
    RAISE 'an address is 0x and 40 hexadecimal digits' USING ERRCODE = '22023';
  END IF;
  PERFORM pg_advisory_xact_lock(hashtextextended(lock_name || ' ' || lower(address), 0));
  RETURN coalesce(atomic.look_up(lookup, lower(address))->>'nonce', '0');
END $$;

CREATE OR REPLACE FUNCTION chain.next_nonce(address text) RETURNS bigint LANGUAGE sql RETURN atomic.next_nonce(address, 'ledgerd nonce', 'account');

CREATE OR REPLACE FUNCTION chain.query(query text) RETURNS SETOF jsonb LANGUAGE sql BEGIN ATOMIC SELECT atomic.read(query); END;

CREATE OR REPLACE FUNCTION atomic.message(topic text, key text, value text) RETURNS jsonb LANGUAGE sql
RETURN jsonb_strip_nulls(jsonb_build_object('topic', topic, 'keyBase64', atomic.base64(key), 'valueBase64', value));
CREATE OR REPLACE FUNCTION atomic.wake() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('ledgerd.enqueued', true) IS DISTINCT FROM 'on' THEN
    RAISE INFO '%', set_config('ledgerd.enqueued', 'on', true) USING ERRCODE = 'LD002'; -- hintOutbox
  END IF;
END $$;
CREATE OR REPLACE FUNCTION atomic.store(message jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO atomic.outbox (topic, message) VALUES (message->>'topic', message);
  PERFORM atomic.wake();
END $$;
CREATE OR REPLACE FUNCTION atomic.enqueue(message jsonb) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE answer jsonb := atomic.ask_often(jsonb_build_object('Messages', jsonb_build_array(message), 'Role', session_user,
  'Xid', CASE WHEN NOT pg_is_in_recovery() THEN pg_current_xact_id()::text END));
BEGIN
  INSERT INTO atomic.outbox (topic, message, sender, limited) VALUES (message->>'topic', message, answer->>'sender', (answer->'limited')::boolean);
  PERFORM atomic.wake();
END $$;

-- defer moves the parts so far into the outbox, and reports whether there were any. The node checks them.
CREATE OR REPLACE FUNCTION atomic.defer() RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE place tid := atomic.place(); older text := current_setting('ledgerd.older_parts', true); parts text := current_setting('ledgerd.parts', true);
BEGIN
  IF (older || parts <> '') IS NOT TRUE THEN
    RETURN false;
  END IF;
  UPDATE atomic.armed SET seal = atomic.seal('', '') WHERE ctid = place AND seal = atomic.seal(older, parts) RETURNING ctid INTO place;
  IF NOT FOUND THEN
    RAISE 'SET or RESET has changed the writes of this transaction to other applications' USING ERRCODE = '2D000';
  END IF;
  INSERT INTO atomic.outbox (topic, message, key, sender, limited) SELECT answer->>'topic', answer->>'message', answer->>'key', answer->>'sender', (answer->'limited')::boolean
  FROM atomic.ask(jsonb_build_object('Parts', older || parts, 'Role', session_user, 'Xid', pg_current_xact_id()::text,
    'Database', atomic.base64(convert_to(current_database(), getdatabaseencoding())))) WITH ORDINALITY AS t(answer, n) ORDER BY n;
  PERFORM set_config('ledgerd.older_parts', '', true), set_config('ledgerd.parts', '', true), set_config('ledgerd.token', place::text, true), atomic.wake();
  RETURN true;
END $$;
-- divert calls defer if PREPARE would fail, and returns the cause. notifier is as in logfile.Pipe.Notifier. reading says that the
-- transaction has read the node's foreign tables, perhaps in a savepoint whose locks are gone.
CREATE OR REPLACE FUNCTION atomic.divert(notifier text, reading boolean) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE cause text := coalesce(CASE WHEN reading THEN 'a foreign table' END, (SELECT min(CASE
    WHEN virtualtransaction = notifier THEN 'NOTIFY or LISTEN'
    WHEN classid = 'pg_namespace'::regclass AND objid = pg_my_temp_schema() THEN 'a temporary object'
    WHEN relation >= 16384 THEN (SELECT CASE WHEN relpersistence = 't' THEN 'a temporary object' WHEN relkind = 'f' THEN (
      SELECT 'a foreign table' FROM pg_foreign_table, pg_foreign_server s, pg_foreign_data_wrapper w, pg_proc p
      WHERE ftrelid = relation AND s.oid = ftserver AND w.oid = srvfdw AND p.oid = fdwhandler AND prosrc = 'postgres_fdw_handler') END FROM pg_class WHERE oid = relation) END)
  FROM pg_lock_status() WHERE pid = pg_backend_pid()), (SELECT min('a cursor WITH HOLD') FROM pg_cursor() WHERE is_holdable AND creation_time >= now()));
BEGIN
  RETURN CASE WHEN cause IS NOT NULL THEN CASE WHEN atomic.defer() THEN cause END END;
END $$;

CREATE OR REPLACE FUNCTION topics.publish(topic text, key text, value text) RETURNS void LANGUAGE sql RETURN atomic.add('topics', jsonb_build_array(atomic.message(topic, key, atomic.base64(value))));
CREATE OR REPLACE FUNCTION topics.publish(topic text, key text, value bytea) RETURNS void LANGUAGE sql RETURN atomic.add('topics', jsonb_build_array(atomic.message(topic, key, atomic.base64(value))));

CREATE OR REPLACE FUNCTION topics.enqueue(topic text, key text, value text) RETURNS void LANGUAGE sql RETURN atomic.enqueue(atomic.message(topic, key, atomic.base64(value)));
CREATE OR REPLACE FUNCTION topics.enqueue(topic text, key text, value bytea) RETURNS void LANGUAGE sql RETURN atomic.enqueue(atomic.message(topic, key, atomic.base64(value)));

-- A captured table has two triggers, because to_jsonb may run a user's cast. The first one has the
-- user's rights, and puts keys and envelopes into a setting. The second one stores them.
CREATE OR REPLACE FUNCTION atomic.describe() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE before jsonb := to_jsonb(OLD); after jsonb := to_jsonb(NEW); old_key jsonb; new_key jsonb; changes jsonb;
BEGIN
  SELECT jsonb_object_agg(attname, before->attname) FILTER (WHERE before IS NOT NULL), jsonb_object_agg(attname, after->attname) FILTER (WHERE after IS NOT NULL)
  INTO old_key, new_key FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey) WHERE conrelid = TG_RELID AND contype = 'p';
  changes := CASE WHEN old_key <> new_key THEN jsonb_build_array(jsonb_build_array(old_key, 'd', before, NULL), jsonb_build_array(new_key, 'c', NULL, after))
    ELSE jsonb_build_array(jsonb_build_array(coalesce(new_key, old_key), translate(left(TG_OP, 1), 'IUDT', 'cudt'), before, after)) END;
  PERFORM set_config('ledgerd.changes', jsonb_agg(jsonb_build_array(c->0, jsonb_build_object('op', c->1, 'before', c->2, 'after', c->3,
    'source', jsonb_build_object('db', current_database(), 'schema', TG_TABLE_SCHEMA, 'table', TG_TABLE_NAME, 'txId', txid_current()),
    'ts_ms', floor(extract(epoch FROM clock_timestamp()) * 1000))))::text, true) FROM jsonb_array_elements(changes) AS c;
  RETURN NULL;
END $$;
CREATE OR REPLACE FUNCTION atomic.record() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE message jsonb;
BEGIN
  FOR message IN SELECT atomic.message(TG_ARGV[0], c->>0, atomic.base64(c->>1)) FROM jsonb_array_elements(current_setting('ledgerd.changes')::jsonb) AS c LOOP
    IF pg_column_size(message) > 16384 OR TG_OP = 'TRUNCATE' THEN -- too large, or without a key: it might block its topic
      PERFORM atomic.ask(jsonb_build_object('Messages', jsonb_build_array(message)));
    END IF;
    PERFORM atomic.store(message), set_config('ledgerd.changes', '', true);
  END LOOP;
  RETURN NULL;
END $$;
CREATE OR REPLACE FUNCTION atomic.capture(t regclass, topic text, captured boolean) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE r record;
BEGIN
  SELECT coalesce(topic, 'changes.sql.' || concat_ws('.', nullif(nspname, 'public'), relname)) INTO topic
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = t AND pg_has_role(session_user, relowner, 'MEMBER');
  IF NOT FOUND THEN
    RAISE 'must be owner of table %', t USING ERRCODE = '42501';
  END IF;
  PERFORM atomic.ask(jsonb_build_object('Messages', jsonb_build_array(atomic.message(topic, -- a compacted topic needs keys
    (SELECT '' FROM pg_constraint WHERE conrelid = t AND contype = 'p'), '')), 'Role', session_user)) WHERE captured;
  FOR r IN SELECT * FROM (VALUES ('ROW', 'INSERT OR UPDATE OR DELETE'), ('STATEMENT', 'TRUNCATE')) AS e(level, events),
      (VALUES (1, 'describe()'), (2, format('record(%L)', topic))) AS f(step, call) LOOP
    EXECUTE format(CASE WHEN captured THEN 'CREATE OR REPLACE TRIGGER %s AFTER %3$s ON %2$s FOR EACH %4$s EXECUTE FUNCTION atomic.%5$s'
      ELSE 'DROP TRIGGER IF EXISTS %s ON %s' END, concat('ledgerd_capture_', r.level, r.step), t, r.events, r.level, r.call);
  END LOOP;
  RETURN topic;
END $$;

CREATE OR REPLACE FUNCTION topics.capture(t regclass, topic text DEFAULT NULL) RETURNS text LANGUAGE sql RETURN atomic.capture(t, topic, true);

CREATE OR REPLACE FUNCTION topics.release(t regclass) RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM atomic.capture(t, NULL, false); END $$;

CREATE OR REPLACE FUNCTION atomic.notary_request(hash bytea) RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF octet_length(hash) IS DISTINCT FROM 32 THEN
    RAISE 'notary: a statement is a hash of 32 bytes; have %', coalesce(octet_length(hash) || ' bytes', 'NULL') USING ERRCODE = '22023',
      HINT = 'Pass sha256(salt || document), or decode(digits, ''hex'') for a hash in hexadecimal digits.';
  END IF;
  RETURN jsonb_build_array(encode(hash, 'hex'));
END $$;

CREATE OR REPLACE FUNCTION notary.add(hash bytea) RETURNS bytea LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN PERFORM atomic.add('notary', atomic.notary_request(hash)); RETURN hash; END $$;

-- add_parent is add for an application of the parent network (docs/private-data.md). The outbox takes no such part.
CREATE OR REPLACE FUNCTION atomic.add_parent(app text, request jsonb, slot text DEFAULT NULL) RETURNS void LANGUAGE sql
RETURN atomic.add('parent', jsonb_build_object(app, request), app || ' ' || slot);
CREATE OR REPLACE FUNCTION atomic.write_parent_key(op text, key text, more jsonb) RETURNS void LANGUAGE sql RETURN atomic.add_parent('kv', atomic.key_request(op, key, more), 'write ' || key);
CREATE OR REPLACE FUNCTION atomic.send_parent(signed text) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN PERFORM atomic.add_parent('ledger', to_jsonb(signed)); RETURN atomic.hash(signed); END $$;

CREATE OR REPLACE FUNCTION parent.send(signed text) RETURNS text LANGUAGE sql RETURN atomic.send_parent(signed);
CREATE OR REPLACE FUNCTION parent.send(signed bytea) RETURNS text LANGUAGE sql RETURN atomic.send_parent('0x' || encode(signed, 'hex'));

CREATE OR REPLACE FUNCTION parent.next_nonce(address text) RETURNS bigint LANGUAGE sql RETURN atomic.next_nonce(address, 'ledgerd parent nonce', 'parent account');

CREATE OR REPLACE FUNCTION parent.put(key text, value text) RETURNS void LANGUAGE sql RETURN atomic.write_parent_key('request_put', key, jsonb_build_object('value', atomic.base64(value)));
CREATE OR REPLACE FUNCTION parent.put(key text, value bytea) RETURNS void LANGUAGE sql RETURN atomic.write_parent_key('request_put', key, jsonb_build_object('value', atomic.base64(value)));

CREATE OR REPLACE FUNCTION parent.delete(key text) RETURNS void LANGUAGE sql RETURN atomic.write_parent_key('request_delete_range', key, '{}');

CREATE OR REPLACE FUNCTION parent.publish(topic text, key text, value text) RETURNS void LANGUAGE sql RETURN atomic.add_parent('topics', jsonb_build_array(atomic.message(topic, key, atomic.base64(value))));
CREATE OR REPLACE FUNCTION parent.publish(topic text, key text, value bytea) RETURNS void LANGUAGE sql RETURN atomic.add_parent('topics', jsonb_build_array(atomic.message(topic, key, atomic.base64(value))));

CREATE OR REPLACE FUNCTION parent.add(hash bytea) RETURNS bytea LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN PERFORM atomic.add_parent('notary', atomic.notary_request(hash)); RETURN hash; END $$;

{{indexes}}

REVOKE ALL ON FUNCTION atomic.arm, atomic.guard, atomic.dblink, atomic.key, atomic.connections, atomic.connect, atomic.disconnect, atomic.ask, atomic.ask_often, atomic.store, atomic.record FROM PUBLIC;
DO $$ DECLARE object text; BEGIN -- pg_dump leaves out the members of an extension
  FOR object IN SELECT kind || name FROM (
    SELECT 'FUNCTION ', oid::regprocedure::text, tableoid, oid, pronamespace, proowner FROM pg_proc UNION ALL
    SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE ' ELSE 'TABLE ' END, oid::regclass::text, tableoid, oid, relnamespace, relowner FROM pg_class WHERE relkind IN ('r', 'S')
  ) AS o(kind, name, class, id, schema, owner)
  WHERE schema IN (SELECT objid FROM ({{members}}) AS m WHERE classid = 'pg_namespace'::regclass) AND pg_get_userbyid(owner) = current_user
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = class AND objid = id AND deptype = 'e')
  LOOP EXECUTE 'ALTER EXTENSION plpgsql ADD ' || object; END LOOP;
END $$;
