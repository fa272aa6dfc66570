-- The two procedures that every database has (ADR 046). They are in pg_catalog, which dumps and frameworks
-- leave out. They run DDL as a superuser in a user's session, so they fix each setting that could change
-- its meaning. optin.go fills in the names in double braces.
CREATE OR REPLACE PROCEDURE pg_catalog.ledgerd_install(schemas jsonb DEFAULT '{}') {{definer}} AS $$
DECLARE question jsonb; script text;
BEGIN
  {{permit}};
  {{lock}} IN SHARE UPDATE EXCLUSIVE MODE;
  SELECT jsonb_build_object('Schemas', schemas, 'Inventory', jsonb_agg(ARRAY[kind, a, b, left(yes::text, 1)])) INTO question FROM ({{inventory}}) AS i(kind, a, b, yes);
  CREATE FUNCTION pg_catalog.ledgerd_ask(text, text) RETURNS SETOF record LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_record'; -- as in atomic.ask
  SELECT answer #>> '{}' INTO STRICT script FROM ledgerd_ask('service=ledgerd port=4 application_name=' || gen_random_uuid()::text, question::text) AS t(answer jsonb);
  DROP FUNCTION pg_catalog.ledgerd_ask;
  EXECUTE script;
END $$;

CREATE OR REPLACE PROCEDURE pg_catalog.ledgerd_uninstall() {{definer}} AS $$
DECLARE ours regnamespace[]; one regnamespace; step record;
BEGIN
  {{permit}};
  {{lock}} IN EXCLUSIVE MODE;
  ours := ARRAY(SELECT objid FROM ({{members}}) AS m WHERE classid = 'pg_namespace'::regclass);
  IF EXISTS ({{outbox}}) THEN
    LOCK atomic.outbox;
    IF EXISTS (TABLE atomic.outbox) THEN
      RAISE 'the outbox has messages that are not published yet' USING ERRCODE = '55006';
    ELSIF to_regproc('atomic.followed') IS NOT NULL THEN
      IF EXISTS (SELECT FROM atomic.followed()) THEN
        RAISE 'the writer fills an index of this database; call chain.unfollow first' USING ERRCODE = '55006';
      END IF;
    END IF;
  END IF;
  FOR step IN SELECT type, string_agg(format('ALTER EXTENSION plpgsql DROP %s %s;', kind, identity), '') AS release,
      format('DROP %s IF EXISTS %s RESTRICT', kind, string_agg(identity, ', ')) AS remove
    FROM ({{members}}) AS m, pg_identify_object(classid, objid, 0), replace(type, '-', ' ') AS kind,
      array_position('{event trigger, view, foreign table, server, foreign-data wrapper, sequence, table, function}', type) AS place
    WHERE place > 0 AND (to_regnamespace(schema) = ANY (ours) OR schema IS NULL AND name = 'ledgerd') GROUP BY place, type, kind ORDER BY place
  LOOP
    EXECUTE step.release;
    CONTINUE WHEN step.type = 'sequence'; -- it goes with its table
    IF step.type = 'server' THEN
      DROP USER MAPPING FOR CURRENT_USER SERVER ledgerd;
    END IF;
    EXECUTE step.remove;
  END LOOP;
  FOREACH one IN ARRAY ours LOOP
    DELETE FROM pg_depend WHERE classid = 'pg_namespace'::regclass AND objid = one AND deptype = 'i'; -- see share.sql
    IF NOT FOUND THEN
      EXECUTE format('ALTER EXTENSION plpgsql DROP SCHEMA %s; ALTER SCHEMA %1$s OWNER TO pg_database_owner', one);
    END IF;
    IF NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = one AND deptype = 'n') THEN
      EXECUTE format('DROP SCHEMA %s RESTRICT', one);
    END IF;
  END LOOP;
END $$;
