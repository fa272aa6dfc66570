import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toCSV } from './csv.ts'

test('no spreadsheet runs a cell', () => {
  assert.equal(toCSV([['a "b"', '=HYPERLINK("x")', '-1.5', '-1+cmd', '+1']]), '"a ""b""","\'=HYPERLINK(""x"")","-1.5","\'-1+cmd","\'+1"')
})
