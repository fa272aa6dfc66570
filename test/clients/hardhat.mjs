// Runs Hardhat 3 with Ignition in the folder hardhat.

import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)
const project = join(import.meta.dirname, 'hardhat')

/**
 * Returns the project as a user of the node at url has it: hardhat(...args) runs a command and returns
 * what it printed; dir has the artifacts; close removes them. Sends with the given private keys.
 * Ignition waits for the given number of confirmations; undefined: as many as it does by default.
 */
export function openProject({ url, keys, confirmations, env = {} }) {
  const dir = mkdtempSync(join(tmpdir(), 'ledgerd-hardhat-'))
  async function hardhat(...args) {
    const all = {
      ...process.env,
      LEDGERD_URL: url,
      LEDGERD_TEST_KEYS: keys.join(','),
      LEDGERD_TEST_OUT: dir,
      LEDGERD_TEST_CONFIRMATIONS: confirmations === undefined ? '' : String(confirmations),
      HARDHAT_DISABLE_TELEMETRY_PROMPT: 'true',
      HARDHAT_IGNITION_CONFIRM_DEPLOYMENT: 'true',
      HARDHAT_IGNITION_CONFIRM_RESET: 'true',
      NODE_OPTIONS: '',
      NO_COLOR: '1',
      HOME: dir, // its caches
      ...env,
    }
    try {
      const { stdout } = await run(process.execPath, [join(project, 'node_modules/hardhat/dist/src/cli.js'), ...args], { cwd: project, env: all, timeout: 100_000 })
      return stdout
    } catch (err) {
      throw new Error(`hardhat ${args.join(' ')}: ${err.message}\n${err.stdout}`)
    }
  }
  return { dir, hardhat, deployments: join(project, 'ignition/deployments'), close: () => rmSync(dir, { recursive: true, force: true }) }
}
