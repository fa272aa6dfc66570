\set VERBOSITY verbose
BEGIN;
UPDATE invoices SET paid = true WHERE id = :id;
SELECT kv.put('/billing/last', :'id'), topics.publish('orders', :'id', 'paid');
SELECT zookeeper.create('/jobs/' || :'id', 'ship');
SELECT chain.send(:'signed');
COMMIT;
