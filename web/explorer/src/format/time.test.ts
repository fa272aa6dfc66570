import assert from 'node:assert/strict'
import { test } from 'node:test'
import { age, ago, duration } from './time.ts'

const now = new Date(2026, 11, 17, 14, 30)
const before = (seconds: number): Date => new Date(now.getTime() - 1000 * seconds)

test('ages', () => {
  assert.equal(age(before(3), now), '3 s')
  assert.equal(age(before(150), now), '2 min')
  assert.equal(age(before(1680), now), '14:02')
  assert.equal(age(before(154 * 86_400), now), '16 Jul')
})

test('ages in a sentence', () => {
  assert.equal(ago(before(3), now), '3 s ago')
  assert.equal(ago(before(1680), now), 'at 14:02')
  assert.equal(ago(before(154 * 86_400), now), 'on 16 Jul')
})

test('durations', () => {
  assert.deepEqual([0.9, 62, 1400, 180_000, 7_200_000, 500_000_000].map(duration), ['0.9 ms', '62 ms', '1.4 s', '3 min', '2 h', '6 days'])
})
