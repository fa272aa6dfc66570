// A ledgerd for the tests: built from the tree, started on a free port, ended with SIGTERM.
//
// LEDGERD_BIN  a binary that is already built (make clients sets it, so that the test files, which
//              node runs in processes of their own, build once)
// LEDGERD_URL  a node that is already running, instead of one of our own; it must be fresh, have
//              chain id 1337 and a base fee of 0, and fund the accounts of the test mnemonic

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'

/** The option skip of a test that the gate leaves to the shard `clients` (docs/testing.md). */
export const shardOnly = !process.env.LEDGERD_SCALE && 'runs in .ci/shard clients'

// The runner ends a test file that takes too long with SIGTERM, which skips the handlers of 'exit'. The
// nodes would survive with the file's standard error, and the runner would wait for them forever.
process.once('SIGTERM', () => process.exit(143))

/** Resolves like promise, but fails after ms, saying what was waited for. */
export async function within(ms, what, promise) {
  let timer
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not within ${ms} ms: ${what}`)), ms)
  })
  try {
    return await Promise.race([promise, late])
  } finally {
    clearTimeout(timer)
  }
}

/** One JSON-RPC body (a request or a batch), past every library; returns the parsed answer. */
export async function post(url, body) {
  const response = await fetch(url, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: typeof body === 'string' ? body : JSON.stringify(body),
  })
  const text = await response.text()
  return text === '' ? undefined : JSON.parse(text)
}

/**
 * Starts a development node with free gas, as on a consortium's network, and returns
 * {http, ws, stop}. stop ends it with SIGTERM and demands that it ends by itself, with status 0.
 */
export async function startNode(...args) {
  if (process.env.LEDGERD_URL) {
    const http = process.env.LEDGERD_URL
    return { http, ws: http.replace(/^http/, 'ws'), stop: async () => {} }
  }
  return startDev('--base-fee', '0', ...args)
}

/** Starts `ledgerd dev` on a free port, with no other flags than these. Returns {http, ws, stop}. */
export async function startDev(...args) {
  const { ready, stop } = await start(['dev', '--http', '127.0.0.1:0', ...args], 1)
  return { ...ready[0], stop }
}

/**
 * Starts a network of four members on this machine, in which everybody may send. Returns the
 * {http, ws} of each node, the funded accounts, the folder with admin.key, and stop.
 */
export async function startNetwork(...args) {
  const nodes = 4
  const base = await freePorts(10 * nodes)
  const network = await start(['testnet', 'up', '--nodes', nodes, '--base-port', base, '--permissioned=false', ...args].map(String), nodes)
  const file = network.lines.find((line) => line.startsWith('accounts ')).slice('accounts '.length)
  return { nodes: network.ready, accounts: JSON.parse(readFileSync(file, 'utf8')), folder: dirname(file), stop: network.stop }
}

/** Starts the node of a home, and returns {http, ws, stop}. */
export async function startHome(home, ...args) {
  const { ready, stop } = await start(['start', '--home', home, ...args], 1)
  return { ...ready[0], stop }
}

/** Returns the first of n consecutive ports that are all free now. */
export async function freePorts(n) {
  for (;;) {
    const first = 20_000 + Math.floor(Math.random() * 10_000)
    const servers = Array.from({ length: n }, (_, i) => createServer().listen(first + i, '127.0.0.1'))
    const free = (await Promise.allSettled(servers.map((server) => once(server, 'listening')))).every((r) => r.status === 'fulfilled')
    await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))))
    if (free) return first
  }
}

/** Runs ledgerd until it has printed n lines "ready … http=URL ws=URL". */
async function start(args, n) {
  const dir = mkdtempSync(join(tmpdir(), 'ledgerd-clients-'))
  const child = spawn(binary(dir), args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const ended = once(child, 'exit')
  // Keeps the node's last output for error messages. Reading both pipes also prevents that the node blocks.
  const said = []
  const hear = (line) => {
    said.push(line)
    if (said.length > 60) said.shift()
  }
  createInterface(child.stderr).on('line', hear)
  const lines = []
  const serving = new Promise((resolve, reject) => {
    const ready = []
    createInterface(child.stdout).on('line', (line) => {
      hear(line)
      lines.push(line)
      const match = /^ready .*?http=(\S+) ws=(\S+)/.exec(line)
      if (match) ready.push({ http: match[1], ws: match[2] })
      if (ready.length === n) resolve(ready)
    })
    ended.then(([code, signal]) => reject(new Error(`ended with ${code ?? signal} before it was ready`)), reject)
  })
  // If the test process dies, its node ends too.
  const orphan = () => child.kill(n === 1 ? 'SIGKILL' : 'SIGTERM') // a network ends its nodes
  process.once('exit', orphan)
  try {
    return { ready: await within(60_000, 'the ready line', serving), lines, stop }
  } catch (err) {
    orphan()
    rmSync(dir, { recursive: true, force: true })
    throw new Error(`ledgerd ${args.join(' ')}: ${err.message}; it said:\n${said.join('\n')}`, { cause: err })
  }

  async function stop() {
    assert.equal(child.exitCode, null, `ledgerd ended by itself; it said:\n${said.join('\n')}`)
    child.kill('SIGTERM')
    const [code, signal] = await within(20_000, 'the end of ledgerd after SIGTERM', ended)
    process.off('exit', orphan)
    rmSync(dir, { recursive: true, force: true })
    assert.deepEqual({ code, signal }, { code: 0, signal: null }, `after SIGTERM; it said:\n${said.join('\n')}`)
  }
}

/** The binary under test; one that has to be built is built in dir. */
export function binary(dir) {
  if (process.env.LEDGERD_BIN) return process.env.LEDGERD_BIN
  const out = join(dir, 'ledgerd')
  execFileSync('go', ['build', '-o', out, './cmd/ledgerd'], { cwd: join(import.meta.dirname, '../..'), stdio: 'inherit' })
  return out
}
