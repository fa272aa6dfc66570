import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { AbiFunction } from 'viem'
import { asCast, asViem, InputError, parseInput, signatureOf } from './input.ts'

const bob = '0x70997970C51812dc3A010C7d01b50e0d17dc79C8'

test('text becomes values', () => {
  assert.equal(parseInput({ type: 'uint8' }, ' 255 '), 255n)
  assert.equal(parseInput({ type: 'int8' }, '-128'), -128n)
  assert.equal(parseInput({ type: 'address' }, bob), bob)
  assert.equal(parseInput({ type: 'bool' }, 'false'), false)
  assert.equal(parseInput({ type: 'string' }, ' as it is '), ' as it is ')
  assert.equal(parseInput({ type: 'uint256' }, '12.5', 2), 1250n)
  assert.deepEqual(parseInput({ type: 'uint256[2]' }, '["1", 2]'), [1n, 2n])
  assert.deepEqual(parseInput({ type: 'tuple', components: [{ name: 'to', type: 'address' }] }, `{"to": "${bob}"}`), { to: bob })
})

test('other text is refused with a reason', () => {
  for (const [type, text] of [
    ['uint8', '256'],
    ['uint8', '-1'],
    ['int8', '128'],
    ['uint256', ''],
    ['address', 'bob'],
    ['bool', 'yes'],
    ['bytes4', '0x12'],
    ['bytes', '12'],
    ['uint256[]', '1'],
    ['uint256[2]', '[1]'],
    ['uint256[]', '['],
  ] as const) {
    assert.throws(() => parseInput({ type }, text), InputError, `${type} ${text}`)
  }
})

const fn = (name: string): AbiFunction => ({
  type: 'function',
  name,
  stateMutability: 'nonpayable',
  inputs: [
    {
      name: 'orders',
      type: 'tuple[]',
      components: [
        { name: 'to', type: 'address' },
        { name: 'text', type: 'string' },
      ],
    },
  ],
  outputs: [],
})

test('signatures', () => assert.equal(signatureOf(fn('settle')), 'settle((address,string)[])'))

test('a command is one command, whatever the chain says', () => {
  const sending = { url: 'http://127.0.0.1:8545', to: bob, from: bob, fn: fn("x'; rm -rf ~; '"), values: [[{ to: bob, text: "it's $(date)" }]], value: 0n }
  assert.equal(
    asCast(sending),
    `cast send --rpc-url http://127.0.0.1:8545 --unlocked --from ${bob} ${bob} 'x'\\''; rm -rf ~; '\\''((address,string)[])' '[(${bob},it'\\''s $(date))]'`,
  )
  assert.match(asViem(sending), /functionName: "x'; rm -rf ~; '"/)
})
