// pg-boss: the installation of its schema, and a queue whose workers use SKIP LOCKED.

import { PgBoss } from 'pg-boss'

const boss = new PgBoss(process.env.DATABASE_URL)
boss.on('error', (error) => {
  throw error
})
await boss.start() // installs or migrates the schema

async function migrate() {
  console.log(`queues ${(await boss.getQueues()).filter((q) => q.name === 'mail').length}`)
  await boss.createQueue('mail')
}

async function tutorial() {
  const jobs = 20
  for (let n = 1; n <= jobs; n++) await boss.send('mail', { n })
  const done = []
  await new Promise((resolve) => {
    const work = async (batch) => done.push(...batch.map((job) => job.data.n)) >= jobs && resolve()
    for (let worker = 0; worker < 4; worker++) boss.work('mail', { batchSize: 5 }, work)
  })
  console.log(`jobs ${done.length}, distinct ${new Set(done).size}`)
}

await { migrate, tutorial }[process.argv[2]]()
await boss.stop()
