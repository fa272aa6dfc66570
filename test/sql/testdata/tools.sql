CREATE TABLE customers (id serial PRIMARY KEY, name varchar(40) NOT NULL UNIQUE, active boolean, profile jsonb);
CREATE TABLE invoices (
  year int, number int, customer int NOT NULL REFERENCES customers ON DELETE CASCADE,
  amount numeric(10,2), items int DEFAULT 1, sent timestamptz, due date, PRIMARY KEY (year, number));
CREATE INDEX invoices_by_time ON invoices (sent DESC, customer);
CREATE VIEW large AS SELECT number, amount FROM invoices WHERE items > 1;
INSERT INTO customers (name, active, profile) VALUES ('Anna', true, '{"home": {"city": "Bern"}, "age": 31, "vip": true}'), ('Bert', false, NULL);
INSERT INTO invoices VALUES
  (2024, 1, 1, 9.25, 1, '2024-01-07 10:30:00+00', '2024-02-01'),
  (2024, 2, 1, 120.75, 3, '2024-01-31 23:59:59+00', '2024-03-01'),
  (2024, 3, 2, 35.75, 5, '2024-04-01 00:00:00+00', NULL);
