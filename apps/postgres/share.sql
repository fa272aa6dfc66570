-- A schema of the node becomes shared when a user puts an object into it. pg_dump must then write CREATE SCHEMA,
-- with an owner that every server has, so the schema leaves the extension. An internal dependency takes the place of
-- the membership. Without it, DROP SCHEMA ... CASCADE would reach our views, and drop plpgsql with all its functions.
CREATE FUNCTION ledgerd.share() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE tie record; before text := current_setting('session_replication_role');
BEGIN
  FOR tie IN SELECT m.*, nspname FROM ({{members}}) AS m JOIN pg_namespace n ON (n.tableoid, n.oid) = (classid, objid)
    WHERE deptype = 'e' AND nspname NOT IN ('ledgerd', 'atomic') AND EXISTS (
      SELECT FROM pg_depend o WHERE (o.refclassid, o.refobjid) = (m.classid, m.objid) AND NOT EXISTS (
        SELECT FROM pg_depend WHERE (classid, objid, deptype) = (o.classid, o.objid, 'e') AND refobjid = m.refobjid OFFSET 0) OFFSET 0)
  LOOP BEGIN
    SET LOCAL session_replication_role = replica; -- no event triggers; a clause of the function would discard all plans at each call
    EXECUTE format('ALTER EXTENSION plpgsql DROP SCHEMA %I; ALTER SCHEMA %1$I OWNER TO pg_database_owner', tie.nspname);
    INSERT INTO pg_depend VALUES (tie.classid, tie.objid, 0, tie.refclassid, tie.refobjid, 0, 'i');
    PERFORM set_config('session_replication_role', before, true);
  EXCEPTION WHEN object_not_in_prerequisite_state THEN -- another transaction has shared it
  END; END LOOP;
END $$;
CREATE FUNCTION ledgerd.after_ddl() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM ledgerd.share(); END $$;
CREATE EVENT TRIGGER ledgerd ON ddl_command_end EXECUTE FUNCTION ledgerd.after_ddl();
ALTER EXTENSION plpgsql ADD FUNCTION ledgerd.share; ALTER EXTENSION plpgsql ADD FUNCTION ledgerd.after_ddl; ALTER EXTENSION plpgsql ADD EVENT TRIGGER ledgerd;
SELECT ledgerd.share();
