import assert from 'node:assert/strict'
import { test } from 'node:test'
import { obstacleOf, type Situation } from './obstacle.ts'
import { RpcError } from './rpc.ts'

const well: Situation = { app: 'kv', apps: { access: '', kv: '' }, status: { apps: [] } }
const kindOf = (message: string, data: unknown, situation: Partial<Situation> = {}) => obstacleOf(new RpcError(-32000, message, data), { ...well, ...situation }).kind

test('a stopped application is told from other failures by its class, not by its text', () => {
  assert.equal(kindOf('it does not run', { class: 'stopped' }), 'stopped')
  assert.equal(kindOf('stopped', { class: 'refused' }), 'other')
  assert.equal(kindOf('stopped', null), 'other')
  assert.equal(obstacleOf(new Error('stopped'), well).kind, 'other')
})

test("a reader's own mistake is not blamed on the node", () => {
  const status = { apps: [{ name: 'kv', applied: '0x1' as const, problem: 'it hangs' }], noQuorum: 'missing: b' }
  assert.equal(kindOf('relation "kv.curent" does not exist', '42P01', { app: undefined }), 'other')
  assert.equal(kindOf('relation "kv.current" does not exist', '42P01', { app: undefined, status }), 'stopped')
  assert.equal(kindOf('syntax error', '42601', { status }), 'other')
  assert.equal(kindOf('the statement has not ended', '57014', { app: undefined }), 'other')
  assert.equal(kindOf('the statement has not ended', '57014', { status }), 'quorum')
})

test('a refused login at PostgreSQL has its own remedy', () => {
  const postgres = { app: 'postgres', apps: { access: '', postgres: '' } }
  assert.equal(kindOf('this node cannot log clients in for the writer; use a member', '0A000', postgres), 'observer')
  assert.equal(kindOf('password authentication failed for user "postgres"', '28P01', { app: 'postgres', apps: { postgres: '' } }), 'trust')
  assert.equal(kindOf('not authenticated: a name is needed', '28000', postgres), 'right')
  assert.equal(kindOf('it does not run', { class: 'stopped' }, { ...postgres, status: { apps: [], noQuorum: 'missing: b' } }), 'quorum')
})
