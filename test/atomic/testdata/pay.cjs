// Pays an invoice with node-postgres. Arguments: URL, invoice, signed transaction.

const { Client } = require('pg')

async function pay(url, invoice, signed) {
  const c = new Client(url)
  await c.connect()
  await c.query('BEGIN')
  await c.query('UPDATE invoices SET paid = true WHERE id = $1', [invoice])
  await c.query("SELECT kv.put('/billing/last', $1), topics.publish('orders', $1, 'paid')", [invoice])
  await c.query("SELECT zookeeper.create($1, 'ship')", [`/jobs/${invoice}`])
  await c.query('SELECT chain.send($1)', [signed])
  await c.query('COMMIT')
  await c.end()
}

pay(...process.argv.slice(2)).catch((e) => {
  console.error(`${e.code}: ${e.message}`)
  process.exit(1)
})
