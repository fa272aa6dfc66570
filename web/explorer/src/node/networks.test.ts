import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Account, byChild } from './networks.ts'

const account = (child: string, sender: string): Account => ({ child, sender, commits: 1, bytes: 1, last: 1 })

test('the limit counts senders, so one child cannot make the list long', () => {
  const [a1, a2, b1, b2] = [account('a', '1'), account('a', '2'), account('b', '1'), account('b', '2')]
  assert.deepEqual(byChild([a1, a2, b1, b2], 3), [['a', [a1, a2]], ['b', [b1]]])
  assert.deepEqual(byChild([a1, a2, b1, b2], 1), [['a', [a1]]])
})
