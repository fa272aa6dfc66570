import assert from 'node:assert/strict'
import { test } from 'node:test'
import { canonicalSignature } from './signature.ts'

const transfer = '0xa9059cbb'
const transferred = '0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef'

test('a signature may be typed as in the source', () => {
  for (const text of ['transfer(address,uint256)', ' function transfer(address to, uint amount) ', 'transfer( address , uint256 )']) {
    assert.equal(canonicalSignature(text, transfer), 'transfer(address,uint256)', text)
  }
  assert.equal(canonicalSignature('event Transfer(address from, address to, uint256 amount)', transferred), 'Transfer(address,address,uint256)')
})

test('a wrong signature is refused with the reason', () => {
  assert.throws(() => canonicalSignature('transfer(address)', transfer), /not 0xa9059cbb/)
  for (const text of ['', 'transfer', 'transfer(', '<b>(address,uint256)', 'transfer(money)']) {
    assert.throws(() => canonicalSignature(text, transfer), /not a signature/, text)
  }
})
