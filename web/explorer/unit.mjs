// Runs the tests beside the sources, which Node 20 cannot read: rolldown, which vite brings, makes JavaScript of them.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { rolldown } from 'rolldown'

const here = import.meta.dirname
const out = mkdtempSync(join(here, 'node_modules/.unit-'))
try {
  const tests = readdirSync(join(here, 'src'), { recursive: true }).filter((name) => name.endsWith('.test.ts'))
  const bundle = await rolldown({ input: tests.map((name) => join(here, 'src', name)), platform: 'node', external: /^node:/, logLevel: 'silent' })
  const { output } = await bundle.write({ dir: out, entryFileNames: '[name].mjs' })
  const files = output.filter((chunk) => chunk.isEntry).map((chunk) => join(out, chunk.fileName))
  process.exitCode = spawnSync(process.execPath, ['--test', ...process.argv.slice(2), ...files], { stdio: 'inherit' }).status ?? 1
} finally {
  rmSync(out, { recursive: true, force: true })
}
