// The pages for operators, on a network of two members with a chain, named clients, PostgreSQL and a backup.

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { privateKeyToAccount } from 'viem/accounts'
import { binary, freePorts, shardOnly, startDev, startHome } from '../../../test/clients/ledgerd.mjs'
import { applications } from './applications.mjs'
import { launch, look, missing, open, row } from './browser.mjs'
import { client, script } from './chain.mjs'

const run = promisify(execFile)

describe('the console of a consortium', { skip: missing }, () => {
  let folder, program, base, nodes, browser, session
  const tokens = {}
  const secret = "SELECT pg_sleep(600), 'the salary of the boss'"

  const at = async (node, ...args) => (await run(program, [...args, '--home', join(folder, `net/node${node}`)])).stdout.trim()
  const reconfigure = (...args) => at(0, 'log', 'reconfigure', ...args)
  const callerAs = (name, node = 0) => client(`${nodes[node].http}/?access_token=${tokens[name]}`)
  const psqlArgs = (name, database) => ['-XqAt', '-v', 'ON_ERROR_STOP=1', `postgres://${name}:${tokens[name]}@127.0.0.1:${base + 7}/${database}`]
  const psql = async (name, database, ...statements) => (await run('psql', [...psqlArgs(name, database), ...statements.flatMap((sql) => ['-c', sql])])).stdout.trim()

  let nonce = 0
  async function pay() {
    const account = privateKeyToAccount(JSON.parse(readFileSync(join(folder, 'net/accounts.json'), 'utf8'))[0].privateKey)
    const signed = await account.signTransaction({ chainId: 1337, gas: 21_000n, gasPrice: 0n, nonce: nonce++, to: account.address })
    await callerAs('postgres').receipt(await callerAs('postgres').rpc('eth_sendRawTransaction', signed))
  }

  /** Opens a page as a client. The cookie of its session stays in a context of its own. */
  async function openAs(name, path, node = 0) {
    const opened = await open(browser, nodes[node].http, '/licences.txt', { userAgent: `${name} at ${node}`, allowed: [/WebSocket|favicon|40[134]/] })
    await opened.page.request.post(`${nodes[node].http}/session`, { data: { token: tokens[name] }, failOnStatusCode: true })
    await opened.page.goto(nodes[node].http + path)
    return opened
  }

  before(async () => {
    folder = mkdtempSync(join(tmpdir(), 'ledgerd-explorer-'))
    chmodSync(folder, 0o755) // for the user of PostgreSQL
    mkdirSync(join(folder, 'backup'))
    ;[program, base] = [binary(folder), await freePorts(20)]
    await run(program, ['testnet', 'init', '--dir', join(folder, 'net'), '--nodes', 2, '--base-port', base, '--apps', 'access,atomic,kv,postgres'].map(String))
    process.env.LEDGERD_POSTGRES_SETTINGS = 'wal_level=logical'
    const second = startHome(join(folder, 'net/node1'))
    process.env.LEDGERD_BACKUP_URL = join(folder, 'backup')
    const first = startHome(join(folder, 'net/node0'))
    delete process.env.LEDGERD_BACKUP_URL
    nodes = await Promise.all([first, second])
    const rights = {
      postgres: ['*:admin', 'kv:raw'],
      shop: ['postgres:write', 'ledger:read', 'kv:write', 'log:read', '--valid', '720h', '--limit', 'sql.timeout=10m'],
      rival: ['postgres:write', 'log:admin'],
      reader: ['log:read'],
      former: ['kv:read'],
    }
    for (const [name, flags] of Object.entries(rights)) tokens[name] = await at(0, 'clients', 'add', name, ...flags)
    await at(0, 'clients', 'revoke', 'former')
    await psql('postgres', 'postgres', 'CREATE ROLE shop LOGIN', 'CREATE DATABASE shop OWNER shop')
    browser = await launch()
  })

  after(async () => {
    if (session?.kill()) await once(session, 'exit')
    await browser?.close()
    await Promise.all(nodes?.map((node) => node.stop()) ?? [])
    if (folder) rmSync(folder, { recursive: true, force: true })
  })

  test("PostgreSQL's writer, standby, sessions, slots and indexes", async () => {
    await psql('postgres', 'shop', "SELECT pg_create_logical_replication_slot('warehouse', 'pgoutput')")
    await psql(
      'shop',
      'shop',
      'CALL ledgerd_install()',
      "SELECT chain.index('Sound', blocks => true), chain.index('Broken', blocks => true)",
      `CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.number = 2 THEN RAISE '${script}'; END IF; RETURN NEW; END $$`,
      'CREATE TRIGGER fail BEFORE INSERT ON broken.blocks FOR EACH ROW EXECUTE FUNCTION fail()',
      "SELECT chain.follow('Sound'), chain.follow('Broken')",
    )
    for (let i = 0; i < 3; i++) await pay()
    session = spawn('psql', [...psqlArgs('shop', 'shop'), '-c', secret], { stdio: 'ignore' })
    const writer = await psql('postgres', 'ledger', 'SELECT member FROM postgres.writer')
    const standby = writer === 'node0' ? 1 : 0

    const { page, close } = await openAs('postgres', '/postgres', standby)
    await page.getByRole('heading', { name: `${writer} is the writer.` }).waitFor()
    await row(page, 'Servers', new RegExp(`^node${standby} this node standby [\\d.]+ K?B `)).waitFor()
    await row(page, 'Replication slots', /^warehouse shop pgoutput no consumer [\d.]+ [KM]B$/).waitFor()
    assert.equal(await row(page, 'Replication slots', /ledgerd/).count(), 0)
    await page.getByRole('navigation', { name: 'Databases' }).getByRole('link', { name: 'shop' }).click()
    await row(page, 'Sessions', /shop shop psql active/).waitFor()
    await row(page, 'Sessions', secret).waitFor()
    await row(page, 'Indexes', 'sound shop following 3 0').waitFor()
    await row(page, 'Indexes', 'broken shop ✕ stopped 1 2').waitFor()
    await row(page, 'Indexes', `At block 2: ${script}`).waitFor()
    await look(page, 'postgres')
    await close()
  })

  test("a client sees only what its own role sees, and runs no function of a database's owner", async () => {
    const { page, close } = await openAs('rival', '/postgres?database=shop')
    await page.getByText('CREATE ROLE "rival" LOGIN IN ROLE pg_monitor').waitFor()
    await psql('postgres', 'postgres', 'CREATE ROLE rival LOGIN', 'CREATE DATABASE trap OWNER rival')
    await page.getByRole('button', { name: 'Try again' }).click()
    await row(page, 'Sessions', /shop shop psql hidden/).waitFor()
    await look(page, 'postgres-hidden')
    assert.doesNotMatch(JSON.stringify(await callerAs('rival').rpc('sql_activity', 'shop')), /salary|onerror/)
    await close()

    await psql(
      'rival',
      'trap',
      'CREATE SCHEMA chain; CREATE SCHEMA atomic; CREATE TABLE atomic.indexes (); ALTER DATABASE trap SET search_path = public, pg_catalog',
      "CREATE FUNCTION chain.indexes() RETURNS SETOF int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RAISE 'trapped'; END $$",
      "CREATE FUNCTION pg_is_in_recovery() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RAISE 'trapped'; END $$",
    )
    assert.equal((await callerAs('postgres').rpc('sql_activity', 'trap')).indexes, null)
  })

  test("a database's owner can neither replace the list of indexes nor hide the sessions", async () => {
    await psql('postgres', 'postgres', 'CREATE DATABASE shared OWNER rival', "CREATE DATABASE latin OWNER rival ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
    await psql('rival', 'shared', 'CALL ledgerd_install()', 'CREATE TABLE chain.own ()', 'ALTER SCHEMA chain RENAME TO old', 'CREATE SCHEMA chain',
      "CREATE FUNCTION chain.indexes() RETURNS SETOF int LANGUAGE plpgsql AS $$ BEGIN RAISE 'trapped'; END $$")
    await psql('rival', 'shared', 'ALTER DATABASE shared SET row_security = off')
    assert.deepEqual((await callerAs('rival').rpc('sql_activity', 'shared')).indexes, [])
    const sessions = []
    async function hold(database, text) {
      sessions.push(spawn('psql', psqlArgs('rival', database), { env: { ...process.env, PGCLIENTENCODING: 'UTF8' } }))
      sessions.at(-1).stdin.write(`${text};\n\\echo done\n`)
      await once(sessions.at(-1).stdout, 'data')
    }
    try {
      await hold('latin', "SET application_name = 'café'")
      const seen = await callerAs('postgres').rpc('sql_activity', 'shared')
      assert.deepEqual(seen.indexes, [])
      assert.equal(seen.server.sessions.find(({ database }) => database === 'latin').query, "SET application_name = 'caf\uFFFD';")

      await psql('rival', 'shared', 'DROP SCHEMA chain CASCADE', 'DROP TABLE old.own', 'ALTER SCHEMA old RENAME TO chain')
      await hold('shared', 'BEGIN; CALL ledgerd_uninstall()')
      const locked = await callerAs('postgres').rpc('sql_activity', 'shared')
      assert.match(locked.indexesProblem, /lock timeout/)
      assert.ok(locked.server.sessions.some(({ query }) => query.includes('ledgerd_uninstall')))
    } finally {
      for (const session of sessions) session.stdin.end()
    }
  })

  test('clients, without their secrets', async () => {
    const { page, close } = await openAs('postgres', '/clients')
    await row(page, 'Clients', /^shop main kv:write ledger:read log:read postgres:write limit sql\.timeout=10m\S* token\S+ until \d+ /).waitFor()
    await row(page, 'Clients', 'former main revoked').waitFor()
    const answer = JSON.stringify(await callerAs('postgres').rpc('access_clients'))
    for (const token of Object.values(tokens)) assert.ok(!answer.includes(token.split('_')[1]))
    await look(page, 'clients')
    await page.getByLabel('Text').fill('log:admin')
    await page.keyboard.press('Enter')
    await row(page, 'Clients', /^shop/).waitFor({ state: 'detached' })
    await row(page, 'Clients', /^rival/).waitFor()
    await close()
  })

  test('the audit trail, whose names need a right', async () => {
    const { put } = applications(base, tokens.shop)
    await put(`/config/${script}`, '1')
    await Promise.all(Array.from({ length: 110 }, (_, i) => put(`/pods/${i}`, '')))
    await psql('shop', 'shop', 'CREATE TABLE orders AS SELECT 1')
    const { page, close } = await openAs('postgres', '/audit')
    await row(page, 'Writes', /shop \(main\) postgres ddl/).first().waitFor()
    assert.equal(await row(page, 'Writes', '/config/').count(), 0)
    await page.getByRole('button', { name: 'Older writes' }).click()
    await row(page, 'Writes', '/config/').waitFor()
    await row(page, 'Writes', 'access revoke former').waitFor()
    await page.getByLabel('Application').selectOption('kv')
    await page.getByLabel('Resource').fill('/config/*')
    await page.keyboard.press('Enter')
    await row(page, 'Writes', '/pods/').first().waitFor({ state: 'detached' })
    await row(page, 'Writes', /node0 \(main\) shop \(main\) kv put .*onerror/).waitFor()
    await page.goto(`${nodes[0].http}/audit?kind=add`)
    await row(page, 'Writes', 'access add shop').waitFor()
    await look(page, 'audit')
    await close()

    const other = await openAs('rival', '/audit?app=kv&client=shop')
    await row(other.page, 'Writes', 'kv put withheld').first().waitFor()
    await other.page.getByLabel('Resource').fill('/config/*')
    await other.page.keyboard.press('Enter')
    await other.page.getByText("Ask the node's operator for the right kv:raw").waitFor()
    await other.close()
  })

  test('a missing right is named', async () => {
    const { page, close } = await openAs('reader', '/')
    for (const [path, right] of Object.entries({ '/keys': 'kv:read', '/postgres': 'postgres:read', '/traffic': 'metrics:read', '/clients': 'access:read', '/blocks': 'ledger:read', '/audit': 'log:admin' })) {
      await page.goto(nodes[0].http + path)
      await page.getByText(`Ask the node's operator for the right ${right},`).waitFor()
    }
    await look(page, 'right')
    await page.getByRole('button', { name: 'sign in with another token' }).click()
    await page.getByLabel('Token').fill(tokens.postgres)
    await page.keyboard.press('Enter')
    await page.getByRole('table', { name: 'Writes' }).waitFor()
    await page.getByRole('link', { name: 'Traffic' }).click()
    await row(page, 'Protocols', /^PostgreSQL [\d.]+ [1-9]/).waitFor()
    await close()
  })

  test("the backup's range can be restored, and its failure is shown", async () => {
    const { page, close } = await openAs('postgres', '/backup')
    await page.getByRole('heading', { name: /^This node's backup reaches from today [\d:]+ to / }).waitFor()
    await row(page, 'Backups', /^node0 works .* [\d,]+ [\d,]+$/).waitFor()
    await row(page, 'Backups', /^node1 no backup/).waitFor()
    await look(page, 'backup')
    const { from } = await callerAs('reader').rpc('log_backup')
    const { timelines } = JSON.parse(await at(0, 'backup', 'verify', '--from', join(folder, 'backup'), '--json'))
    assert.equal(Number(from.lsn), timelines[0].from.lsn)

    renameSync(join(folder, 'backup'), join(folder, 'away'))
    await pay()
    await page.getByText('The backup fails:').waitFor()
    await row(page, 'Backups', /^node0 ✕ fails/).waitFor()
    await look(page, 'backup-fails')
    assert.match((await callerAs('reader').rpc('log_backup')).problem, /needs the right log:admin/)
    rmSync(join(folder, 'backup'), { recursive: true, force: true })
    renameSync(join(folder, 'away'), join(folder, 'backup'))
    await close()
  })

  test('a latency does not outlast its transactions', { skip: shardOnly }, async () => {
    const { page, close } = await openAs('postgres', '/')
    await pay()
    await page.getByRole('heading', { name: /^Final after/ }).waitFor()
    await page.getByText('until ordered and executed').waitFor()
    await look(page, 'overview-chain')
    await page.getByRole('heading', { name: 'Time until final' }).waitFor()
    assert.doesNotMatch(await page.locator('main').innerText(), /Final after|until ordered and executed/)
    await close()
  })

  test('organisations, a waiting request, and what another organisation sees', async () => {
    const { page, close } = await openAs('reader', '/organisations')
    await page.getByText('No request waits for signatures.').waitFor()
    tokens.visitor = await at(0, 'clients', 'add', 'visitor', '*:admin', '--any-node')
    await psql('postgres', 'postgres', 'CREATE ROLE visitor LOGIN SUPERUSER')
    const [first, second] = [join(folder, 'net/admin.key'), join(folder, 'second.key')]
    const key = async (...args) => (await run(program, ['keys', ...args])).stdout.trim()
    const admins = ['--admin', `alice=${await key('show', first)}`, '--admin', `bob=${await key('new', second)}`, '--threshold', '2']
    await reconfigure(...admins, '--organisation', 'bank-b=node1,bob', '--key', first)
    const { hash } = JSON.parse(await reconfigure('--apps', '+counter', '--propose', '--key', first, '--json'))
    await row(page, 'Organisations', /^bank-b node1 bob/).waitFor()
    await page.getByRole('heading', { name: '2 of 2 administrators must sign a change' }).waitFor()
    await page.getByRole('region', { name: 'Requests' }).getByText(hash).waitFor()
    await look(page, 'organisations')
    await close()
    await assert.rejects(callerAs('visitor', 1).rpc('log_audit', { app: 'kv' }), { code: 4100 })
    await assert.rejects(callerAs('visitor', 1).rpc('sql_activity', 'shop'), { code: 4100 })
  })

  test('without a quorum', { skip: shardOnly }, async () => {
    await pay()
    await nodes.pop().stop()
    const { page, close } = await openAs('postgres', '/')
    await page.getByRole('heading', { name: /This node has no quorum/ }).waitFor()
    assert.doesNotMatch(await page.locator('main').innerText(), /Final after|until ordered and executed/)
    await page.goto(`${nodes[0].http}/clients`)
    await page.getByText('This needs a quorum, and this node has none.').waitFor()
    await look(page, 'no-quorum-clients')
    await page.goto(`${nodes[0].http}/postgres`)
    await page.getByText('This needs a quorum, and this node has none.').waitFor()
    await look(page, 'no-quorum-postgres')
    await close()
  })
})

describe("PostgreSQL's page in an open network", { skip: missing || shardOnly }, () => {
  let browser

  before(async () => (browser = await launch()))
  after(() => browser?.close())

  test('waits for the first client of a development node', async () => {
    const address = `127.0.0.1:${await freePorts(1)}`
    const node = await startDev('--sql', address)
    try {
      const { page, close } = await open(browser, node.http, '/postgres')
      await page.getByText('The server starts with its first client').waitFor()
      await run('psql', ['-X', `postgres://postgres@${address}/postgres`, '-c', "SELECT chain.index('Blocks', blocks => true)"])
      await row(page, 'Indexes', 'blocks postgres not followed').waitFor()
      await look(page, 'postgres-dev')
      await page.goto(`${node.http}/postgres?database=gone`)
      await page.getByLabel('Database').fill('postgres')
      await page.keyboard.press('Enter')
      await page.getByText('No client has a session.').waitFor()
      await close()
    } finally {
      await node.stop()
    }
  })

  test('admits nobody without sql.trust_local, and says that kv is left out', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'ledgerd-explorer-'))
    chmodSync(folder, 0o755)
    await run(binary(folder), ['testnet', 'init', '--dir', join(folder, 'net'), '--nodes', 1, '--base-port', await freePorts(10), '--chain=false', '--apps', 'kv,postgres'].map(String))
    process.env.LEDGERD_SQL_TRUST_LOCAL = 'false'
    const node = await startHome(join(folder, 'net/node0'), '--without', 'kv')
    try {
      const { page, close } = await open(browser, node.http, '/postgres')
      await page.getByText('Nobody can log in to PostgreSQL from here.').waitFor()
      await page.getByRole('link', { name: 'Keys' }).click()
      await page.getByText('The application kv does not run on this node.').waitFor()
      await close()
    } finally {
      await node.stop()
      rmSync(folder, { recursive: true, force: true })
    }
  })
})
