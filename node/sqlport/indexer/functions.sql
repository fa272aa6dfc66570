-- The functions for indexes (docs/indexer.md). They are paragraphs of atomic.sql, whose rules apply.
-- A row says that the writer fills an index. It counts only in its own database, not in a copy, and while the role owns the schema.
CREATE TABLE IF NOT EXISTS atomic.indexes (
  schema oid PRIMARY KEY, database oid NOT NULL, owner name NOT NULL, version uuid NOT NULL, keys jsonb NOT NULL,
  next_block bigint NOT NULL, last_hash text, -- the least of its cursors, and the hash of the block before if the fill has stored it
  skips jsonb NOT NULL DEFAULT '[]', stopped boolean NOT NULL DEFAULT false, failed_block bigint, failed_log bigint, error text);
ALTER TABLE atomic.indexes ENABLE ROW LEVEL SECURITY; -- against pg_write_all_data
CREATE OR REPLACE FUNCTION atomic.followed() RETURNS TABLE (schema oid, name name) LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT n.oid, nspname FROM atomic.indexes i JOIN pg_namespace n ON n.oid = i.schema AND pg_get_userbyid(nspowner) = owner
  WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
$$;
CREATE OR REPLACE FUNCTION atomic.ask_indexer(question jsonb) RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN RETURN nullif(atomic.ask_often(jsonb_build_object('Indexer', question)), 'null'); END $$;
CREATE OR REPLACE FUNCTION atomic.network_of(keys jsonb) RETURNS text LANGUAGE sql IMMUTABLE RETURN CASE WHEN keys ? 'network parent' THEN 'parent' END; -- parentKey
CREATE OR REPLACE FUNCTION atomic.schema_of(name text) RETURNS text LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE schema text := lower(regexp_replace(name COLLATE "C", '(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])', '_', 'g'));
BEGIN
  IF schema IS NULL OR schema !~ '^[a-z][a-z0-9_]{0,62}$' THEN
    RAISE 'the name of an index begins with a letter, and has at most 63 letters, digits and underscores' USING ERRCODE = '42602';
  END IF;
  RETURN schema;
END $$;
-- The collation belongs to the database and not to the node, so a dump restores on any server. All indexes share it, so they can be joined.
CREATE OR REPLACE FUNCTION atomic.make_collation() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $$
BEGIN
  IF to_regcollation('chain_types.address') IS NULL THEN
    PERFORM pg_advisory_xact_lock(hashtextextended('ledgerd collation', 0));
  END IF;
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'chain_types') THEN
    CREATE SCHEMA chain_types AUTHORIZATION pg_database_owner;
    GRANT USAGE ON SCHEMA chain_types TO PUBLIC;
  ELSIF (SELECT NOT pg_has_role(nspowner, 'pg_database_owner', 'MEMBER') AND pg_get_userbyid(nspowner) <> session_user FROM pg_namespace WHERE nspname = 'chain_types') THEN
    RAISE 'the schema chain_types must belong to the owner of the database, because its owner could drop the addresses of every index' USING ERRCODE = '42501',
      HINT = 'A superuser can rename that schema, or drop it.';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_collation WHERE collname = 'address' AND collnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'chain_types')) THEN
    CREATE COLLATION chain_types.address (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    ALTER COLLATION chain_types.address OWNER TO pg_database_owner;
    UPDATE pg_collation SET collversion = NULL WHERE oid = 'chain_types.address'::regcollation; -- all versions of ICU order hexadecimal digits alike
  END IF;
END $$;
-- own_index returns the schema of an index of a role, or NULL if there is no such index at all.
CREATE OR REPLACE FUNCTION atomic.own_index(name text, role name, required boolean) RETURNS oid LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE n record;
BEGIN
  SELECT oid, nspowner, nspname INTO n FROM pg_namespace WHERE nspname = atomic.schema_of(name);
  IF FOUND AND pg_get_userbyid(n.nspowner) <> role THEN
    RAISE 'the schema % belongs to the role %', n.nspname, pg_get_userbyid(n.nspowner) USING ERRCODE = '42501',
      HINT = 'An index is a schema of its own. Only a session that has logged in as its owner can follow it.';
  ELSIF (SELECT count(*) FROM pg_class WHERE relnamespace = n.oid AND relname IN ('_definition', '_cursors') AND relkind = 'r' AND relowner = n.nspowner) = 2 THEN
    RETURN n.oid;
  ELSIF required THEN
    RAISE 'there is no index %', name USING ERRCODE = '42704', HINT = 'chain.index makes one.';
  END IF;
  RETURN NULL;
END $$;
-- steer changes the row of an index. The command is follow, change, unfollow, retry or skip.
CREATE OR REPLACE FUNCTION atomic.steer(name text, command text, new_keys jsonb DEFAULT NULL, next bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE id oid; role name;
BEGIN
  IF command = 'unfollow' THEN -- also after the schema has got an odd name, or has lost its tables
    DELETE FROM atomic.indexes i USING atomic.followed() f WHERE f.schema = i.schema AND f.name = steer.name AND pg_has_role(session_user, owner, 'MEMBER');
    IF FOUND THEN
      PERFORM atomic.wake();
      RETURN;
    END IF;
  END IF;
  role := (SELECT pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = atomic.schema_of(name) AND pg_has_role(session_user, nspowner, 'MEMBER'));
  id := atomic.own_index(name, CASE WHEN command = 'follow' OR role IS NULL THEN session_user ELSE role END, true);
  DELETE FROM atomic.indexes WHERE schema = id AND (command = 'unfollow' OR schema NOT IN (SELECT f.schema FROM atomic.followed() f)) OR schema IN (
    SELECT schema FROM atomic.indexes WHERE schema NOT IN (SELECT f.schema FROM atomic.followed() f) FOR UPDATE SKIP LOCKED); -- waits for no other role
  IF command = 'follow' THEN
    IF (SELECT count(*) FROM atomic.indexes WHERE owner = role AND schema <> id) >= 100 THEN
      RAISE 'a role may follow at most 100 indexes in a database' USING ERRCODE = '54000';
    END IF;
    INSERT INTO atomic.indexes SELECT id, oid, role, gen_random_uuid(), new_keys, next FROM pg_database WHERE datname = current_database() ON CONFLICT DO NOTHING;
  END IF;
  UPDATE atomic.indexes SET version = gen_random_uuid(), keys = coalesce(new_keys, keys), next_block = coalesce(next, next_block), last_hash = CASE WHEN next IS NULL THEN last_hash END,
    skips = CASE command WHEN 'skip' THEN skips || jsonb_build_object('Block', failed_block, 'Log', failed_log, 'Reason', left(error, 200)) ELSE skips END,
    stopped = false, failed_block = NULL, failed_log = NULL, error = NULL
  WHERE schema = id AND (command <> 'skip' OR failed_block IS NOT NULL);
  IF NOT FOUND AND command = 'skip' THEN
    RAISE 'no block of the index % has failed', name USING ERRCODE = '55000', HINT = 'chain.indexes() shows the state.';
  ELSIF NOT FOUND AND command = 'retry' THEN
    RAISE 'the index % is not followed', name USING ERRCODE = '55000', HINT = 'Call chain.follow.';
  END IF;
  PERFORM atomic.wake();
END $$;
-- advance is the last statement of a fill's transaction, which has the blocks from first up to beyond. It does not wait for the
-- owner's transaction, which may wait for the fill's tables.
CREATE OR REPLACE FUNCTION atomic.advance(id oid, seen uuid, first bigint, beyond bigint, next bigint, hash text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  UPDATE atomic.indexes SET next_block = next, last_hash = hash, failed_block = NULL, failed_log = NULL, error = NULL,
    skips = jsonb_path_query_array(skips, '$[*] ? (@.Block < $first || @.Block >= $beyond)', jsonb_build_object('first', first, 'beyond', beyond))
  WHERE schema = (SELECT schema FROM atomic.indexes WHERE schema = id AND version = seen AND owner = session_user FOR UPDATE SKIP LOCKED);
  IF NOT FOUND THEN
    RAISE 'the owner is changing the index' USING ERRCODE = 'LD003';
  END IF;
END $$;
-- awaited returns the indexes of a name that the caller may see. Without a name it returns the caller's own, and those of others only if there
-- are none. It returns the parent's indexes only if they are the only ones, so the parent is not asked for the hash of a private transaction.
CREATE OR REPLACE FUNCTION atomic.awaited(only_name text) RETURNS TABLE (schema oid, name name, network text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT schema, name, atomic.network_of(keys) FROM atomic.followed() JOIN atomic.indexes USING (schema)
  WHERE has_schema_privilege(session_user, schema, 'USAGE')
    AND coalesce(name = only_name, owner = session_user OR NOT EXISTS (SELECT FROM atomic.followed() JOIN atomic.indexes USING (schema) WHERE owner = session_user))
  ORDER BY 3 NULLS FIRST FETCH FIRST ROW WITH TIES
$$;
-- behind returns whether each awaited index lacks a transaction with one of some keys in a block. A development chain may have replaced an index's blocks.
CREATE OR REPLACE FUNCTION atomic.behind(only_name text, block bigint, any_key text[]) RETURNS TABLE (name name, lacks boolean, stopped boolean)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT name, CASE WHEN NOT keys ?| any_key THEN false WHEN next_block <= block THEN true WHEN last_hash IS NULL THEN false
    ELSE atomic.ask_indexer(jsonb_build_object('Network', network, 'Has', jsonb_build_object('Number', next_block - 1, 'Hash', last_hash))) <> 'true' END, stopped
  FROM atomic.awaited(only_name) JOIN atomic.indexes USING (schema)
$$;
CREATE OR REPLACE FUNCTION atomic.make_index(name text, abi text, address text, factory text, child text, factory_abi text, blocks boolean, transactions boolean, network text)
RETURNS SETOF text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE schema text := atomic.schema_of(name); old jsonb; plan jsonb; notice text; hidden name;
BEGIN
  IF getdatabaseencoding() <> 'UTF8' THEN
    RAISE 'an index needs a database with the encoding UTF8' USING ERRCODE = '0A000';
  END IF;
  PERFORM pg_advisory_xact_lock(hashtextextended('ledgerd index ' || schema, 0));
  IF atomic.own_index(name, current_user, false) IS NOT NULL THEN
    EXECUTE format('SELECT definition FROM %I._definition FOR UPDATE', schema) INTO STRICT old;
  ELSE
    IF to_regnamespace(quote_ident(schema)) IS NULL THEN
      EXECUTE format('CREATE SCHEMA %I', schema);
      IF to_regrole(quote_ident(schema)) IS NOT NULL THEN
        RAISE NOTICE 'the schema % has the name of a role, so the default search_path now puts the new tables of that role there', schema;
      END IF;
    END IF;
    EXECUTE format('CREATE TABLE %1$I._definition (one boolean PRIMARY KEY DEFAULT true CHECK (one), definition jsonb, keys jsonb, first_block bigint);
      INSERT INTO %1$I._definition DEFAULT VALUES;
      CREATE TABLE %1$I._cursors (generation int PRIMARY KEY, next_block bigint NOT NULL DEFAULT 0, last_hash text)', schema);
  END IF;
  PERFORM atomic.make_collation();
  BEGIN
    plan := atomic.ask_indexer(jsonb_build_object('Plan', jsonb_build_object('Schema', schema, 'Network', network, 'ABI', abi, 'Address', address, 'Factory', factory, 'Child', child,
      'FactoryABI', factory_abi, 'Blocks', blocks, 'Transactions', transactions, 'Old', old, 'Taken', ARRAY(
        SELECT relname FROM pg_class WHERE relnamespace = to_regnamespace(quote_ident(schema)) UNION SELECT typname FROM pg_type WHERE typnamespace = to_regnamespace(quote_ident(schema))))));
  EXCEPTION WHEN OTHERS THEN -- its context would repeat all these calls
    RAISE '%', SQLERRM USING ERRCODE = SQLSTATE;
  END;
  FOR notice IN SELECT jsonb_array_elements_text(plan->'notices') LOOP
    RAISE NOTICE '%', notice;
  END LOOP;
  SELECT min(relname) INTO hidden FROM pg_class WHERE relnamespace = to_regnamespace('public') AND to_regrole(quote_ident(schema)) IS NOT NULL
    AND (plan->'tables' ? relname OR old IS NULL AND (relname = 'rejects' OR relname = 'children' AND factory IS NOT NULL));
  IF hidden IS NOT NULL THEN
    RAISE 'the table %.% would hide public.% from the role %', schema, hidden, hidden, schema USING ERRCODE = '42P07',
      HINT = 'The default search_path begins with the schema that has the name of the role. Choose another name for the index.';
  ELSIF plan->'tables' <> '[]' THEN
    EXECUTE plan->>'script';
    EXECUTE format('UPDATE %I._definition SET definition = $1, keys = $2', schema) USING plan->'definition', plan->'keys';
  END IF;
  IF plan->'tables' <> '[]' AND old IS NOT NULL THEN
    PERFORM atomic.steer(name, 'change', plan->'keys', 0);
  END IF;
  RETURN QUERY SELECT format('%I.%I', schema, t) FROM jsonb_array_elements_text(plan->'tables') AS t;
END $$;

-- Users' objects may depend on the first function, so it cannot get an argument. The type varchar keeps a call without network unambiguous.
CREATE OR REPLACE FUNCTION chain.index(name text, abi text DEFAULT NULL, address text DEFAULT NULL, factory text DEFAULT NULL, child text DEFAULT NULL,
  factory_abi text DEFAULT NULL, blocks boolean DEFAULT false, transactions boolean DEFAULT false) RETURNS SETOF text
LANGUAGE sql BEGIN ATOMIC SELECT atomic.make_index(name, abi, address, factory, child, factory_abi, blocks, transactions, NULL); END;
CREATE OR REPLACE FUNCTION chain.index(name varchar, abi text DEFAULT NULL, address text DEFAULT NULL, factory text DEFAULT NULL, child text DEFAULT NULL,
  factory_abi text DEFAULT NULL, blocks boolean DEFAULT false, transactions boolean DEFAULT false, network text DEFAULT NULL) RETURNS SETOF text
LANGUAGE sql BEGIN ATOMIC SELECT atomic.make_index(name, abi, address, factory, child, factory_abi, blocks, transactions, network); END;

CREATE OR REPLACE FUNCTION chain.follow(name text, from_block bigint DEFAULT NULL) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE schema text := atomic.schema_of(name); first bigint; keys jsonb; next bigint;
BEGIN
  PERFORM atomic.own_index(name, session_user, true);
  EXECUTE format('SELECT first_block, keys, (SELECT min(next_block) FROM %1$I._cursors) FROM %1$I._definition FOR UPDATE', schema) INTO STRICT first, keys, next;
  PERFORM atomic.ask_indexer(jsonb_build_object('Network', atomic.network_of(keys), 'Follow', true));
  IF from_block < 0 THEN
    RAISE 'from_block must not be negative' USING ERRCODE = '22023';
  ELSIF from_block <> first THEN
    RAISE 'the index % begins at block % already', name, first USING ERRCODE = '55000', HINT = 'Leave from_block out to go on.';
  ELSIF first IS NULL THEN
    EXECUTE format('UPDATE %I._definition SET first_block = $1', schema) USING coalesce(from_block, 0);
  END IF;
  PERFORM atomic.steer(name, 'follow', keys, next);
END $$;

CREATE OR REPLACE FUNCTION chain.unfollow(name text) RETURNS void LANGUAGE sql RETURN atomic.steer(name, 'unfollow');

CREATE OR REPLACE FUNCTION chain.retry(name text) RETURNS void LANGUAGE sql RETURN atomic.steer(name, 'retry');

CREATE OR REPLACE FUNCTION chain.skip(name text) RETURNS void LANGUAGE sql RETURN atomic.steer(name, 'skip');

-- The console calls this function, perhaps for a superuser. The database's owner could replace the one in the schema chain.
CREATE OR REPLACE FUNCTION atomic.list_indexes() RETURNS TABLE (name text, owner text, state text, block bigint, head bigint, failed_block bigint, failed_log bigint, error text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT nspname, pg_get_userbyid(nspowner), CASE WHEN i.schema IS NULL THEN 'not followed' WHEN stopped THEN 'stopped' WHEN i.error IS NOT NULL THEN 'waiting' ELSE 'following' END,
    nullif(next_block - 1, -1), CASE WHEN atomic.network_of(keys) IS NULL THEN (SELECT atomic.ask_indexer('{"Head": true}')::bigint)
      ELSE (SELECT atomic.ask_indexer('{"Network": "parent", "Head": true}')::bigint) END,
    i.failed_block, i.failed_log, CASE WHEN pg_has_role(session_user, nspowner, 'MEMBER') THEN i.error END
  FROM pg_namespace n LEFT JOIN (atomic.followed() f JOIN atomic.indexes i USING (schema)) ON i.schema = n.oid
  WHERE has_schema_privilege(session_user, n.oid, 'USAGE')
    AND (i.schema IS NOT NULL OR (SELECT count(*) FROM pg_class WHERE relnamespace = n.oid AND relname IN ('_definition', '_cursors')) = 2) ORDER BY 1
$$;

CREATE OR REPLACE FUNCTION chain.indexes() RETURNS TABLE (name text, owner text, state text, block bigint, head bigint, failed_block bigint, failed_log bigint, error text)
LANGUAGE sql AS 'SELECT * FROM atomic.list_indexes()';

CREATE OR REPLACE FUNCTION chain.wait(tx text, name text DEFAULT NULL, timeout interval DEFAULT '30s') RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE deadline timestamptz := clock_timestamp() + coalesce(timeout, '30s'); schema text := CASE WHEN name IS NOT NULL THEN atomic.schema_of(name) END;
  network text := (SELECT a.network FROM atomic.awaited(schema) AS a LIMIT 1); place jsonb; late record; pause float := 0.001;
BEGIN
  IF current_setting('transaction_isolation') NOT IN ('read committed', 'read uncommitted') THEN
    RAISE 'chain.wait needs the isolation level READ COMMITTED, because the snapshot of this transaction cannot get new rows' USING ERRCODE = '25000';
  END IF;
  LOOP
    place := coalesce(place, atomic.ask_indexer(jsonb_build_object('Network', network, 'Locate', coalesce(tx, ''))));
    SELECT * INTO late FROM atomic.behind(schema, (place->>'block')::bigint, ARRAY(SELECT jsonb_array_elements_text(place->'keys'))) ORDER BY lacks IS TRUE DESC, stopped DESC LIMIT 1;
    IF NOT FOUND THEN
      RAISE 'no such index is followed in this database' USING ERRCODE = '55000', HINT = 'chain.indexes() shows the indexes.';
    ELSIF place IS NOT NULL AND NOT late.lacks THEN
      RETURN place->>'block';
    ELSIF late.lacks AND late.stopped THEN
      RAISE 'the index % has stopped, and lacks block %', late.name, place->>'block' USING ERRCODE = '55000', HINT = 'chain.indexes() shows the error.';
    ELSIF clock_timestamp() >= deadline THEN
      RAISE '%', CASE WHEN place IS NULL THEN format('no block has the transaction %s', tx) ELSE format('the index %s does not have block %s yet', late.name, place->>'block') END USING ERRCODE = '57014';
    END IF;
    PERFORM pg_sleep(pause);
    pause := least(pause * 1.25, 0.1);
  END LOOP;
END $$;
