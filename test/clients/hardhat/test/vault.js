import { expect } from 'chai'
import { network } from 'hardhat'
import suite from '../../hardhat-suite.cjs'

const { ethers, viem, networkHelpers: helpers } = await network.create()

suite({ ethers, helpers, expect })

describe('with viem', () => {
  for (const [name, options] of [['default gas', {}], ['a fixed gas', { gas: 1_000_000n }]]) {
    it(`reverts and opens with ${name}`, async () => {
      const opensAt = BigInt(await helpers.time.latest()) + 86_400n
      const vault = await viem.deployContract('Vault', [opensAt])
      await viem.assertions.revertWith(vault.write.add([0], options), 'nothing to add')
      await viem.assertions.revertWithCustomErrorWithArgs(vault.write.open(options), vault, 'VaultClosed', [opensAt])
      await (await viem.getTestClient()).setNextBlockTimestamp({ timestamp: opensAt })
      await viem.assertions.emit(vault.write.open(options), vault, 'Opened')
    })
  }
})
