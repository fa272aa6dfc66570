import assert from 'node:assert/strict'
import { test } from 'node:test'
import { quantile, sum } from './traffic.ts'

test('quantiles of buckets', () => {
  const counts = (...within: number[]) => ({ ok: 1, refused: 0, failed: 0, within })
  const bounds = [1, 3]
  assert.equal(quantile(counts(4, 4, 4), bounds, 0.5), 500)
  assert.equal(quantile(sum([counts(2, 2, 2), undefined, counts(0, 6, 6)]), bounds, 0.625), 2000)
  assert.equal(quantile(counts(0, 0, 1), bounds, 0.5), 3000)
  assert.equal(quantile(counts(0, 0, 0), bounds, 0.5), null)
  assert.equal(quantile(sum([]), bounds, 0.5), null)
})
