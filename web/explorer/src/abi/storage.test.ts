import assert from 'node:assert/strict'
import { test } from 'node:test'
import { concat, keccak256, numberToHex, pad } from 'viem'
import type { Hex } from '../node/forms.ts'
import { placesIn, type StorageLayout, valueAt } from './storage.ts'

const word = (n: bigint | number): Hex => numberToHex(n, { size: 32 })
const owner = pad('0x70997970c51812dc3a010c7d01b50e0d17dc79c8', { size: 32 })

const types: StorageLayout['types'] = {
  address: { encoding: 'inplace', label: 'address', numberOfBytes: '20' },
  bool: { encoding: 'inplace', label: 'bool', numberOfBytes: '1' },
  uint256: { encoding: 'inplace', label: 'uint256', numberOfBytes: '32' },
  uint64: { encoding: 'inplace', label: 'uint64', numberOfBytes: '8' },
  balances: { encoding: 'mapping', label: 'mapping(address => uint256)', numberOfBytes: '32', key: 'address', value: 'uint256' },
  allowances: { encoding: 'mapping', label: 'mapping(address => mapping(address => uint256))', numberOfBytes: '32', key: 'address', value: 'balances' },
  order: {
    encoding: 'inplace',
    label: 'struct Order',
    numberOfBytes: '64',
    members: [
      { label: 'maker', offset: 0, slot: '0', type: 'address' },
      { label: 'price', offset: 0, slot: '1', type: 'uint256' },
    ],
  },
  orders: { encoding: 'dynamic_array', label: 'struct Order[]', numberOfBytes: '32', base: 'order' },
  times: { encoding: 'dynamic_array', label: 'uint64[]', numberOfBytes: '32', base: 'uint64' },
}

const layout: StorageLayout = {
  types,
  storage: [
    { label: 'owner', offset: 0, slot: '0', type: 'address' },
    { label: 'paused', offset: 20, slot: '0', type: 'bool' },
    { label: 'balances', offset: 0, slot: '1', type: 'balances' },
    { label: 'allowances', offset: 0, slot: '2', type: 'allowances' },
    { label: 'orders', offset: 0, slot: '3', type: 'orders' },
    { label: 'times', offset: 0, slot: '4', type: 'times' },
  ],
}

const preimages: Record<Hex, Hex> = {}
const entry = (key: Hex, slot: Hex): Hex => {
  const preimage = concat([key, slot])
  preimages[keccak256(preimage)] = preimage
  return keccak256(preimage)
}
const names = (slot: Hex): string[] =>
  placesIn(layout, preimages, slot).map((p) => p.path.map((part) => (typeof part === 'string' ? part : `[${part.key.slice(-4)}]`)).join(''))

test('variables that share a slot', () => {
  const places = placesIn(layout, preimages, word(0))
  assert.deepEqual(names(word(0)), ['owner', 'paused'])
  const value = `0x${'0'.repeat(22)}01${owner.slice(26)}` as Hex
  assert.deepEqual(
    places.map((p) => valueAt(p, value)),
    [`0x${owner.slice(26)}`, '0x01'],
  )
})

test('entries of mappings, also of mappings in mappings', () => {
  assert.deepEqual(names(entry(owner, word(1))), ['balances[79c8]'])
  assert.deepEqual(names(entry(pad('0x1234', { size: 32 }), entry(owner, word(2)))), ['allowances[79c8][1234]'])
})

test('elements of lists', () => {
  const first = BigInt(keccak256(word(3)))
  assert.deepEqual(names(word(3)), ['orders.length'])
  assert.deepEqual(names(word(first + 5n)), ['orders[2].price'])
  assert.deepEqual(names(word(BigInt(keccak256(word(4))) + 1n)), ['times[4]', 'times[5]', 'times[6]', 'times[7]'])
})

test('a slot that nobody explains', () => {
  assert.deepEqual(names(word(9)), [])
  assert.deepEqual(names(keccak256('0x1234')), [])
})
