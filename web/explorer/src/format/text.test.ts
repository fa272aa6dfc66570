import assert from 'node:assert/strict'
import { test } from 'node:test'
import { visible } from './text.ts'

test('nothing that changes the text around it stays', () => {
  assert.equal(visible('gold\u202eLAER'), 'gold\\u{202e}LAER')
  assert.equal(visible('a\u200bb\u0000c\nd'), 'a\\u{200b}b\\u{0}c\\u{a}d')
  assert.equal(visible('\u2066x\u2069'), '\\u{2066}x\\u{2069}')
  assert.equal(visible('\u{e0041}'), '\\u{e0041}')
})

test('ordinary text stays as it is', () => {
  for (const text of ['EURT', 'Ærø 中文 עברית', '👍🏽', '<script>']) assert.equal(visible(text), text)
})

test('long text is cut between characters', () => {
  assert.equal(visible('👍'.repeat(70)), `${'👍'.repeat(64)}…`)
  assert.equal(visible('x'.repeat(1_000_000), 5), 'xxxxx…')
})
