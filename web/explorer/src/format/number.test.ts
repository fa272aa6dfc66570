import assert from 'node:assert/strict'
import { test } from 'node:test'
import { amount, briefAmount, count, counted, ether, parseAmount } from './number.ts'

test('amounts are exact', () => {
  assert.equal(amount(25_000_000n, 2), '250,000.00')
  assert.equal(amount(123_456_789_012_345_678_901_234_567n, 18), '123,456,789.012345678901234567')
  assert.equal(amount(-1n, 18), '−0.000000000000000001')
  assert.equal(amount(7n, 0), '7')
  assert.equal(amount(0n, 6), '0.00')
})

test('lists cut long fractions visibly', () => {
  assert.equal(briefAmount(999_999_999_999_999_999n, 18), '0.999999…')
  assert.equal(briefAmount(1_234_567n, 6), '1.234567')
  assert.equal(briefAmount(5n, 0), '5')
})

test('ether, or wei if it is next to nothing', () => {
  assert.equal(ether(15n * 10n ** 17n), '1.5 ether')
  assert.equal(ether(0n), '0 ether')
  assert.equal(ether(3n), '3 wei')
})

test('counts', () => {
  assert.equal(count('0x12a05f200'), '5,000,000,000')
  assert.equal(counted(1, 'entry', 'entries'), '1 entry')
  assert.equal(counted(0n, 'entry', 'entries'), '0 entries')
})

test('what is typed is what is sent', () => {
  assert.equal(parseAmount('12,500.5', 18), 12_500_500_000_000_000_000_000n)
  assert.equal(parseAmount('.5', 1), 5n)
  assert.equal(parseAmount('3', 0), 3n)
  assert.throws(() => parseAmount('0.001', 2), /at most 2 digits/)
  for (const text of ['', '-1', '1e3', '0x10', '1.2.3', 'all']) assert.throws(() => parseAmount(text, 18), RangeError, text)
})
