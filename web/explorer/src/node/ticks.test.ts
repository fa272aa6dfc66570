import assert from 'node:assert/strict'
import { test } from 'node:test'
import { foldTicks } from './ticks.ts'

test('runs of ticks fold, except for the entry that the reader has asked for', () => {
  const entries = ['clock', 'clock', 'kv', 'kv', 'clock', 'clock', 'clock', 'clock'].map((app, i) => ({ app, lsn: String(i + 1) }))
  const rows = (apart?: bigint): string[] => foldTicks(entries, apart).map((row) => row.map((entry) => entry.lsn).join(''))
  assert.deepEqual(rows(), ['12', '3', '4', '5678'])
  assert.deepEqual(rows(6n), ['12', '3', '4', '5', '6', '78'])
})
