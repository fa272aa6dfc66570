import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Hex } from './forms.ts'
import { bestProof, type Progress } from './members.ts'

const member = (name: string, lsn?: Hex): Progress => ({
  id: '0x1', name, self: false, leads: false, reachable: true, lag: null,
  backup: { lsn: '0xff', milliTimestamp: '0x1', failing: false, ...(lsn && { proven: { lsn, milliTimestamp: '0x1', damaged: '0x0' } }) },
})

test('only a position that was read back is restorable', () => {
  assert.equal(bestProof([member('of 1.0'), member('unproven', '0x0')]), undefined)
  assert.equal(bestProof([member('a', '0x9'), member('b', '0x10'), member('c')])?.name, 'b')
})
