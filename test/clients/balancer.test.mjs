// ethers and viem behind nginx, which gives each request to the next of three nodes. The nodes restart one after
// the other. Neither library gets a nonce from the test, and no transaction is sent twice.

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { JsonRpcProvider, Wallet } from 'ethers'
import { createWalletClient, defineChain, http, publicActions } from 'viem'
import { privateKeyToAccount } from 'viem/accounts'
import { binary, freePorts, post, startHome } from './ledgerd.mjs'

const nginx = '/usr/sbin/nginx'
const to = '0x0000000000000000000000000000000000000051'

/** The configuration of docs/pool.md, with all files in the prefix. A restarted node gets requests at once. */
const configuration = (port, urls) => `
daemon off; master_process off; pid nginx.pid; error_log stderr crit;
events {}
http {
  access_log off;
  ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((kind) => `${kind}_temp_path tmp;`).join(' ')}
  upstream ledgerd { ${urls.map((url) => `server ${new URL(url).host} max_fails=0;`).join(' ')} }
  server {
    listen 127.0.0.1:${port};
    location / {
      proxy_pass http://ledgerd;
      proxy_set_header Host $host;
      proxy_next_upstream error non_idempotent;
    }
  }
}`

/** Each returns a function that sends one transfer, and resolves to a function that waits for its receipt. */
const clients = {
  ethers(url, key, t) {
    // Without cacheTimeout, ethers answers a repeated question for the nonce itself.
    const provider = new JsonRpcProvider(url, undefined, { cacheTimeout: -1, pollingInterval: 20, batchStallTime: 0 })
    t.after(() => provider.destroy())
    const wallet = new Wallet(key, provider)
    return async () => {
      const sent = await wallet.sendTransaction({ to, value: 1n })
      assert.equal((await provider.getTransaction(sent.hash))?.nonce, sent.nonce)
      return async () => {
        const { status, blockNumber } = await sent.wait()
        assert.equal(status, 1)
        await provider.getLogs({ fromBlock: blockNumber, toBlock: blockNumber })
        assert.ok((await provider.getTransactionCount(wallet.address)) > sent.nonce)
      }
    }
  },
  viem(url, key) {
    const chain = defineChain({ id: 1337, name: 'testnet', nativeCurrency: { name: 'Ether', symbol: 'ETH', decimals: 18 }, rpcUrls: { default: { http: [url] } } })
    const client = createWalletClient({ account: privateKeyToAccount(key), chain, transport: http(), pollingInterval: 20 }).extend(publicActions)
    return async () => {
      const hash = await client.sendTransaction({ to, value: 1n })
      const { nonce } = await client.getTransaction({ hash })
      return async () => {
        const { status, transactionHash, blockHash } = await client.waitForTransactionReceipt({ hash })
        assert.deepEqual([status, transactionHash], ['success', hash])
        await client.getLogs({ blockHash })
        assert.ok((await client.getTransactionCount({ address: client.account.address })) > nonce)
      }
    }
  },
}

test('ethers and viem behind nginx while the nodes restart', { skip: !existsSync(nginx) && 'missing: nginx' }, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'ledgerd-balancer-'))
  const port = await freePorts(31)
  const init = ['testnet', 'init', '--dir', join(dir, 'net'), '--json', '--nodes', '3', '--base-port', String(port + 1)]
  const network = JSON.parse(execFileSync(binary(dir), init, { encoding: 'utf8' }))
  const accounts = JSON.parse(readFileSync(network.accounts, 'utf8'))
  const nodes = await Promise.all(network.nodes.map(({ home }) => startHome(home)))
  writeFileSync(join(dir, 'nginx.conf'), configuration(port, nodes.map((node) => node.http)))
  const balancer = spawn(nginx, ['-p', dir, '-c', 'nginx.conf', '-e', 'stderr'], { stdio: 'inherit' })
  const ended = once(balancer, 'exit')
  t.after(async () => {
    balancer.kill()
    await Promise.all([ended, ...nodes.map((node) => node.stop())])
    rmSync(dir, { recursive: true, force: true })
  })
  const url = `http://127.0.0.1:${port}`
  const ask = (method, ...params) => post(url, { jsonrpc: '2.0', id: 1, method, params })
  while (!(await ask('eth_chainId').catch(() => null))) {
    assert.equal(balancer.exitCode, null, 'nginx has ended')
    await sleep(10)
  }

  let restarting = true
  const sent = { ethers: 0, viem: 0 }
  const sending = Promise.all(
    Object.entries(clients).map(async ([name, connect], i) => {
      const send = connect(url, accounts[i].privateKey, t)
      while (restarting) {
        const waits = [await send(), await send(), await send()] // the second and third need the pending nonce
        for (const wait of waits) await wait()
        sent[name] += waits.length
      }
    }),
  )
  try {
    for (let i = 0; i < (process.env.LEDGERD_SCALE ? 21 : 3); i++) {
      const before = { ...sent }
      while (sent.ethers === before.ethers || sent.viem === before.viem) await Promise.race([sending, sleep(10)])
      await nodes[i % 3].stop()
      nodes[i % 3] = await startHome(network.nodes[i % 3].home)
    }
  } finally {
    restarting = false
  }
  await sending
  for (const [i, name] of Object.keys(clients).entries()) {
    assert.equal(Number((await ask('eth_getTransactionCount', accounts[i].address, 'latest')).result), sent[name])
  }
  t.diagnostic(`${sent.ethers} transactions of ethers and ${sent.viem} of viem`)
})
