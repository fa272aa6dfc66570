// Random sequences of calls, each sent to ledgerd and to the program that it imitates. Answers and errors must be
// equal. Where a step leaves something out, docs/development.md lists the difference.
//
// LEDGERD_SEED  runs only this seed

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { AbiCoder, Wallet, concat, keccak256, toBeHex, toQuantity as hex } from 'ethers'
import { startAnvil, startHardhatNetwork } from './imitated.mjs'
import { accounts, shardOnly, startDev } from './node.mjs'

const seeds = process.env.LEDGERD_SEED ? [Number(process.env.LEDGERD_SEED)] : shardOnly ? [1] : [1, 2, 3, 4, 5, 6]
const rounds = shardOnly ? 1 : 8

const word = (n) => toBeHex(n, 32)
const address = (n) => toBeHex(n, 20)
const senders = accounts.slice(0, 3).map((account) => account.address.toLowerCase())
const strangers = [address(0xa001), address(0xa002)]
const revertWith = (data) => concat(['0x61', toBeHex((data.length - 2) / 2, 2), '0x80600b5f395ffd00', data])
const encode = (selector, type, value) => concat([selector, AbiCoder.defaultAbiCoder().encode([type], [value])])

const contracts = {
  store: '0x6020355f35555f355f5260203560205fa100', // stores its second word under its first, and logs both
  context: '0x435f524160205246604052476060523360805260a05ff3', // returns number, coinbase, chain id, balance, caller
  token: '0x600435545f5260205ff3', // returns the slot that its first argument names
  proved: '0x00', // only cheats set its slots, because Anvil keeps a slot in the trie after it has become 0
  custom: '0x602a5f5260205ffd',
  silent: '0x5f5ffd',
  reason: revertWith(encode('0x08c379a0', 'string', 'no')),
  panic: revertWith(encode('0x4e487b71', 'uint256', 0x11)),
  invalid: '0xfe',
  underflow: '0x01',
  endless: '0x5b60ff60ff20505f56',
}
const at = Object.fromEntries(Object.keys(contracts).map((name, i) => [name, address(0xc000 + i)]))
const everyone = [...senders, ...strangers, at.store]

const pick = (names) => (object) => object && Object.fromEntries(names.split(' ').map((name) => [name, object[name] ?? null]))
const logOf = pick('address topics data blockNumber logIndex transactionIndex removed')
const transactionOf = pick('from to nonce value gas input type maxFeePerGas maxPriorityFeePerGas')
const placedOf = (tx) => tx && { ...transactionOf(tx), ...pick('blockNumber transactionIndex')(tx) }
const receiptOf = (r) =>
  r && { ...pick('from to status type gasUsed cumulativeGasUsed effectiveGasPrice contractAddress blockNumber transactionIndex logsBloom')(r), logs: r.logs.map(logOf) }
const blockOf = (b) => b && { ...pick('number miner gasLimit gasUsed baseFeePerGas receiptsRoot logsBloom')(b), transactions: b.transactions.map(transactionOf) }
// Hardhat rounds the last bit of a ratio differently.
const feesOf = (h) => ({ ...pick('oldestBlock baseFeePerGas')(h), gasUsedRatio: h.gasUsedRatio.map(Math.fround) })
const kindOf = (value) => (value === null ? 'null' : typeof value)

/** Two nodes with the same history. An argument {ours, theirs} differs between them. */
class Pair {
  constructor(program, urls, seed) {
    Object.assign(this, { program, urls, state: seed, hardhat: program.manner === 'hardhat' })
    Object.assign(this, { history: [], called: new Set(), hashes: [], snapshots: [], automine: true, began: Date.now(), drift: 2 })
  }

  /** Returns a number below n (mulberry32). */
  int(n) {
    let t = (this.state = (this.state + 0x6d2b79f5) | 0)
    t = Math.imul(t ^ (t >>> 15), t | 1)
    t ^= t + Math.imul(t ^ (t >>> 7), t | 61)
    return ((t ^ (t >>> 14)) >>> 0) % n
  }

  any(list) {
    return list[this.int(list.length)]
  }

  async ask(side, method, ...args) {
    const params = args.map((arg) => (arg?.ours === undefined ? arg : arg[side]))
    const headers = { 'content-type': 'application/json', 'user-agent': this.program.agent }
    const response = await fetch(this.urls[side], { method: 'POST', headers, body: JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }) })
    return response.json()
  }

  /** Calls a method on both nodes. view selects what must be equal in the results. Returns {ours, theirs}, or undefined after an error. */
  async view(view, method, ...args) {
    this.called.add(method)
    this.history.push(`${method} ${JSON.stringify(args).slice(0, 250)}`)
    const answers = await Promise.all(['ours', 'theirs'].map((side) => this.ask(side, method, ...args)))
    const [ours, theirs] = answers.map(({ result, error }) => (error ? { error: this.errorOf(error) } : { result: view(result) }))
    assert.deepEqual(ours, theirs)
    const failed = answers.map(({ error }) => error?.data?.txHash)
    if (failed[0]) this.hashes.push({ ours: failed[0], theirs: failed[1] })
    return ours.error ? undefined : { ours: answers[0].result, theirs: answers[1].result }
  }

  same(method, ...args) {
    return this.view((result) => result, method, ...args)
  }

  errorOf({ code, message, data }) {
    const text = !this.hardhat && code === 3 ? 'execution reverted' : message.replace(/0x[0-9a-f]{64}\b(?!\))/, 'HASH').replace(/(underpriced\.).*/, '$1')
    return { code, text, data: typeof data === 'string' ? data : (data?.data ?? undefined), hash: Boolean(data?.txHash) }
  }

  /** Calls a cheat under one of its names. */
  cheat(name, ...args) {
    return this.same(`${this.program.manner}_${name}`, ...args)
  }

  async head() {
    const { ours, theirs } = await this.view(blockOf, 'eth_getBlockByNumber', 'latest', true)
    this.near(ours.timestamp, theirs.timestamp)
    return { number: Number(ours.number), time: { ours: Number(ours.timestamp), theirs: Number(theirs.timestamp) }, hash: { ours: ours.hash, theirs: theirs.hash } }
  }

  /** The clocks differ by the time that the calls take, and by rounding. Steps move them by much more. */
  near(ours, theirs) {
    assert.ok(Math.abs(ours - theirs) <= this.drift + (Date.now() - this.began) / 1000, `the time is ${Number(ours)}, want ${Number(theirs)}`)
  }

  async later() {
    const { time } = await this.head()
    return Math.max(time.ours, time.theirs) + 100_000 * (1 + this.int(9))
  }

  async tag() {
    return this.any(['latest', 'pending', hex((await this.head()).number)])
  }

  async number() {
    const { number } = await this.head()
    return hex(Math.max(this.first, number - this.int(6)))
  }

  /** Waits until Anvil has made the blocks of its transactions, which it does after its answer. */
  async settle() {
    for (const side of this.hardhat || !this.automine ? [] : ['ours', 'theirs']) {
      while ((await this.ask(side, 'txpool_status')).result.pending !== '0x0') await sleep(1)
    }
  }

  async send(method, tx) {
    if (tx.from && !tx.gasPrice && !tx.maxFeePerGas) tx = { ...tx, ...this.fees(tx.from) }
    return this.sendAsIs(method, tx)
  }

  async sendAsIs(method, tx) {
    const hash = await this.view(kindOf, method, tx)
    if (hash) this.hashes.push(hash)
    await this.settle()
    return hash
  }

  message() {
    const to = this.any([at.store, at.store, at.store, at.context, ...Object.values(at), ...everyone])
    return { from: this.any(senders), to, gas: hex(100_000), value: hex(this.int(3)), data: concat([word(this.int(4)), word(this.int(3))]) }
  }

  /** Anvil loses a waiting transaction that offers more than the sender's previous one, so there a sender keeps its offer. */
  fees(from) {
    const most = hex(1e10 + 1e9 * (this.hardhat ? this.int(4) : everyone.indexOf(from)))
    return this.any([{ gasPrice: most }, { maxFeePerGas: most, maxPriorityFeePerGas: hex(1e9 * (1 + this.int(4))) }])
  }

  async setAutomine(on) {
    if (on && !this.hardhat) await this.same('evm_mine') // Anvil would make one block or several, by chance
    await this.same(this.hardhat ? 'evm_setAutomine' : this.any(['evm_setAutomine', 'anvil_setAutomine']), on)
    this.automine = on
    await this.settle()
  }

  /** Makes an empty head, because Anvil suggests a higher tip after a block with high tips. */
  mineEmpty() {
    return this.cheat('mine', '0x2')
  }

  /** Gives the next block a base fee that does not depend on the past. */
  pinFee() {
    return this.cheat('setNextBlockBaseFeePerGas', hex(1e9 + this.int(1e9)))
  }

  /** Gives a new chain its contracts, and the same clock on both nodes. */
  async prepare() {
    Object.assign(this, { hashes: [], snapshots: [], first: 1 })
    for (const [name, code] of Object.entries(contracts)) await this.cheat('setCode', at[name], code)
    for (const account of strangers) await this.cheat('setBalance', account, hex(10n ** 20n))
    await this.pinFee()
    await this.same('evm_mine', 4_000_000_000)
  }
}

// Each step takes a Pair.
const ofBoth = {
  async constants(p) {
    await p.mineEmpty()
    for (const method of 'eth_chainId net_version eth_syncing eth_accounts eth_coinbase eth_blockNumber eth_gasPrice eth_maxPriorityFeePerGas eth_blobBaseFee'.split(' ')) {
      await p.same(method)
    }
    await p.same('web3_sha3', word(p.int(9)))
    await p.view((version) => version.slice(0, 5), 'web3_clientVersion')
    await p.view(pick('chainId latestBlockNumber forkedNetwork'), `${p.program.manner}_metadata`)
    await p.cheat('getAutomine')
    await p.cheat('setMinGasPrice', '0x1')
    await p.cheat('setLoggingEnabled', true)
  },
  async send(p) {
    for (let n = 1 + p.int(4); n > 0; n--) await p.send('eth_sendTransaction', p.message())
  },
  async sendWithDefaults(p) {
    if (p.program.fills) return // Hardhat 3 fills in a transaction before its network sees it, also within `hardhat node`
    await p.mineEmpty()
    await p.sendAsIs('eth_sendTransaction', { from: p.any(senders), to: p.any([strangers[0], at.custom]), value: '0x5' })
    await p.same('evm_mine')
  },
  async sendRaw(p) {
    const { address: from, privateKey } = accounts[p.int(3)]
    const { ours: nonce } = await p.same('eth_getTransactionCount', from, 'pending')
    const { to, data } = p.message()
    const raw = await new Wallet(privateKey).signTransaction({ chainId: 31337, nonce: Number(nonce), to, data, gasLimit: 100_000, maxFeePerGas: 1e10 + 1e9 * senders.indexOf(from.toLowerCase()), maxPriorityFeePerGas: 2e9 })
    for (let i = 0; i < 2; i++) await p.send('eth_sendRawTransaction', raw)
  },
  async deploy(p) {
    await p.send('eth_sendTransaction', { from: p.any(senders), gas: hex(200_000), data: p.any(['0x6007600355600160005360016000f3', contracts.custom]) })
  },
  async refused(p) {
    const wrong = [{ value: hex(10n ** 30n) }, { gas: '0x10' }, { from: address(0x1234) }]
    if (!p.hardhat) wrong.push({ gas: hex(1e9) })
    if (p.automine || !p.hardhat) wrong.push({ gasPrice: '0x1' })
    if (p.automine && p.hardhat) wrong.push({ nonce: '0xffffff' }, { chainId: '0x5' }, { maxFeePerGas: hex(1e10), maxPriorityFeePerGas: hex(2e10) })
    for (const field of wrong) assert.equal(await p.send('eth_sendTransaction', { from: senders[0], to: strangers[0], gas: hex(50_000), ...field }), undefined)
    await p.same('eth_getBalance', senders[0], hex(1e12))
  },
  async impersonate(p) {
    const from = p.any([...strangers, at.context])
    await p.cheat('setBalance', from, hex(10n ** 20n))
    await p.cheat('impersonateAccount', from)
    await p.same('eth_accounts')
    await p.send('eth_sendTransaction', { ...p.message(), from })
    for (let i = 0; i < 2; i++) await p.cheat('stopImpersonatingAccount', from)
  },
  async call(p) {
    for (const to of Object.values(at)) await p.same('eth_call', { ...p.message(), to, from: p.any([undefined, senders[1]]), value: undefined }, await p.tag())
    await p.same('eth_call', { to: at.token, data: concat(['0x00000000', word(1)]) }, 'latest', { [at.token]: { stateDiff: { [word(1)]: word(5) } } })
    await p.same('eth_call', { from: address(0x1234), to: at.context, value: '0x5' }, 'latest')
  },
  async estimate(p) {
    const { from, to, data } = p.message()
    if (to === at.endless) return
    const gas = await p.view(kindOf, 'eth_estimateGas', { from, to, data })
    assert.ok(!gas || Math.abs(gas.ours / gas.theirs - 1) < 0.1, `the estimate is ${gas?.ours}, want about ${gas?.theirs}`)
  },
  async readAccounts(p) {
    for (const account of everyone) {
      const tag = await p.tag()
      for (const method of ['eth_getBalance', 'eth_getTransactionCount', 'eth_getCode']) await p.same(method, account, tag)
      await p.same('eth_getStorageAt', account, hex(p.int(4)), tag)
    }
  },
  async prove(p) {
    const view = (proof) => ({ ...pick('balance nonce codeHash storageHash')(proof), slots: proof.storageProof.map((slot) => [BigInt(slot.key), slot.value, slot.proof]) })
    await p.cheat('setStorageAt', at.proved, hex(p.int(9)), word(1 + p.int(9)))
    for (const [account, slots] of [[at.proved, [word(p.int(9)), word(p.int(9))]], [p.any(senders), []]]) {
      const { ours } = await p.view(view, 'eth_getProof', account, slots, 'latest')
      // The two chains have other system contracts, so their tries of accounts differ.
      ours.accountProof.slice(1).forEach((node, i) => assert.ok(ours.accountProof[i].includes(keccak256(node).slice(2))))
      assert.ok(ours.accountProof.at(-1).includes(ours.storageHash.slice(2)))
    }
  },
  async readBlocks(p) {
    const number = await p.number()
    const { ours, theirs } = await p.view(blockOf, 'eth_getBlockByNumber', number, true)
    p.near(ours.timestamp, theirs.timestamp)
    const hash = { ours: ours.hash, theirs: theirs.hash }
    await p.view(blockOf, 'eth_getBlockByHash', hash, true)
    await p.same('eth_getBlockTransactionCountByNumber', number)
    await p.same('eth_getBlockTransactionCountByHash', hash)
    await p.view(placedOf, 'eth_getTransactionByBlockNumberAndIndex', number, '0x0')
    await p.view(placedOf, 'eth_getTransactionByBlockHashAndIndex', hash, '0x0')
    await p.view(blockOf, 'eth_getBlockByNumber', 'pending', true)
    await p.view(feesOf, 'eth_feeHistory', '0x1', 'latest', [])
  },
  async readTransactions(p) {
    for (const hash of [...p.hashes.slice(-4), word(1)]) {
      await p.view(placedOf, 'eth_getTransactionByHash', hash)
      // Hardhat gives a failed creation no address.
      await p.view((r) => receiptOf(p.hardhat && r?.status === '0x0' ? { ...r, contractAddress: null } : r), 'eth_getTransactionReceipt', hash)
    }
    await p.view((logs) => logs.map(logOf), 'eth_getLogs', { fromBlock: await p.number(), toBlock: 'latest', topics: [p.any([null, word(1)])] })
  },
  async trace(p) {
    await p.setAutomine(true)
    const message = { ...p.message(), to: at.store }
    const steps = (trace) => [trace.failed, trace.structLogs.map(pick('pc op gasCost depth'))]
    await p.view(steps, 'debug_traceCall', message, 'latest', {})
    await p.view((trace) => trace.failed, 'debug_traceTransaction', await p.send('eth_sendTransaction', message), {})
  },
  async filters(p) {
    await p.setAutomine(true)
    const logs = await p.view(kindOf, 'eth_newFilter', { address: at.store })
    const others = [await p.view(kindOf, 'eth_newBlockFilter'), await p.view(kindOf, 'eth_newPendingTransactionFilter')]
    await p.send('eth_sendTransaction', { ...p.message(), to: at.store })
    for (const side of ['ours', 'theirs']) {
      for (const id of [logs, ...others]) while ((await p.ask(side, 'eth_getFilterChanges', id)).result.length === 0) await sleep(1)
    }
    await p.same('eth_getFilterChanges', logs)
    await p.view(Array.isArray, 'eth_getFilterLogs', logs)
    for (const id of [logs, ...others, logs]) await p.same('eth_uninstallFilter', id)
  },
  async sign(p) {
    const [from, message] = [p.any(senders), word(p.int(99))]
    await p.same('eth_sign', from, message)
    await p.same('personal_sign', message, from)
    const types = { EIP712Domain: [{ name: 'name', type: 'string' }], Vote: [{ name: 'n', type: 'uint256' }] }
    await p.same('eth_signTypedData_v4', from, { types, primaryType: 'Vote', domain: { name: 'a' }, message: { n: p.int(9) } })
  },
  async setAccounts(p) {
    await p.cheat('setBalance', p.any(everyone), hex(10n ** 20n + BigInt(p.int(99))))
    await p.cheat('setStorageAt', p.any([at.store, strangers[0]]), hex(p.int(4)), word(p.int(3)))
    await p.cheat('setCode', strangers[1], p.any(['0x00', contracts.store]))
    await p.cheat('setNonce', p.hardhat ? strangers[0] : at.token, hex(p.int(30)))
  },
  async nextBlock(p) {
    await p.same('evm_mine') // Hardhat keeps transactions whose fee has become too low
    await p.pinFee()
    await p.cheat('setCoinbase', p.any(strangers))
    await p.same('evm_setBlockGasLimit', hex(p.any([20e6, 30e6])))
    await p.same('evm_mine')
  },
  async mine(p) {
    const blocks = p.any([0, 1, 2, 5, 70])
    await p.cheat('mine', hex(blocks), ...p.any([[], [hex(10_000)]]))
    if (p.hardhat && blocks > 6) {
      await p.pinFee() // Hardhat's base fee stands still in the blocks that it leaves out
      await p.same('evm_mine')
      p.first = (await p.head()).number
    }
  },
  async moveClock(p) {
    const seconds = await p.view(kindOf, 'evm_increaseTime', p.any([100_000, hex(200_000)]))
    p.near(seconds.ours, seconds.theirs)
    if (p.int(2)) await p.same('evm_mine')
  },
  async setTime(p) {
    await p.same('evm_mine')
    const time = await p.later()
    await (p.int(2) ? p.same('evm_mine', time) : p.same('evm_setNextBlockTimestamp', time).then(() => p.same('evm_mine')))
    assert.deepEqual((await p.head()).time, { ours: time, theirs: time })
    for (const method of ['evm_setNextBlockTimestamp', 'evm_mine']) await p.same(method, time - 1)
    await p.same('evm_setNextBlockTimestamp', time)
    await p.same('evm_mine')
    assert.equal((await p.head()).time.ours > time, p.hardhat)
  },
  async automine(p) {
    await p.setAutomine(p.int(2) === 0)
  },
  async fillBlock(p) {
    await p.setAutomine(false)
    for (let i = 0; i < 4; i++) await p.send('eth_sendTransaction', { from: p.any(senders), to: strangers[0], value: '0x5', gas: hex(16e6) })
    await p.same('eth_getBalance', strangers[0], 'pending')
    await p.same('evm_mine')
  },
  async replaceAndDrop(p) {
    await p.setAutomine(false)
    if (!p.hardhat) await p.same('evm_mine')
    const from = p.any(senders)
    const tx = { from, to: strangers[0], gas: hex(21_000), nonce: (await p.same('eth_getTransactionCount', from, 'pending')).ours }
    await p.send('eth_sendTransaction', { ...tx, gasPrice: hex(2e10) })
    await p.send('eth_sendTransaction', { ...tx, gasPrice: hex(2e10), value: '0x1' })
    const hash = await p.send('eth_sendTransaction', { ...tx, gasPrice: hex(4e10) })
    for (const one of [hash, hash, word(1)]) await p.view((dropped) => [kindOf(dropped), Boolean(dropped)], `${p.program.manner}_dropTransaction`, one)
  },
  async snapshot(p) {
    if (!p.hardhat) await p.same('evm_mine') // Anvil's pool does not notice a return
    p.snapshots.push(await (p.hardhat ? p.view(kindOf, 'evm_snapshot') : p.same(p.any(['evm_snapshot', 'anvil_snapshot']))))
  },
  async revert(p) {
    if (!p.hardhat) await p.same('evm_mine')
    const id = p.any([...p.snapshots.slice(-3), '0xfff'])
    const reverted = await p.same(p.hardhat ? 'evm_revert' : p.any(['evm_revert', 'anvil_revert']), id)
    // Anvil has an error for later snapshots. Hardhat forgets them, also if the revert has failed.
    if (id !== '0xfff' && (!p.hardhat || !reverted.ours)) p.snapshots.length = p.snapshots.indexOf(id) + 1
    p.drift++
    if (!p.hardhat) {
      // Anvil keeps these fields of the blocks that it has removed.
      await p.pinFee()
      await p.cheat('setCoinbase', p.any(strangers))
      await p.same('evm_setBlockGasLimit', hex(30e6))
    }
    p.first = Math.min(p.first, (await p.head()).number)
  },
}

const ofHardhat = {
  async randao(p) {
    await p.cheat('setPrevRandao', word(p.int(99)))
    await p.same('evm_mine')
    await p.view(pick('mixHash'), 'eth_getBlockByNumber', 'latest', false)
  },
  async others(p) {
    await p.view((all) => all.map((tx) => tx.from + tx.nonce).sort(), 'eth_pendingTransactions')
    for (const interval of [3_600_000, [3_600_000, 7_200_000], 0]) await p.same('evm_setIntervalMining', interval)
    await p.same('evm_setBlockGasLimit', '0x0')
    if (p.hashes.length > 0 && p.automine) await p.cheat('dropTransaction', p.hashes.at(-1))
    for (const method of ['anvil_nodeInfo', 'anvil_metadata']) assert.equal((await p.ask('ours', method)).error.code, (await p.ask('theirs', method)).error.code)
  },
}

const ofHardhat2 = {
  async millionBlocks(p) {
    await p.cheat('mine', hex(1_000_000), hex(12))
    await p.pinFee()
    await p.same('evm_mine')
    const { number } = await p.head()
    p.first = number
    const { ours, theirs } = await p.view(pick('number gasUsed'), 'eth_getBlockByNumber', hex(number - 2 - p.int(999_000)), false)
    p.near(ours.timestamp, theirs.timestamp)
  },
  async reset(p) {
    if (p.int(3) > 0) return
    await p.cheat('reset')
    p.automine = true
    await p.prepare()
  },
  async removedIn3(p) {
    for (const method of ['eth_mining', 'net_listening', 'net_peerCount', 'hardhat_getStackTraceFailuresCount']) await p.same(method)
  },
}

const ofAnvil = {
  async aboutNode(p) {
    await p.mineEmpty()
    for (const method of 'eth_networkId eth_protocolVersion eth_hashrate eth_requestAccounts txpool_status anvil_getIntervalMining ots_getApiLevel'.split(' ')) await p.same(method)
    await p.view(pick('currentBlockNumber transactionOrder environment forkConfig'), 'anvil_nodeInfo')
    await p.view(kindOf, 'anvil_getGenesisTime')
    for (const method of ['anvil_getBlobByHash', 'anvil_getBlobsByTransactionHash']) await p.same(method, word(1))
    await p.same('anvil_setRpcUrl', 'http://127.0.0.1:1')
    for (const method of ['txpool_content', 'txpool_inspect']) await p.view((pool) => Object.values(pool.pending).flatMap(Object.keys).sort(), method)
  },
  async moreAccounts(p) {
    const account = p.any(everyone)
    await p.same(p.any(['anvil_addBalance', 'hardhat_addBalance', 'tenderly_addBalance']), account, hex(p.int(99)))
    await p.same('evm_setAccountNonce', at.token, hex(p.int(30)))
    await p.same(p.any(['hardhat_setBalance', 'tenderly_setBalance']), strangers[1], hex(10n ** 19n))
    await p.same('eth_getAccount', p.any([...senders, at.proved]), 'latest')
    await p.same('eth_getAccountInfo', account, 'latest')
    await p.same('eth_getStorageValues', { [at.store]: [word(0), word(1)] }, 'latest')
    await p.same('debug_codeByHash', keccak256(contracts.store))
    await p.same('ots_hasCode', account, 'latest')
  },
  async deal(p) {
    const [owner, amount] = [p.any(senders), hex(1 + p.int(99))]
    await (p.int(2) ? p.same(p.any(['anvil_dealERC20', 'anvil_setERC20Balance']), owner, at.token, amount) : p.same('anvil_setERC20Allowance', owner, senders[0], at.token, amount))
    await p.same('eth_getStorageAt', at.token, hex(owner), 'latest')
    await p.same('anvil_dealERC20', owner, at.context, amount)
  },
  async sendOtherwise(p) {
    await p.setAutomine(true)
    await p.send('eth_sendUnsignedTransaction', { ...p.message(), from: strangers[0] })
    await p.same('anvil_autoImpersonateAccount', true)
    await p.send('eth_sendTransaction', { ...p.message(), from: strangers[1] })
    await p.same('anvil_autoImpersonateAccount', false)
    await p.view(receiptOf, 'eth_sendTransactionSync', { ...p.message(), ...p.fees(senders[0]) })
    await p.settle()
    const raw = await p.same('eth_signTransaction', { ...p.message(), maxFeePerGas: hex(2e10), maxPriorityFeePerGas: hex(1e9) })
    const { ours } = await p.view(receiptOf, 'eth_sendRawTransactionSync', raw)
    await p.settle()
    for (const method of ['eth_getRawTransactionByHash', 'debug_getRawTransaction']) await p.same(method, ours.transactionHash)
    await p.view((traces) => traces.map((t) => pick('from to value input')(t.action)), 'trace_transaction', ours.transactionHash)
    await p.view(pick('from to gasUsed input'), 'debug_traceTransaction', ours.transactionHash, { tracer: 'callTracer' })
  },
  async moreReads(p) {
    const number = await p.number()
    await p.view((all) => all.map(receiptOf), 'eth_getBlockReceipts', number)
    await p.same('eth_getUncleCountByBlockNumber', number)
    await p.view(pick('number gasUsed'), 'erigon_getHeaderByNumber', Number(number))
    await p.view((all) => all.length, 'trace_block', number)
    await p.view((all) => all.length, 'debug_traceBlockByNumber', number, { tracer: 'callTracer' })
    const message = { ...p.message(), to: at.store }
    await p.view((list) => list.accessList.flatMap((tuple) => tuple.storageKeys), 'eth_createAccessList', message, 'latest')
    await p.view(([block]) => block.calls.map(pick('status returnData')), 'eth_simulateV1', { blockStateCalls: [{ calls: [message] }] }, 'latest')
  },
  async clock(p) {
    await p.view(kindOf, p.any(['evm_setTime', 'anvil_setTime']), await p.later())
    await p.same('anvil_setBlockTimestampInterval', 100_000)
    await p.cheat('mine', hex(p.any([3, 70])))
    await p.head()
    for (let i = 0; i < 2; i++) await p.same('anvil_removeBlockTimestampInterval')
    await p.same('evm_mine', { timestamp: await p.later(), blocks: 2 })
    await p.view((blocks) => blocks.map(blockOf), p.any(['evm_mine_detailed', 'anvil_mine_detailed']), { timestamp: await p.later(), blocks: 1 + p.int(2) })
  },
  async interval(p) {
    await p.same('anvil_setIntervalMining', 3600)
    for (const method of ['anvil_getIntervalMining', 'anvil_getAutomine']) await p.same(method)
    await p.same('evm_setIntervalMining', 0)
    p.automine = false
  },
  async dropMany(p) {
    await (p.int(2) ? p.cheat('removePoolTransactions', p.any(senders)) : p.cheat('dropAllTransactions'))
  },
  async reorg(p) {
    p.snapshots = [] // Anvil loses them
    await p.cheat('mine', '0x4')
    await p.same('anvil_reorg', 1e9, [])
    await p.same('anvil_rollback', 1e9)
    await p.same('anvil_rollback', 1)
    await p.same('anvil_reorg', 1, [[p.message(), 1]])
    await p.pinFee()
    await p.same('anvil_reorg', 2, [[{ ...p.message(), ...p.fees(senders[0]) }, 1]])
    await p.same('evm_mine', await p.later())
  },
  async chainId(p) {
    await p.same('evm_mine')
    await p.same('anvil_setChainId', 5)
    for (const method of ['eth_chainId', 'net_version']) await p.same(method)
    await p.same('eth_call', { to: at.context }, 'latest')
    await p.same('anvil_setChainId', 31337) // Anvil's accounts sign only for their first id
  },
}

const programs = [
  { name: 'Anvil', manner: 'anvil', agent: 'foundry/1.7.1', start: startAnvil, steps: { ...ofBoth, ...ofAnvil } },
  { name: 'Hardhat 3', manner: 'hardhat', agent: 'Hardhat 3.18.0', fills: true, start: () => startHardhatNetwork(3), steps: { ...ofBoth, ...ofHardhat } },
  { name: 'Hardhat 2', manner: 'hardhat', agent: 'hardhat 2.29.1', start: () => startHardhatNetwork(2), steps: { ...ofBoth, ...ofHardhat, ...ofHardhat2 }, skip: shardOnly },
]

for (const program of programs) {
  describe(program.name, { skip: program.skip }, () => {
    for (const seed of seeds) {
      test(`seed ${seed}`, async (t) => {
        const nodes = await Promise.all([startDev('--manner', program.manner, '--kv', '', '--sql', '', '--silent'), program.start()])
        t.after(() => Promise.all(nodes.map((node) => node.stop())))
        const p = new Pair(program, { ours: nodes[0].http, theirs: nodes[1].http }, seed)
        try {
          await p.prepare()
          for (let round = 0; round < rounds; round++) {
            // Each round has every step, and those that send and return several times.
            const left = [...Object.keys(program.steps), 'send', 'send', 'send', 'snapshot', 'revert', 'automine']
            while (left.length > 0) {
              const [name] = left.splice(p.int(left.length), 1)
              p.history.push(`# ${name}`)
              await program.steps[name](p)
              await p.head()
            }
          }
        } catch (err) {
          throw new Error(`after these calls:\n${p.history.slice(-15).join('\n')}\n${err.message}`)
        }
        t.diagnostic(`${p.history.length} calls of ${p.called.size} methods`)
      })
    }
  })
}
