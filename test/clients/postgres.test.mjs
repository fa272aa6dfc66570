// The database postgres of `ledgerd dev`, with the clients of PostgreSQL that npm has.
//
// POSTGRES_URL  a PostgreSQL, instead of ledgerd. Every test must pass with it, too.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eq, gt, sql as raw, sum } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import { integer, numeric, pgTable, serial, text, timestamp } from 'drizzle-orm/pg-core'
import knexOf from 'knex'
import pg from 'pg'
import postgres from 'postgres'
import { freePorts, startNode } from './ledgerd.mjs'

let url, stop

before(async () => {
  url = process.env.POSTGRES_URL
  if (!url) {
    const address = `127.0.0.1:${await freePorts(1)}`
    url = `postgres://postgres@${address}/postgres`
    stop = (await startNode('--sql', address)).stop
  }
})

after(async () => stop?.())

test('node-postgres', async () => {
  const pool = new pg.Pool({ connectionString: url, max: 4 })
  try {
    await pool.query('DROP TABLE IF EXISTS items')
    await pool.query(`CREATE TABLE items (id serial PRIMARY KEY, name text NOT NULL, price numeric, tags text[],
      made timestamptz DEFAULT now(), data jsonb, raw bytea)`)
    const chair = { name: 'chair', price: '49.90', data: { legs: 4 }, raw: Buffer.from([0, 255]), tags: ['a', 'b c'] }
    const insert = 'INSERT INTO items (name, price, data, raw, tags) VALUES ($1, $2, $3, $4, $5) RETURNING id, made'
    const [{ id, made }] = (await pool.query(insert, Object.values(chair))).rows
    assert.equal(id, 1)
    assert.ok(made instanceof Date)
    assert.deepEqual((await pool.query('SELECT name, price, data, raw, tags FROM items WHERE id = $1', [1])).rows, [chair])
    await assert.rejects(pool.query('INSERT INTO items (id, name) VALUES (1, $1)', ['again']), { code: '23505' })
    const named = { name: 'by-id', text: 'SELECT name FROM items WHERE id = ANY($1)', values: [[1, 2]] }
    for (let i = 0; i < 2; i++) assert.deepEqual((await pool.query(named)).rows, [{ name: 'chair' }])

    const client = await pool.connect()
    await client.query('BEGIN')
    await client.query('UPDATE items SET name = $1', ['table'])
    await client.query('ROLLBACK')
    client.release()
    assert.equal((await pool.query('SELECT count(*) FROM items WHERE name = $1', ['chair'])).rows[0].count, '1')
  } finally {
    await pool.end()
  }
})

test('postgres.js', async () => {
  const sql = postgres(url, { onnotice: () => {} })
  const rows = [{ id: 1, name: 'a', price: 1.5, active: true }, { id: 2, name: null, price: 2, active: false }]
  try {
    await sql`DROP TABLE IF EXISTS things`
    await sql`CREATE TABLE things (id int PRIMARY KEY, name varchar(20), price float8, active boolean)`
    await sql`INSERT INTO things ${sql(rows)}`
    assert.deepEqual([...(await sql`SELECT * FROM things WHERE id IN ${sql([1, 2])} ORDER BY id`)], rows)
    const failing = sql.begin(async (sql) => {
      await sql`DELETE FROM things`
      throw new Error('no')
    })
    await assert.rejects(failing, /no/)
    assert.deepEqual([...(await sql`SELECT count(*)::int AS n FROM things`)], [{ n: 2 }])
    await sql.begin((sql) => sql`UPDATE things SET price = price + ${0.5} WHERE id = ${1}`)
    assert.equal((await sql`SELECT price FROM things WHERE id = 1`)[0].price, 2)
  } finally {
    await sql.end()
  }
})

test('knex', async () => {
  const knex = knexOf({ client: 'pg', connection: url })
  try {
    await knex.schema.dropTableIfExists('orders').dropTableIfExists('people')
    await knex.schema.createTable('people', (t) => {
      t.increments('id')
      t.string('name').notNullable().unique()
      t.integer('age').index()
      t.timestamps(true, true)
    })
    await knex.schema.createTable('orders', (t) => {
      t.increments()
      t.integer('person').references('id').inTable('people').onDelete('CASCADE')
      t.decimal('total', 12, 2)
    })
    assert.equal(await knex.schema.hasTable('people'), true)
    assert.equal(await knex.schema.hasColumn('people', 'age'), true)
    const [{ id }] = await knex('people').insert({ name: 'anna', age: 30 }).returning('id')
    await knex('orders').insert([{ person: id, total: 10 }, { person: id, total: 5.5 }])
    const joined = knex('people').join('orders', 'orders.person', 'people.id').where('age', '>', 20)
    const found = await joined.groupBy('people.name').select('people.name').sum({ total: 'orders.total' }).first()
    assert.deepEqual([found.name, Number(found.total)], ['anna', 15.5])
    await knex.transaction((trx) => trx('people').where({ id }).update({ age: 31 }))
    assert.equal((await knex('people').where({ id }).first()).age, 31)
    assert.equal(await knex('people').where({ id }).del(), 1)
    assert.equal((await knex('orders').count().first()).count, '0')
  } finally {
    await knex.destroy()
  }
})

test('drizzle', async () => {
  const pool = new pg.Pool({ connectionString: url })
  const db = drizzle(pool)
  const books = pgTable('books', {
    id: serial().primaryKey(),
    title: text().notNull(),
    pages: integer(),
    price: numeric({ precision: 10, scale: 2 }),
    added: timestamp({ withTimezone: true }).defaultNow(),
  })
  try {
    await db.execute(raw`DROP TABLE IF EXISTS books`)
    await db.execute(raw`CREATE TABLE books (id serial PRIMARY KEY, title text NOT NULL, pages integer,
      price numeric(10, 2), added timestamp with time zone DEFAULT now())`)
    const [first] = await db.insert(books).values({ title: 'SQL', pages: 300, price: '20.25' }).returning()
    assert.equal(first.id, 1)
    assert.ok(first.added instanceof Date)
    await db.insert(books).values([{ title: 'Go', pages: 400 }, { title: 'C', pages: 200 }])
    const long = db.select({ title: books.title }).from(books).where(gt(books.pages, 250)).orderBy(books.title)
    assert.deepEqual(await long, [{ title: 'Go' }, { title: 'SQL' }])
    await db.transaction((tx) => tx.update(books).set({ pages: 301 }).where(eq(books.id, 1)))
    assert.deepEqual(await db.select({ all: sum(books.pages) }).from(books), [{ all: '901' }])
    const again = db.insert(books).values({ id: 1, title: 'SQL', pages: 1 })
    await again.onConflictDoUpdate({ target: books.id, set: { pages: 2 } })
    assert.equal((await db.select().from(books).where(eq(books.id, 1)))[0].pages, 2)
  } finally {
    await pool.end()
  }
})
