-- A database with many kinds of objects, for pg_dump.

CREATE EXTENSION citext;
CREATE SCHEMA archive;
CREATE TYPE state AS ENUM ('open', 'paid');
CREATE DOMAIN price AS numeric(10, 2) CHECK (VALUE >= 0);

CREATE TABLE customers (
  id    int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  email citext NOT NULL UNIQUE,
  tags  text[] NOT NULL DEFAULT '{}',
  photo oid
);
COMMENT ON TABLE customers IS 'Who has ordered';
ALTER TABLE customers ENABLE ROW LEVEL SECURITY;
CREATE POLICY visible ON customers USING (NOT 'hidden' = ANY (tags));

CREATE TABLE orders (
  id       bigserial,
  customer int NOT NULL REFERENCES customers ON DELETE CASCADE,
  day      date NOT NULL,
  state    state NOT NULL DEFAULT 'open',
  net      price NOT NULL,
  gross    numeric GENERATED ALWAYS AS (net * 1.2) STORED,
  details  jsonb,
  PRIMARY KEY (id, day)
) PARTITION BY RANGE (day);
CREATE TABLE archive.orders PARTITION OF orders FOR VALUES FROM (MINVALUE) TO ('2026-01-01');
CREATE TABLE recent_orders PARTITION OF orders DEFAULT;
CREATE INDEX ON orders USING gin (details);

CREATE FUNCTION pay_free_orders() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NEW.net = 0 THEN NEW.state := 'paid'; END IF;
  RETURN NEW;
END $$;
CREATE TRIGGER pay_free_orders BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION pay_free_orders();

INSERT INTO customers (email, tags, photo) VALUES
  ('Anna@example.org', ARRAY['größe', E'tab\t', NULL], lo_from_bytea(0, '\x00ff')), ('bert@example.org', '{hidden}', NULL);
INSERT INTO orders (customer, day, net, details)
  SELECT 1 + n % 2, date '2025-12-01' + n % 60, n % 7 * 1.5, jsonb_build_object('n', n, 'note', E'line\n\\.') FROM generate_series(1, 1000) n;

CREATE VIEW unpaid AS SELECT customer, sum(gross) FROM orders WHERE state = 'open' GROUP BY customer;
CREATE MATERIALIZED VIEW days AS SELECT day, count(*) FROM orders GROUP BY day;
GRANT SELECT ON unpaid TO PUBLIC;
