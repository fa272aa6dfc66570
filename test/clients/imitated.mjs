// Starts the programs that `ledgerd dev` imitates, each on a free port. A started program is {http, stop}.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { freePorts, within } from './ledgerd.mjs'

const here = import.meta.dirname
const foundry = join(here, 'node_modules/@foundry-rs')

/** The path of Anvil's program. */
export const anvil = () => join(foundry, readdirSync(foundry).find((name) => name.startsWith('anvil-')), 'bin/anvil')

export const startAnvil = (...args) => start(anvil(), ['--port', '0', ...args], {}, /^Listening on (\S+)/)

/** Starts `hardhat node` of Hardhat 2 or 3 in an empty project. */
export async function startHardhatNetwork(major) {
  const dir = mkdtempSync(join(tmpdir(), 'ledgerd-hardhat-node-'))
  const [folder, cli, type, config] =
    major === 2
      ? ['hardhat2', 'internal/cli/bootstrap.js', 'commonjs', 'module.exports = { networks: {} }']
      : ['hardhat', 'dist/src/cli.js', 'module', 'export default {}']
  symlinkSync(join(here, folder, 'node_modules'), join(dir, 'node_modules'))
  writeFileSync(join(dir, 'package.json'), JSON.stringify({ type }))
  writeFileSync(join(dir, 'hardhat.config.js'), config)
  const env = { ...process.env, HARDHAT_DISABLE_TELEMETRY_PROMPT: 'true', NODE_OPTIONS: '', NO_COLOR: '1', HOME: dir }
  const args = [join(dir, 'node_modules/hardhat', cli), 'node', '--hostname', '127.0.0.1', '--port', String(await freePorts(1))]
  const { http, stop } = await start(process.execPath, args, { cwd: dir, env }, /server at http:\/\/([0-9.:]+)/)
  return { http, stop: () => stop().then(() => rmSync(dir, { recursive: true, force: true })) }
}

/** Runs a program until it prints a line with its address. */
async function start(program, args, options, address) {
  const child = spawn(program, args, { ...options, stdio: ['ignore', 'pipe', 'inherit'] })
  const ended = once(child, 'exit')
  const orphan = () => child.kill('SIGKILL')
  process.once('exit', orphan)
  const listening = new Promise((resolve, reject) => {
    createInterface(child.stdout).on('line', (line) => address.test(line) && resolve(`http://${address.exec(line)[1]}`))
    ended.then(([code]) => reject(new Error(`${program} ended with ${code}`)), reject)
  })
  const http = await within(120_000, `the address of ${program}`, listening)
  return { http, stop: () => (process.off('exit', orphan), child.kill('SIGTERM'), ended) }
}
