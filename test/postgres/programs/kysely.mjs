// Kysely: a migration, which takes an advisory lock, and the queries of "Getting started".

import { Kysely, PostgresDialect, sql } from 'kysely'
import { jsonArrayFrom } from 'kysely/helpers/postgres'
import { Migrator } from 'kysely/migration'
import pg from 'pg'

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL })
const db = new Kysely({ dialect: new PostgresDialect({ pool }) })

async function up({ schema }) {
  await schema.createTable('person')
    .addColumn('id', 'serial', (c) => c.primaryKey())
    .addColumn('first_name', 'varchar', (c) => c.notNull())
    .addColumn('metadata', 'jsonb')
    .addColumn('created_at', 'timestamp', (c) => c.defaultTo(sql`now()`).notNull())
    .execute()
  await schema.createTable('pet')
    .addColumn('id', 'serial', (c) => c.primaryKey())
    .addColumn('name', 'varchar', (c) => c.notNull().unique())
    .addColumn('owner_id', 'integer', (c) => c.references('person.id').onDelete('cascade').notNull())
    .execute()
  await schema.createIndex('pet_owner_id_index').on('pet').column('owner_id').execute()
}

async function migrate() {
  const provider = { getMigrations: async () => ({ '1_people': { up } }) }
  const { error, results } = await new Migrator({ db, provider }).migrateToLatest()
  if (error) throw error
  console.log(`applied ${results.length}`)
}

async function tutorial() {
  for (const [first_name, pet] of [['Jennifer', 'Catto'], ['Arnold', 'Doggo']]) {
    await db.transaction().execute(async (tx) => {
      const { id } = await tx.insertInto('person').values({ first_name, metadata: { plan: 'free' } }).returning('id').executeTakeFirstOrThrow()
      await tx.insertInto('pet').values({ name: pet, owner_id: id }).execute()
    })
  }
  await db.updateTable('person').set({ metadata: { plan: 'premium' } }).where('first_name', '=', 'Jennifer').execute()
  await db.deleteFrom('person').where('first_name', '=', 'Arnold').execute()
  const pets = (eb) => jsonArrayFrom(eb.selectFrom('pet').select('name').whereRef('owner_id', '=', 'person.id')).as('pets')
  console.log(JSON.stringify(await db.selectFrom('person').select(['first_name', 'metadata', pets]).execute()))
}

await { migrate, tutorial }[process.argv[2]]()
await db.destroy()
