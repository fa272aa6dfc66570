// TypeORM: `synchronize`, which compares the entities with the catalogue, and the steps of its guide.

import { DataSource, EntitySchema } from 'typeorm'

const id = { primary: true, type: 'int', generated: true }
const Category = new EntitySchema({ name: 'Category', columns: { id, name: { type: 'varchar', unique: true } } })
const Post = new EntitySchema({
  name: 'Post',
  columns: {
    id,
    title: { type: 'varchar', length: 100 },
    state: { type: 'enum', enum: ['draft', 'published'], default: 'draft' },
    created: { type: 'timestamptz', createDate: true },
  },
  relations: { categories: { target: 'Category', type: 'many-to-many', joinTable: true, cascade: ['insert'] } },
})
const source = await new DataSource({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Category, Post] }).initialize()

async function migrate() {
  const { upQueries } = await source.driver.createSchemaBuilder().log()
  await source.synchronize()
  console.log(`applied ${upQueries.length}`)
}

async function tutorial() {
  const posts = source.getRepository(Post)
  const first = await posts.save({ title: 'Control flow', categories: [{ name: 'TypeScript' }, { name: 'Programming' }] })
  await posts.remove(await posts.save({ title: 'A mistake', categories: [first.categories[0]] }))
  await posts.update(first.id, { state: 'published' })
  const [found, count] = await posts.findAndCount({ relations: { categories: true }, take: 10 })
  console.log(count, found[0].title, found[0].state, found[0].categories.map((c) => c.name).sort().join())
}

await { migrate, tutorial }[process.argv[2]]()
await source.destroy()
